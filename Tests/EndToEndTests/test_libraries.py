"""The same scenarios for the Python, Node.js and Swift libraries, against three real nodes."""

import contextlib
import json
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

from certificates import Authority
from drivers import DRIVERS, Driver, Failure, LocalCluster, failure, port_of, running
from node import free_port, lasts, own_cluster, until
from python_client import Proxy
from timing import within

HOSTS = 4
each_library = pytest.mark.parametrize("library", DRIVERS)


@pytest.fixture(scope="module")
def trio():
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture(scope="module", params=DRIVERS)
def kv(request, trio):
    with Driver(request.param, list(trio)) as driver:
        yield driver


def fence(revision):
    return [int(number) for number in revision.split("-")[1:]]


def test_a_synced_write_is_refused_without_data_directories(kv, space):
    assert failure(kv.set, map=space, key="k", value="v", concern="synced") == ("refused", 409)


@each_library
def test_a_synced_write_is_confirmed_with_a_data_directory(library, tmp_path):
    with running("--data-dir", str(tmp_path)) as node, Driver(library, [node]) as kv:
        kv.set(map="m", key="k", value="v", concern="synced")
        assert kv.get(map="m", key="k") == "v"


def test_keys_and_conditions(kv, space):
    assert kv.get(map=space, key="k") is None
    first = kv.set(map=space, key="k", value="one", if_="absent")
    assert failure(kv.set, map=space, key="k", value="two", if_="absent") == ("refused", 412)
    kv.set(map=space, key="k", value="two", if_=first, concern="all")
    assert failure(kv.set, map=space, key="k", value="three", if_=first) == ("refused", 412)
    assert [kv.get(map=space, key="k", read=read) for read in ("local", "committed", "linearizable")] == ["two"] * 3
    assert [kv.delete(map=space, key="k") for _ in range(2)] == [True, False]
    kv.set(map=space, key="brief", value="", ttl=50)
    until(lambda: kv.get(map=space, key="brief") is None, "the key expires")


def test_odd_keys_and_values_stay_as_they_are(kv, space):
    keys = ["a b", "a/b//", "..", ".", "%41", "?x=1#", "\r\n", "\0", '"\\', "ü😀", "health", "__proto__", "k" * 5000]
    values = {key: f"{key}\ufeff\n" for key in keys}
    kv.set_many(map=space, values=values)
    assert kv.get_many(map=space, keys=[*keys, "missing"]) == [*values.values(), None]
    assert [kv.get(map=space, key=key) for key in keys] == list(values.values())
    assert sorted(kv.keys(map=space, prefix="")) == sorted(keys)
    assert sorted(kv.keys(map=space, prefix="a")) == ["a b", "a/b//"]


def test_counters_are_exact_and_bounded(kv, space):
    assert kv.increment(map=space, key="n", by=str(2**63 - 2)) == str(2**63 - 2)
    assert kv.increment(map=space, key="n", by="1") == str(2**63 - 1)
    assert failure(kv.increment, map=space, key="n", by="1") == ("refused", 409)
    assert failure(kv.increment, map=space, key="rate", by="3", max="2") == ("refused", 409)


def test_json_edits_and_atomic_batches(kv, space):
    kv.configure(map=space, mode="atomic")
    kv.set(map=space, key="user", value='{"a":1,"b":2}')
    kv.merge(map=space, key="user", patch={"a": None, "c": [3]})
    assert json.loads(kv.get(map=space, key="user")) == {"b": 2, "c": [3]}
    kv.set(map=space, key="ann", value="10")
    kv.transfer(map=space, from_="ann", to="bob", amount="7")
    assert failure(kv.transfer, map=space, from_="ann", to="bob", amount="7") == ("refused", 409)
    assert kv.get_many(map=space, keys=["ann", "bob"]) == ["3", "7"]


def test_a_follower_is_told_of_dropped_messages(kv, trio, space):
    node = trio.nodes[0]
    assert node.call("PUT", f"/v1/logs/{space}", '{"keep":{"messages":2}}').status == 200
    assert [kv.append(log=space, value=value) for value in "abcd"] == [1, 2, 3, 4]
    until(lambda: node.call("GET", f"/v1/logs/{space}").json()["first"] == 3, "the log drops messages")
    messages = kv.start("follow", log=space, from_=1)
    assert messages.next() == {"position": 3, "value": "c", "gap": True}
    assert messages.next() == {"position": 4, "value": "d", "gap": False}


def test_watches_and_replicas_see_every_key(kv, space):
    kv.set(map=space, key="old", value="1")
    changes = kv.start("watch", map=space)
    assert changes.next() == {"key": "old", "value": "1"}
    assert kv.replica(map=space) == {"old": "1"}
    kv.set(map=space, key="new", value="2")
    assert changes.next() == {"key": "new", "value": "2"}
    kv.delete(map=space, key="old")
    assert changes.next() == {"key": "old", "value": None}
    until(lambda: kv.replica(map=space) == {"new": "2"}, "the replica follows")


def test_a_cache_has_no_replica_that_claims_to_be_current(kv, space):
    kv.set(map=space, key="k", value="1")
    assert kv.replica(map=space) == {"k": "1"}
    kv.configure(map=space, mode="cache")
    until(lambda: kv.is_stale(map=space), "the replica is stale")
    kv.configure(map=f"{space}-other", mode="cache")
    assert failure(kv.replica, map=f"{space}-other") == failure(kv.watch, map=space) == ("refused", 400)
    assert kv.is_stale(map=space)


def test_a_call_that_waits_delays_no_other(kv, space):
    waiting = kv.start("send", map=space, key="k", type="add", value="5")
    assert kv.increment(map=space, key="other", by="1") == "1" and not waiting.has_line
    kv.start("handle", map=space, type="add")
    assert waiting.next() == "5"
    assert kv.send(map=space, key="k", type="add", value="2") == kv.get(map=space, key="k") == "7"


def test_a_lock_is_renewed_and_then_passed_on_with_a_higher_token(kv, trio, space):
    first = kv.lock(map=space, key="job", ttl=1500)
    with Driver("node", list(trio)) as other:
        waiting = other.start("lock", map=space, key="job", ttl=1500)
        lasts(2)
        assert not waiting.has_line
        kv.unlock(map=space, key="job")
        assert fence(waiting.next()) > fence(first)


class Workload:
    """Tasks that count, append, send and read their writes through one client, which also follows all of it."""

    TASKS = 3

    def __init__(self, kv, pool):
        self.kv, self.name = kv, f"faults-{kv.name}"
        self.rounds = [0] * self.TASKS
        self.is_over = threading.Event()
        self.messages = kv.start("follow", log=self.name, from_=1)
        self.changes = kv.start("watch", map=self.name)
        kv.start("handle", map=self.name, type="add")
        kv.replica(map=self.name)
        self.tasks = [pool.submit(self.run, task) for task in range(self.TASKS)]

    def run(self, task):
        kv, name = self.kv, self.name
        while not self.is_over.wait(0.01):
            count = str(self.rounds[task] + 1)
            burst = [kv.start("increment", map=name, key="total", by="1") for _ in range(4)]
            assert kv.increment(map=name, key=f"count-{task}", by="1") == count
            kv.set(map=name, key=f"last-{task}", value=count)
            assert kv.get(map=name, key=f"last-{task}") == count
            kv.append(log=name, value=f"{task}:{count}")
            assert kv.send(map=name, key=f"sent-{task}", type="add", value="1") == count
            for pending in burst:
                pending.next()
            self.rounds[task] += 1

    def advances(self):
        before = list(self.rounds)

        def has_advanced():
            for task in filter(Future.done, self.tasks):
                raise AssertionError(f"{self.name}: {task.exception()!r}")
            return all(now > then + 1 for now, then in zip(self.rounds, before))

        until(has_advanced, f"{self.name} advances", 40)

    def verify(self):
        self.is_over.set()
        for task in self.tasks:
            task.result()
        expected = {f"{kind}-{task}": str(count) for task, count in enumerate(self.rounds)
                    for kind in ("count", "last", "sent")} | {"total": str(4 * sum(self.rounds))}
        assert {key: self.kv.get(map=self.name, key=key, read="linearizable") for key in expected} == expected
        assert self.kv.append(log=self.name, value="end") == sum(self.rounds) + 1
        messages = [self.messages.next() for _ in range(sum(self.rounds))]
        assert [(each["position"], each["gap"]) for each in messages] == [(n + 1, False) for n in range(len(messages))]
        assert {each["value"] for each in messages} == {
            f"{task}:{count + 1}" for task, rounds in enumerate(self.rounds) for count in range(rounds)}
        watched = {}
        while watched != expected:
            change = self.changes.next()
            watched[change["key"]] = change["value"]
        until(lambda: self.kv.replica(map=self.name) == expected, "the replica is current")


@contextlib.contextmanager
def workloads(nodes=(), **options):
    """Runs a workload with each library. Yields a function that waits for their progress; verifies them at the end."""
    with contextlib.ExitStack() as stack:
        pool = stack.enter_context(ThreadPoolExecutor(len(DRIVERS) * Workload.TASKS))
        loads = []
        for library in DRIVERS:
            loads.append(Workload(stack.enter_context(Driver(library, nodes, **options)), pool))
            stack.callback(loads[-1].is_over.set)
        yield lambda: [load.advances() for load in loads]
        for load in loads:
            load.verify()


def kill_and_restart_all(cluster, advance):
    advance()
    cluster.kill(cluster.nodes[0])
    advance()
    cluster.launch(0)
    for index in (1, 2, 0):
        cluster.settle()
        cluster.nodes[index].stop()
        advance()
        cluster.launch(index)
    cluster.settle()
    advance()


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_no_call_fails_through_kill_and_rolling_restart():
    # The clients know only the node that is killed.
    with LocalCluster() as cluster, workloads([cluster.nodes[0]]) as advance:
        kill_and_restart_all(cluster, advance)


@pytest.mark.extended
def test_no_call_fails_while_a_node_is_paused():
    with LocalCluster() as cluster, workloads([cluster.nodes[0]]) as advance:
        advance()
        cluster.nodes[0].send_signal(signal.SIGSTOP)
        advance()
        cluster.nodes[0].send_signal(signal.SIGCONT)
        cluster.settle()
        advance()


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_no_call_fails_behind_haproxy(tmp_path):
    with LocalCluster() as cluster:
        ports = {"http": free_port(), "peer": free_port()}
        text = "global\n maxconn 500\ndefaults\n timeout connect 1s\n timeout client 30s\n timeout server 30s\n"
        for kind, mode in (("http", "http"), ("peer", "tcp")):
            text += f"listen {kind}\n bind 127.0.0.1:{ports[kind]}\n mode {mode}\n option httpchk /readyz\n"
            for index, node in enumerate(cluster):
                port = (node.address if kind == "http" else node.peer_address)[1]
                text += f" server n{index} 127.0.0.1:{port} check port {node.address[1]} inter 500ms\n"
        (tmp_path / "haproxy.cfg").write_text(text)
        with subprocess.Popen(["haproxy", "-db", "-q", "-f", tmp_path / "haproxy.cfg"]) as proxy:
            try:
                with workloads(**{kind: [f"127.0.0.1:{port}"] for kind, port in ports.items()}) as advance:
                    kill_and_restart_all(cluster, advance)
            finally:
                proxy.kill()


@pytest.mark.extended
def test_no_library_reads_an_old_value_from_a_node_that_is_cut_off(network, cluster):
    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    network.cut(client, hosts[2])
    with contextlib.ExitStack() as stack:
        drivers = [stack.enter_context(Driver(library, nodes, client, timeout=15_000)) for library in DRIVERS]
        for kv in drivers:
            kv.set(map="m", key=kv.name, value="old", concern="all")
        network.isolate(hosts[2])
        for kv in drivers:
            kv.set(map="m", key=kv.name, value="new")
        network.heal(client, hosts[2])
        for host in hosts[:2]:
            network.cut(client, host)
        reads = [kv.start("get", map="m", key=kv.name) for kv in drivers]
        assert [failure(read.next)[0] for read in reads] == ["unavailable"] * len(drivers)


@pytest.mark.extended
def test_no_call_fails_when_the_node_of_the_clients_is_cut_off(network, cluster):
    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    with workloads(nodes[:1], host=client) as advance:
        advance()
        for host in hosts[1:]:
            network.cut(hosts[0], host)
        advance()


@pytest.mark.extended
def test_workers_and_loops_that_only_wait_leave_a_node_that_is_cut_off(network, cluster):
    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    with contextlib.ExitStack() as stack:
        other = stack.enter_context(Driver("node", nodes[1:], client))
        streams = []
        for library in DRIVERS:
            worker, follower, watcher = (stack.enter_context(Driver(library, nodes[:1], client)) for _ in range(3))
            worker.start("handle", map=library, type="add")
            streams.append((follower.start("follow", log=library, from_=1), watcher.start("watch", map=library)))
        for value in "12":
            for library, (messages, changes) in zip(DRIVERS, streams):
                assert other.send(map=library, key="k", type="add", value="1") == value, library
                other.append(log=library, value=value)
                assert messages.next()["value"] == changes.next()["value"] == value, library
            for host in hosts[1:]:
                network.cut(hosts[0], host)


@pytest.mark.extended
@each_library
def test_errors_tell_not_applied_from_unknown(library):
    with running() as node, Driver(library, [node], timeout=1000) as kv:
        kv.set(map="m", key="k", value="1")
        node.send_signal(signal.SIGSTOP)
        try:
            until(lambda: " T " in open(f"/proc/{node.process.pid}/stat").read(), "the node is paused")
            assert failure(kv.increment, map="m", key="k", by="1")[0] == "unknown"
        finally:
            node.send_signal(signal.SIGCONT)
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        nowhere = [f"127.0.0.1:{closed.getsockname()[1]}"]
        with Driver(library, http=nowhere, peer=nowhere, timeout=200) as kv:
            assert failure(kv.increment, map="m", key="k", by="1")[0] == "unavailable"


@contextlib.contextmanager
def behind_proxy(library, node):
    """Yields a proxy to the port that the library uses, and a driver that only knows this proxy."""
    with Proxy(node, port_of(library, node)) as proxy:
        with Driver(library, http=[proxy.address], peer=[proxy.address]) as kv:
            kv.get(map="m", key="k")
            yield proxy, kv


@each_library
def test_a_write_that_expired_before_its_retry_is_not_reported_as_refused(library, space):
    def lose_response(data):
        if not any(b"brief" in chunk for chunk in proxy.requests):
            return data
        proxy.restore()
        lasts(0.6)

    # In a larger cluster, the write could bypass the proxy on its way to the key's owner.
    with running() as node, behind_proxy(library, node) as (proxy, kv):
        proxy.on_response = lose_response
        assert failure(kv.set, map=space, key="brief", value="1", if_="absent", ttl=1)[0] == "unknown"
        # A lock is acquired anew.
        proxy.requests.clear()
        proxy.on_response = lose_response
        assert kv.lock(map=space, key="brief-lock", ttl=500)


@pytest.mark.extended
@each_library
def test_one_stray_node_behind_a_load_balancer_does_not_take_over(library):
    def restore_target(data):
        proxy.target = target
        return data

    options = "--cluster", own_cluster(), "--discovery", "off"
    with running(*options) as node, running(*options) as stray, behind_proxy(library, node) as (proxy, kv):
        kv.set(map="m", key="k", value="1")
        target, proxy.target = proxy.target, port_of(library, stray)
        proxy.on_response = restore_target
        proxy.disconnect()
        assert kv.get(map="m", key="k") == "1"


@pytest.mark.extended
@each_library
def test_discovered_nodes_are_reached_and_verified_by_their_advertised_name(library, tmp_path):
    authority = Authority(tmp_path)
    by_address, by_name = (authority.issue(extensions=["-addext", f"subjectAltName={name}"]).options
                           for name in ("IP:127.0.0.1", "DNS:localhost"))
    options = "--cluster", own_cluster(), "--expect", "3", "--tls", "optional"
    with contextlib.ExitStack() as stack:
        first, _, _ = (stack.enter_context(running(*options, *own, is_ready=False, memory="64MiB")) for own in (
            by_address, [*by_name, "--advertise", "localhost"], [*by_name, "--advertise", "localhost"]))
        until(lambda: first.is_ready() and first.call("GET", "/v1/cluster").body.count(b'"http":"localhost:') == 2,
              "the addresses are advertised", 30)
        with Driver(library, [first], ca=str(authority.cert)) as kv:
            kv.set(map="m", key="k", value="1")
            first.stop()
            assert kv.get(map="m", key="k") == "1"


@pytest.mark.extended
@each_library
def test_a_lock_is_not_held_in_a_new_cluster(library):
    options = ["--http", f"127.0.0.1:{free_port()}", "--peer", f"127.0.0.1:{free_port()}", "--cluster", own_cluster()]
    with running(*options) as first, Driver(library, [first], timeout=30_000) as kv:
        kv.lock(map="m", key="door", ttl=600_000)
        first.stop()
        with running(*options):
            assert kv.get(map="m", key="door") is None
            assert not kv.is_held(map="m", key="door")


@pytest.mark.extended
@each_library
def test_a_bulk_write_to_a_silent_node_takes_one_timeout(library):
    with running() as node, Driver(library, [node], timeout=1000) as kv:
        kv.set(map="m", key="k", value="v")
        node.send_signal(signal.SIGSTOP)
        start = time.monotonic()
        try:
            failure(kv.set_many, map="m", values=dict.fromkeys(map(str, range(20_000)), "v"))
        finally:
            node.send_signal(signal.SIGCONT)
        assert within(time.monotonic() - start, 4)


@pytest.mark.extended
@each_library
def test_a_client_ignores_another_cluster_at_its_address(library):
    ports = ["--http", f"127.0.0.1:{free_port()}", "--peer", f"127.0.0.1:{free_port()}"]
    with running(*ports) as first, Driver(library, [first], timeout=2000) as kv:
        kv.set(map="m", key="k", value="1")
        first.stop()
        with running(*ports) as stranger:
            assert failure(kv.set, map="m", key="k", value="2")[0] in ("unavailable", "unknown")
            assert stranger.call("GET", "/v1/maps/m/k").status == 404


@each_library
def test_tokens_and_tls(library, tmp_path):
    authority, token = Authority(tmp_path), "t" * 24
    (tmp_path / "tokens").write_text(f"write {token} shop-\n")
    (tmp_path / "key").write_text("k" * 44)
    options = ["--token-file", tmp_path / "tokens", "--cluster-key-file", tmp_path / "key", *authority.issue().options]
    with running(*options) as node:
        with Driver(library, [node], token=token, ca=str(authority.cert)) as kv:
            kv.set(map="shop-1", key="k", value="v" * 500_000)
            assert kv.get(map="shop-1", key="k") == "v" * 500_000
            assert failure(kv.get, map="other", key="k") == ("refused", 403)
        with Driver(library, [node], token="w" * 24, ca=str(authority.cert)) as kv:
            assert failure(kv.get, map="shop-1", key="k") == ("refused", 401)
        with Driver(library, [node], token=token, ca=str(Authority(tmp_path).cert), timeout=300) as kv:
            assert failure(kv.get, map="shop-1", key="k")[0] == "unavailable"


@pytest.mark.extended
@each_library
def test_large_values_until_memory_is_full(library):
    value = "x" * (32 << 20)
    with running(memory="128MiB") as node, Driver(library, [node]) as kv:
        kv.set(map="m", key="0", value=value)
        with pytest.raises(Failure) as caught:
            for key in "12345":
                kv.set(map="m", key=key, value=value)
        assert caught.value.kind == ("refused", 507)
        assert kv.get(map="m", key="0") == value and kv.delete(map="m", key="0")
