"""The contract of docs/libraries.md. Each scenario runs all libraries side by side, as subtests."""

import contextlib
import functools
import json
import os
import signal
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from certificates import Authority
from drivers import DRIVERS, Driver, Failure, LocalCluster, address, command, failure, port_of, running
from node import lasts, until
from timing import within
from tunnels import DelayingTunnel, Tunnel, behind

HOSTS = 5
# Seconds after which a call has left a failed node, or a replica without replies is stale.
LEAVE_TIME = STALE_TIME = 4


@pytest.fixture(scope="module")
def trio():
    with LocalCluster() as cluster:
        yield cluster


@pytest.fixture
def each(subtests):
    """Calls a function with each library's name, all at once. A failure of one library does not hide the others."""
    def run(scenario):
        for library in DRIVERS:
            command(library)
        with ThreadPoolExecutor(len(DRIVERS)) as pool:
            results = {library: pool.submit(scenario, library) for library in DRIVERS}
        for library, result in results.items():
            with subtests.test(library=library):
                result.result()

    return run


def succeeds(call, **fields):
    try:
        call(**fields)
    except Failure:
        return False
    return True


def remote_ports(driver):
    """The port at the other end of each established connection of a driver."""
    links = set()
    for descriptor in Path(f"/proc/{driver.process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            links.add(os.readlink(descriptor))
    rows = map(str.split, Path("/proc/net/tcp").read_text().splitlines()[1:])
    return [int(row[2].split(":")[1], 16) for row in rows if row[3] == "01" and f"socket:[{row[9]}]" in links]


# Retries


def test_results_take_memory_only_while_writes_are_in_flight(each, trio):
    @each
    def _(library):
        values = dict.fromkeys(map(str, range(1000)), "v")
        with running(memory="128MiB") as node, Driver(library, [node]) as kv:
            used = functools.partial(trio.metric, node, "kvd_memory_bytes", kind="retry_results")
            kv.set_many(map="m", values=values)
            before = used()
            # A write that waits must not keep the later ones from being acknowledged.
            kv.lock(map="m", key="door", ttl=60_000)
            waiting = kv.start("lock", map="m", key="door", ttl=60_000)
            for _ in range(20):
                kv.set_many(map="m", values=values)
            # With ordinary idempotency keys, that would be 2 MB.
            assert used() - before < 400_000 and not waiting.has_line


@pytest.mark.extended
def test_many_hanging_writes_do_not_hold_back_the_results_of_other_maps(each, trio):
    @each
    def _(library):
        values = dict.fromkeys(map(str, range(1000)), "v")
        with running(memory="256MiB") as node, Driver(library, [node], timeout=100_000) as kv:
            assert node.call("PUT", "/v1/maps/unserved", '{"mode":"checked"}').status < 300
            hanging, used = [], []
            for _ in range(2):
                for _ in range(12):
                    hanging.append(kv.start("set", map="unserved", key=str(len(hanging)), value="v"))
                    for _ in range(3):
                        kv.set_many(map="m", values=values)
                used.append(trio.metric(node, "kvd_memory_bytes", kind="retry_results"))
            # The results of the second round would take over 4 MB.
            assert used[1] - used[0] < 1_000_000 and not any(write.has_line for write in hanging)
            kv.kill()


@pytest.mark.parametrize("idempotent", [True, False])
def test_a_write_whose_response_is_lost_is_retried_unless_the_client_has_opted_out(each, idempotent):
    @each
    def _(library):
        with running() as node, Tunnel(library, node) as tunnel, behind(library, tunnel, idempotent=idempotent) as kv:
            assert kv.increment(map="m", key="counter", by="1") == "1"
            tunnel.lose_response_to(b"counter")
            if idempotent:
                assert kv.increment(map="m", key="counter", by="1") == "2"
            else:
                assert failure(kv.increment, map="m", key="counter", by="1")[0] == "unknown"
            tunnel.lose_response_to(b"counter")
            assert kv.get(map="m", key="counter") == "2"


@pytest.mark.parametrize("op, fields", [
    ("delete_prefix", {"prefix": "k"}), ("touch", {"key": "k", "ttl": 60_000}), ("configure", {"mode": "atomic"}),
    ("get", {"key": "k", "ttl": 60_000})])
def test_a_first_attempt_that_arrives_after_its_retry_changes_nothing(each, op, fields):
    @each
    def _(library):
        with running() as node, DelayingTunnel(library, node) as tunnel, behind(library, tunnel) as kv:
            kv.set(map="delayed", key="k", value="old" * 3000)
            tunnel.marker = b"delayed"
            getattr(kv, op)(map="delayed", **fields)
            assert node.call("PUT", "/v1/maps/delayed", '{"mode":"replicated"}').status == 200
            assert node.call("PUT", "/v1/maps/delayed/k", "new").status < 300
            tunnel.deliver()
            stored = node.call("GET", "/v1/maps/delayed/k")
            assert (stored.status, stored.body, stored.header("kvd-ttl")) == (200, b"new", None)


@pytest.mark.parametrize("mode", ["checked", "atomic"])
def test_an_applied_write_is_not_refused_because_of_a_new_mode(each, mode):
    @each
    def _(library):
        with running("--cores", "1") as node, Tunnel(library, node) as tunnel, behind(library, tunnel) as kv:
            def change_mode(_):
                assert node.call("PUT", "/v1/maps/m", json.dumps({"mode": mode})).status == 200
                tunnel.restore()

            def on_request(data):
                if b"counter" in data:
                    tunnel.on_request, tunnel.on_response = lambda data: data, change_mode
                return data

            assert kv.increment(map="m", key="counter", by="1") == "1"
            tunnel.on_request = on_request
            if mode == "checked":
                assert kv.increment(map="m", key="counter", by="1") == "2"
            else:
                assert failure(kv.increment, map="m", key="counter", by="1")[0] == "unknown"


def test_errors_have_the_code_of_the_node(each):
    def code(call, **fields):
        with pytest.raises(Failure) as caught:
            call(**fields)
        return caught.value.kind[0], caught.value.code

    @each
    def _(library):
        with running() as node, Tunnel(library, node) as tunnel, behind(library, tunnel) as kv:
            kv.set(map="m", key="k", value="text")
            assert code(kv.set, map="m", key="k", value="v", if_="absent") == ("refused", "condition-failed")
            assert code(kv.increment, map="m", key="k", by="1") == ("refused", "conflict")
            tunnel.lose_response_to(b"brief", delay=0.1)
            assert code(kv.set, map="m", key="brief", value="v", if_="absent", ttl=1) == ("unknown", "lapsed")


# Failed nodes


class Waiters:
    """A client for each kind of call, so that none of them helps another to notice a failure."""

    def __init__(self, stack, name, connect, other):
        self.name, self.other = name, other
        self.brief = stack.enter_context(connect(timeout=50))
        follower, watcher, worker, waiter = (stack.enter_context(connect()) for _ in range(4))
        other.lock(map=f"{name}-locks", key="door", ttl=60_000)
        waiter.get(map=name, key="k")
        self.lock = waiter.start("lock", map=f"{name}-locks", key="door", ttl=60_000)
        self.messages, self.changes = follower.start("follow", log=name, from_=1), watcher.start("watch", map=name)
        worker.start("handle", map=f"{name}-jobs", type="add")
        until(self.write_briefly, "a call with a short timeout succeeds", 30)
        for check in self.follow, self.watch, self.work:
            check("1")

    def write_briefly(self):
        return succeeds(self.brief.set, map=f"{self.name}-brief", key="k", value="v")

    def call_each_second(self, _):
        until(self.write_briefly, "a call with a short timeout succeeds", 30, every=1)

    def follow(self, value):
        self.other.append(log=self.name, value=value)
        assert self.messages.next()["value"] == value

    def watch(self, value):
        self.other.set(map=self.name, key="k", value=value)
        until(lambda: self.changes.next()["value"] == value, "the change arrives", 40)

    def work(self, value):
        assert self.other.send(map=f"{self.name}-jobs", key="k", type="add", value="1") == value

    def acquire(self, _):
        self.other.unlock(map=f"{self.name}-locks", key="door")
        self.lock.next()

    def slowest(self):
        """Waits until each kind of call works again. Returns the seconds and the name of the last one."""
        def measure(check):
            check("2")
            return time.monotonic() - start, check.__name__

        start, checks = time.monotonic(), [self.call_each_second, self.follow, self.watch, self.work, self.acquire]
        with ThreadPoolExecutor(len(checks)) as pool:
            return max(pool.map(measure, checks))


def test_every_kind_of_call_leaves_a_silent_node(each):
    @each
    def _(library):
        with contextlib.ExitStack() as stack:
            node = stack.enter_context(running())
            first, second = (stack.enter_context(Tunnel(library, node)) for _ in range(2))
            second.block()
            other = stack.enter_context(Driver("swift", [node]))
            waiters = Waiters(stack, "m", functools.partial(behind, library, first, second), other)
            second.restore()
            first.silence()
            seconds, kind = waiters.slowest()
            # The next call may come a second after the client has left.
            assert within(seconds, LEAVE_TIME + 1.2), kind


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_every_kind_of_call_leaves_a_node_that_is_cut_off(each, network, cluster):
    *hosts, _, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    victim = next(node for node in nodes if node is not cluster.goose(nodes))
    majority = [node for node in nodes if node is not victim]

    def cut():
        for node in majority:
            network.cut(victim.host, node.host)

    barrier = threading.Barrier(len(DRIVERS), cut, timeout=90)

    @each
    def _(library):
        with contextlib.ExitStack() as stack:
            other = stack.enter_context(Driver("swift", majority, client))
            waiters = Waiters(stack, library, functools.partial(Driver, library, [victim], client), other)
            barrier.wait()
            seconds, kind = waiters.slowest()
            # The victim's partitions also need a new owner.
            assert within(seconds, LEAVE_TIME + 3), kind


@pytest.mark.extended
@pytest.mark.timeout(400)
def test_clients_use_all_nodes_again_after_a_rolling_restart(each):
    keys = list(map(str, range(30)))
    with LocalCluster() as cluster, contextlib.ExitStack() as stack:
        # A client may choose one node at random. So many all miss a given node less than once in 1,000 runs.
        clients = {library: [stack.enter_context(Driver(library, list(cluster))) for _ in range(18)]
                   for library in DRIVERS}

        def used_ports(library):
            for kv in clients[library]:
                kv.set(map="m", key="k", value="v")
                kv.get_many(map="m", keys=keys)
            return {port for kv in clients[library] for port in remote_ports(kv)}

        for index in range(3):
            for library in DRIVERS:
                used_ports(library)
            cluster.nodes[index].stop()
            for library in DRIVERS:
                used_ports(library)
            cluster.launch(index)
            cluster.settle()

        @each
        def _(library):
            ports = {port_of(library, node)[1] for node in cluster}
            until(lambda: used_ports(library) >= ports, "all nodes are used", 30, every=0.5)


@pytest.mark.extended
def test_a_client_returns_to_its_load_balancer(each, trio, space):
    @each
    def _(library):
        def is_through_balancer():
            tunnel.requests.clear()
            # A client that routes keys to their owners sends only some of them there.
            for key in range(30):
                kv.set(map=space, key=f"routed-{key}", value="v")
            return any(b"routed-" in data for data in tunnel.requests)

        with Tunnel(library, trio.nodes[0]) as tunnel, behind(library, tunnel) as kv:
            assert is_through_balancer()
            tunnel.block()
            for _ in range(10):
                kv.get(map=space, key="k")
                lasts(0.1)
            tunnel.restore()
            until(is_through_balancer, "the client returns", 30, every=0.2)


@pytest.mark.extended
def test_streams_resume_after_an_outage_that_outlasts_the_timeout(each):
    @each
    def _(library):
        with running() as node, Tunnel(library, node) as tunnel, behind(library, tunnel, timeout=1000) as kv, \
                Driver(library, [node]) as other:
            messages, changes = kv.start("follow", log="l", from_=1), kv.start("watch", map="m")
            for value in "12":
                other.append(log="l", value=value)
                other.set(map="m", key="k", value=value)
                tunnel.restore()
                assert messages.next()["value"] == changes.next()["value"] == value
                tunnel.block()
                lasts(7 if value == "1" else 0)


# Replicas and locks


@pytest.mark.extended
def test_a_paused_client_claims_neither_a_current_replica_nor_its_lock(each):
    @each
    def _(library):
        with running() as node, Tunnel(library, node) as tunnel, behind(library, tunnel) as kv, \
                Driver(library, [node]) as other:
            other.set(map="m", key="k", value="old")
            assert kv.replica(map="m") == other.replica(map="m") == {"k": "old"}
            kv.lock(map="locks", key="door", ttl=3000)
            assert kv.is_held(map="locks", key="door")
            until(lambda: not kv.is_stale(map="m"), "the replica is current")
            kv.process.send_signal(signal.SIGSTOP)
            end = time.monotonic() + STALE_TIME + 0.2
            # As behind a NAT that forgets idle connections.
            tunnel.silence()
            other.set(map="m", key="k", value="new")
            other.lock(map="locks", key="door", ttl=60_000)
            lasts(max(0, end - time.monotonic()))
            # These requests are the first thing that the client sees when it continues.
            stale, held = kv.start("is_stale", map="m"), kv.start("is_held", map="locks", key="door")
            kv.process.send_signal(signal.SIGCONT)
            assert (stale.next(), held.next()) == (True, False)
            tunnel.restore()
            tunnel.disconnect()
            until(lambda: not kv.is_stale(map="m"), "the replica is current again", 30)
            assert kv.replica(map="m") == {"k": "new"} and not kv.is_held(map="locks", key="door")


@pytest.mark.extended
def test_only_a_lack_of_replies_makes_a_replica_stale_or_loses_a_lock(each):
    @each
    def _(library):
        with running() as node, Driver(library, [node]) as kv:
            kv.replica(map="m")
            kv.lock(map="locks", key="door", ttl=3000)
            for _ in range(10 * (STALE_TIME + 3)):
                lasts(0.1)
                assert not kv.is_stale(map="m") and kv.is_held(map="locks", key="door")
            node.send_signal(signal.SIGSTOP)
            try:
                lasts(STALE_TIME + 0.2)
                assert kv.is_stale(map="m") and not kv.is_held(map="locks", key="door")
            finally:
                node.send_signal(signal.SIGCONT)


def test_the_lock_of_a_killed_holder_passes_on(each, trio, space):
    @each
    def _(library):
        with Driver(library, list(trio)) as waiter, Driver(library, list(trio)) as holder:
            holder.lock(map=space, key=library, ttl=1500)
            waiting = waiter.start("lock", map=space, key=library, ttl=60_000)
            holder.kill()
            waiting.next()
            assert waiter.is_held(map=space, key=library)


# Ingress


def use_everything(kv, name):
    values = {key: key * 20_000 for key in ("../other/k", "a//b", ".", "%2F", "?x#")}
    changes, messages = kv.start("watch", map=f"{name}-jobs"), kv.start("follow", log=name, from_=1)
    kv.start("handle", map=f"{name}-jobs", type="add")
    kv.set_many(map=name, values=values)
    for key, value in values.items():
        assert kv.get(map=name, key=key) == value
        kv.set(map=name, key=key, value=key)
    assert kv.get_many(map=name, keys=list(values)) == list(values)
    assert sorted(kv.keys(map=name, prefix="")) == sorted(values)
    assert kv.send(map=f"{name}-jobs", key="k", type="add", value="5") == changes.next()["value"] == "5"
    assert kv.append(log=name, value="a") == messages.next()["position"] == 1
    kv.lock(map=name, key="../door", ttl=10_000)
    kv.unlock(map=name, key="../door")


def test_a_url_of_the_http_port_is_enough(each):
    # A node without others announces no address that a client could use instead.
    with running() as node:
        @each
        def _(library):
            with Driver(library, http=[f"http://{address(node.address)}"], peer=[], ingress=True) as kv:
                use_everything(kv, library)
                assert set(remote_ports(kv)) == {node.address[1]}


@contextlib.contextmanager
def nginx(host, folder, nodes, identity):
    """An ingress that serves the nodes under /kv: on port 443 if it has a TLS identity, and otherwise on port 80."""
    paths = "".join(f"{name}_temp_path {folder};" for name in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    servers = "".join(f"server {address(node.address)};" for node in nodes)
    port = 443 if identity else 80
    tls = f"ssl; ssl_certificate {identity.cert}; ssl_certificate_key {identity.key}" if identity else ""
    (folder / "nginx.conf").write_text(f"""daemon off; master_process off; pid {folder}/pid; events {{}}
        http {{ access_log off; client_max_body_size 0; {paths} upstream kvd {{ {servers} }}
          server {{ listen {port} {tls}; location /kv/ {{
            proxy_pass http://kvd/; proxy_http_version 1.1;
            proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection; }} }} }}""")

    def is_listening():
        with host.socket() as probe:
            return probe.connect_ex((host.address, port)) == 0

    with host.popen(["nginx", "-e", "stderr", "-c", folder / "nginx.conf"]) as process:
        try:
            until(is_listening, "nginx listens")
            yield
        finally:
            process.kill()


@pytest.mark.extended
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_everything_works_through_nginx_under_a_prefix(each, network, cluster, tmp_path, scheme):
    *hosts, front, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    for host in hosts:
        network.cut(client, host)
    identity, options = None, {}
    if scheme == "https":
        authority = Authority(tmp_path)
        identity = authority.issue(extensions=["-addext", f"subjectAltName=IP:{front.address}"])
        options = {"ca": str(authority.cert)}
    with nginx(front, tmp_path, nodes, identity):
        @each
        def _(library):
            url = f"{scheme}://{front.address}/kv"
            with Driver(library, host=client, http=[url], peer=[], ingress=True, **options) as kv:
                use_everything(kv, library)


# What works over plain HTTP


def test_a_batch_that_writes_a_key_twice_returns(each, trio, space):
    @each
    def _(library):
        name = f"{space}-{library}"
        with Driver(library, list(trio)) as kv:
            kv.configure(map=name, mode="atomic")
            kv.set(map=name, key="ann", value="10")
            kv.transfer(map=name, from_="ann", to="ann", amount="7")
            assert kv.get(map=name, key="ann") == "10"


@pytest.mark.extended
def test_connections_grow_neither_with_maps_nor_with_calls(each, trio, space):
    @each
    def _(library):
        with Driver(library, list(trio)) as kv:
            for pending in [kv.start("set", map=f"{space}-{n}", key=library, value="v") for n in range(250)]:
                pending.next()
            assert 0 < len(remote_ports(kv)) <= 128
