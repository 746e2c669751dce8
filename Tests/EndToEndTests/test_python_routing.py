"""How the Python library chooses nodes: the owners of keys, and working ones when others fail."""

import contextlib
import os
import signal
import time

import pytest
import xxhash

import kvd
from drivers import LocalCluster
from kvd._hash import MAX_HASHED, partitioner
from node import lasts, until
from python_client import Proxy, address, background
from timing import within


@pytest.fixture(scope="module")
def trio():
    with LocalCluster() as cluster:
        yield cluster


def relayed(cluster):
    return sum(cluster.metric(node, "kvd_relayed_total") for node in cluster)


@contextlib.contextmanager
def paused(cluster, node):
    node.send_signal(signal.SIGSTOP)
    try:
        yield
    finally:
        node.send_signal(signal.SIGCONT)
        cluster.settle()


def test_the_partition_of_a_key_is_that_of_xxh3():
    for seed in 0, 1, 7, 201:
        for data in (os.urandom(length) for length in range(1, MAX_HASHED + 1) for _ in range(4)):
            assert partitioner(seed)(data) == xxhash.xxh3_64_intdigest(data, seed) >> 54, (seed, data)


@pytest.mark.parametrize("mode", ["default", "replicated", "cache", "atomic"])
def test_requests_go_to_the_owner_of_their_key(connect, trio, space, mode):
    def relays_nothing():
        before = relayed(trio)
        for key in (os.urandom(length).hex() + "é" for length in range(1, 21)):
            values.set(key, 1)
            assert values.get(key) == 1 and values.get(key + "?", read="linearizable") is None
        return relayed(trio) == before

    values = connect(f"localhost:{trio.nodes[0].address[1]}").map("default" if mode == "default" else space)
    if mode != "default":
        values.configure(mode=mode)
    until(relays_nothing, "no request is relayed")


@pytest.mark.parametrize("through_proxy", [True, False])
def test_no_owner_is_used_past_a_load_balancer_or_without_discovery(connect, trio, space, through_proxy):
    events = []
    with Proxy(trio.nodes[0]) as proxy:
        entry = proxy.address if through_proxy else address(trio.nodes[0])
        values = connect(entry, discover=through_proxy, on_event=events.append).map(space)
        for number in range(300):
            values.set(str(number), 1)
        assert {event.address for event in events} == {entry}


def test_a_client_returns_to_its_load_balancer(connect, trio, space):
    with Proxy(trio.nodes[0]) as proxy:
        values = connect(proxy.address).map(space)
        values.set("k", 1)
        proxy.block()
        assert values.get("k") == 1
        proxy.restore()
        proxy.requests.clear()
        until(lambda: values.get("k") and any(space.encode() in data for data in proxy.requests), "the client returns")


@pytest.mark.extended
def test_a_replica_returns_to_its_load_balancer(connect, trio, space, monkeypatch):
    monkeypatch.setattr("kvd._watch.MIN_STAY", 0)
    with Proxy(trio.nodes[0]) as proxy:
        replica = connect(proxy.address).map(space).replica()
        proxy.block()
        trio.nodes[0].call("PUT", f"/v1/maps/{space}/k", "1")
        until(lambda: replica.get("k"), "the replica uses a member")
        proxy.requests.clear()
        proxy.restore()
        until(lambda: any(b"/v1/watch" in data for data in proxy.requests), "the replica returns")


@pytest.mark.extended
@pytest.mark.timeout(120)
def test_clients_spread_out_again_after_a_rolling_restart():
    def use():
        for kv in clients:
            kv.map().get("k")
        return len({repr(kv) for kv in clients})

    with LocalCluster() as cluster, contextlib.ExitStack() as stack:
        clients = [stack.enter_context(kvd.Client([*map(address, cluster)])) for _ in range(40)]
        assert use() == 3
        for index in range(3):
            cluster.nodes[index].stop()
            assert use() <= 2
            cluster.launch(index)
            cluster.settle()
        until(lambda: use() == 3, "all nodes have clients", 30, every=0.5)


@pytest.mark.extended
def test_every_kind_of_call_leaves_a_silent_node(connect, trio, space):
    """Each kind of call has a client of its own, so that no other call detects the failure for it."""
    def impatient():
        assert values["reader"].get(key) == "old"
        ready.append(None)
        until(lambda: began, "the fault begins", 30)
        while True:
            with contextlib.suppress(kvd.UnavailableError):
                if values["reader"].get(key, timeout=0.05) == "new":
                    return
            lasts(1)

    def finished(call):
        return background(lambda: (call(), time.monotonic())[1])

    nodes = trio.nodes
    began, ready, first, other = [], [], nodes[0], connect(address(nodes[1]))
    # The node's failure does not move these keys.
    keys = (key for key in map(str, range(1000))
            if nodes[1].call("GET", f"/v1/ring?map={space}&key={key}").json()["http"] == address(nodes[1]))
    key, door, job = next(keys), next(keys), next(keys)
    clients = {name: connect(address(first)) for name in ("reader", "replica", "lock", "worker", "log")}
    values = {name: kv.map(space) for name, kv in clients.items()}
    other.map(space).set(key, "old", concern="all")
    (holder := other.map(space).lock(door)).acquire()
    replica = values["replica"].replica()
    background(values["worker"].handle, "t", lambda request: None, concurrency=1)
    other.map(space).send(job, "t")
    waits = {"reader": finished(impatient), "lock": finished(values["lock"].lock(door).acquire),
             "log": finished(lambda: next(clients["log"].log(space).messages())),
             "replica": finished(lambda: until(lambda: replica.get(key) == "new", "the replica moves", 30))}
    until(lambda: ready and all(kv.metrics().requests for kv in clients.values()), "all clients are connected")
    with paused(trio, first):
        began.append(time.monotonic())
        waits["worker"] = finished(lambda: until(
            lambda: clients["worker"]._core.cluster.current.name != address(first), "the worker moves", 30))
        other.map(space).set(key, "new")
        holder.release()
        other.log(space).append(1)
        seconds = {name: round(wait.result(40) - began[0], 1) for name, wait in waits.items()}
    assert within(max(seconds.values()), 4), seconds


@pytest.mark.extended
def test_a_stream_leaves_a_silent_node_that_a_load_balancer_has_stopped_using(connect, trio, space):
    first, second = trio.nodes[0], trio.nodes[1]
    with Proxy(first) as proxy:
        values = connect(proxy.address, discover=False).map(space)
        replica = values.replica()
        proxy.target = second.address
        # The checks of the client use a connection to the second node from here on.
        values.get("k")
        with paused(trio, first):
            began = time.monotonic()
            until(lambda: sum(b"/v1/watch" in data for data in proxy.requests) > 1, "the replica reconnects", 15)
            assert within(time.monotonic() - began, 4)
            values.set("k", 1)
            until(lambda: replica.get("k"), "the replica has the key")
