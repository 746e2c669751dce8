"""How the Node.js library chooses its nodes: owners, load balancers, failures and discovery."""

import json
import queue
import subprocess
import threading
import time

import pytest

from certificates import Authority
from drivers import NODE_LIBRARY, Driver, LocalCluster, address, build_node_library
from node import Node, free_port, lasts, own_cluster, until
from python_client import Proxy
from timing import within

HOSTS = 4


class Program:
    """A Node.js process that evaluates the bodies of async functions. `state` keeps values between them."""

    SOURCE = """
        const kvd = require("."), assert = require("node:assert/strict"), state = {};
        const times = (count, action) => Promise.all(Array.from({ length: count }, (_, index) => action(index)));
        const input = require("node:readline").createInterface({ input: process.stdin });
        input.on("close", process.exit).on("line", (line) =>
          eval(`(async () => { ${JSON.parse(line)} })()`).then((result) => ({ result }), ({ stack }) => ({ stack }))
            .then((reply) => console.log(JSON.stringify(reply))));"""

    def __init__(self, host=None):
        build_node_library()
        self.process = (host.popen if host else subprocess.Popen)(
            ["node", "-e", self.SOURCE], cwd=NODE_LIBRARY, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._replies = queue.SimpleQueue()
        self._reader = threading.Thread(target=lambda: list(map(self._replies.put, self.process.stdout)))
        self._reader.start()

    def __call__(self, body, seconds=40):
        print(json.dumps(body), file=self.process.stdin, flush=True)
        reply = json.loads(self._replies.get(timeout=seconds))
        assert "stack" not in reply, reply["stack"]
        return reply.get("result")

    def connect(self, name="kv", **options):
        """Creates `state.NAME`. Its `home` is the address of its main connection."""
        self(f"""const kv = state.{name} = new kvd.Client({json.dumps(options)});
                 await kv.on("connect", (address) => (kv.home = address)).ping();""")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self._reader.join()
        self.process.stdin.close()
        self.process.stdout.close()
        self.process.wait()


@pytest.fixture(scope="module")
def trio():
    with LocalCluster() as cluster:
        until(lambda: cluster.is_balanced(list(cluster)), "the partitions are spread", 40)
        yield cluster


def peer(node):
    return address(node.peer_address)


@pytest.mark.parametrize("mode", ["replicated", "cache"])
def test_operations_go_to_their_owners_over_one_connection_each(trio, space, mode):
    def relayed():
        return sum(trio.metric(node, "kvd_relayed_total") for node in trio)

    def is_direct():
        before = relayed()
        run(f"""const [map, keys] = [state.kv.map("{space}"), await times(300, String)];
                await map.setMany(keys.map((key) => [key, 1]));
                await times(30, (index) => map.increment(keys[index]));
                await map.getMany(keys, {{ read: "linearizable" }});
                await times(30, (index) => state.kv.log("{space}-" + index).append(1));""")
        return relayed() == before

    assert trio.nodes[0].call("PUT", f"/v1/maps/{space}", json.dumps({"mode": mode})).status == 200
    with Program() as run:
        run.connect(nodes=peer(trio.nodes[0]))
        until(is_direct, "no operation is relayed")
        assert run("return state.kv.metrics.connections") == 3
        run.connect(nodes=peer(trio.nodes[0]), discovery=False)
        assert not any(is_direct() for _ in range(3)) and run("return state.kv.metrics.connections") == 1


@pytest.mark.parametrize("mode", ["replicated", "atomic"])
def test_calls_on_a_key_stay_in_order_while_the_client_finds_its_owner(trio, space, mode):
    """The first node is behind a slow link, so that an operation on a new, direct connection would overtake."""
    def delay(data):
        lasts(0.02)
        return data

    assert trio.nodes[0].call("PUT", f"/v1/maps/{space}", json.dumps({"mode": mode})).status == 200
    with Proxy(trio.nodes[0], trio.nodes[0].peer_address) as proxy, Program() as run:
        proxy.on_request = delay
        run.connect(nodes=proxy.address)
        run(f"""const [map, rounds] = [state.kv.map("{space}"), []];
                while (rounds.length < 100) {{
                  rounds.push(times(12, (key) => map.increment(String(key))));
                  await require("node:timers/promises").setTimeout(2);
                }}
                const expected = await times(100, (round) => times(12, () => round + 1));
                assert.deepEqual(await Promise.all(rounds), expected);""")


@pytest.mark.extended
def test_a_client_whose_connections_have_all_died_replaces_them_together(trio):
    with Program() as run:
        run("""const net = require("node:net"), { connect } = net;
               state.sockets = [];
               net.connect = (options) => state.sockets[state.sockets.push(connect(options)) - 1];""")
        run.connect(nodes=peer(trio.nodes[0]))
        count = "await state.kv.map().getMany(await times(30, String)); return state.kv.metrics.connections"
        until(lambda: run(count) == 3, "the client has all connections")
        seconds = run("""await state.kv.map().getMany(await times(30, String));
                         for (const socket of state.sockets) socket.write = () => true;
                         const start = performance.now();
                         for (let key = 0; key < 30; key++) await state.kv.map().get(`${key}`);
                         return (performance.now() - start) / 1000;""")
        assert within(seconds, 4)


def test_a_client_returns_to_its_load_balancer(trio):
    with Proxy(trio.nodes[0], trio.nodes[0].peer_address) as proxy, Program() as run:
        run.connect(nodes=proxy.address)
        proxy.block()
        run('await state.kv.map().get("k")')
        assert run("return state.kv.home") != proxy.address
        proxy.restore()
        start = time.monotonic()
        until(lambda: run("return state.kv.home") == proxy.address, "the client returns", 20)
        assert within(time.monotonic() - start, 5)


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_clients_without_discovery_spread_out_after_a_rolling_restart():
    with LocalCluster() as cluster, Program() as run:
        nodes = [peer(node) for node in cluster]
        for index in range(40):
            run.connect(f"kv{index}", nodes=nodes, discovery=False)
        for index in range(3):
            cluster.nodes[index].stop()
            cluster.launch(index)
            cluster.settle()
        until(lambda: min(map(run("return Object.values(state).map((kv) => kv.home)").count, nodes)) >= 4,
              "each node has clients", 30, every=0.2)


WAITS = {
    "worker": 'map.handle("t", () => 1)',
    "log": 'kv.log("l").messages().next()',
    "changes": '(async () => { for await (const change of map.changes()); })()',
    "lock": 'map.lock("door", { wait: Infinity })',
    "queue": 'kv.log("jobs").queue("q").take({ wait: Infinity })',
    "send": 'map.send("k", "never", 1, { timeout: 60000 })',
    "reads": 'setInterval(() => map.get("k", { timeout: 50 }).catch(() => 0), 1000)',
    "writes": 'setInterval(() => map.set("k", 1, { timeout: 50 }).catch(() => 0), 1000)',
}


@pytest.mark.extended
@pytest.mark.parametrize("fault", ["silent", "cut-off"])
def test_every_kind_of_call_leaves_a_failed_node(network, cluster, fault):
    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    # The others keep their leases if a follower fails.
    victim = next(node for node in nodes if node is not cluster.goose(nodes))
    with Program(client) as run:
        run.connect("other", nodes=[peer(node) for node in nodes if node is not victim], discovery=False)
        run('await state.other.map("m").lock("door"); await state.other.log("jobs").queue("q").create();')
        for name, call in WAITS.items():
            run.connect(name, nodes=peer(victim))
            run(f'const kv = state.{name}, map = kv.map("m"); {call}; await kv.ping();')
        for host in network.hosts if fault == "silent" else hosts:
            if host is not victim.host:
                network.cut(victim.host, host)
        start = time.monotonic()
        until(lambda: not run(f'return Object.values(state).some((kv) => kv.home === "{peer(victim)}")'),
              "all clients leave", 20, every=0.05)
        assert within(time.monotonic() - start, 4)


@pytest.mark.extended
def test_a_node_that_is_cut_off_serves_no_old_listing_and_keeps_no_replica_current(network, cluster):
    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    cluster.until_in_step(nodes)
    with Program(client) as run:
        run.connect(nodes=peer(nodes[0]))
        run.connect("pinned", nodes=peer(nodes[0]), discovery=False)
        run("state.replica = await state.pinned.map().replica()")
        for host in hosts[1:]:
            network.cut(hosts[0], host)
        until(lambda: nodes[1].call("PUT", "/new", b"1").status < 300, "the others take over", 20)
        until(lambda: run("return state.replica.isStale"), "the replica is stale")
        assert run("return (await state.kv.map().keys().next()).value") == "new"
        assert run('return [state.replica.isStale, await state.pinned.map().get("new")]') == [True, None]
        network.heal()
        until(lambda: run('return !state.replica.isStale && state.replica.get("new")'), "the replica is current", 20)


@pytest.mark.extended
def test_a_client_soon_follows_a_restart_behind_a_balancer_with_unreachable_nodes(network, cluster):
    *hosts, client = network.hosts
    nodes = cluster.start(hosts, "--expect", "3")
    cluster.until_one(nodes)
    for host in hosts[1:]:
        network.cut(client, host)
    with Program(client) as run:
        run.connect(nodes=peer(nodes[0]))
        run('await times(100, (key) => state.kv.map().set(String(key), 1))')
        for node in nodes:
            cluster.kill(node)
        cluster.until_one(cluster.start(hosts, "--expect", "3"))
        start = time.monotonic()
        assert run('return state.kv.map().get("0")') is None
        assert within(time.monotonic() - start, 4)


@pytest.mark.parametrize("how", ["broadcast", pytest.param("multicast", marks=pytest.mark.extended)])
def test_a_client_without_an_address_finds_its_cluster(network, cluster, how):
    default, named, _, client = network.hosts
    [first] = cluster.start([default], "--discovery", how)
    [second] = cluster.start([named], "--discovery", how, "--cluster", "shop", "--discovery-port", "4099")
    with Program(client) as run:
        run.connect()
        run.connect("shop", cluster="shop", discoveryPort=4099)
        assert run("return [state.kv.home, state.shop.home]") == [peer(first), peer(second)]
        run("""const options = [{ cluster: "other" }, { discovery: false }, { token: "t" }];
               await times(3, (index) =>
                 assert.rejects(kvd.connect({ ...options[index], timeout: 1500 }), /timed out/));""")


@pytest.mark.extended
def test_a_client_works_through_nginx_with_tls_and_a_prefix(trio, tmp_path):
    authority, port = Authority(tmp_path), free_port()
    identity = authority.issue()
    kinds = "client_body", "proxy", "fastcgi", "uwsgi", "scgi"
    temporary = "".join(f"{kind}_temp_path {tmp_path};" for kind in kinds)
    (tmp_path / "nginx.conf").write_text(f"""daemon off; master_process off; pid {tmp_path}/pid; events {{}}
        http {{ access_log off; {temporary} server {{
          listen 127.0.0.1:{port} ssl; ssl_certificate {identity.cert}; ssl_certificate_key {identity.key};
          location /kv/ {{
            proxy_pass {trio.nodes[0].url}/; proxy_http_version 1.1;
            proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;
          }} }} }}""")
    with subprocess.Popen(["nginx", "-e", "stderr", "-c", tmp_path / "nginx.conf"]) as nginx:
        try:
            with Driver("node", http=[f"127.0.0.1:{port}/kv"], ingress=True, ca=str(authority.cert)) as kv:
                values = {f"../users/{index}": "v" * 30_000 * index for index in range(12)}
                kv.set_many(map="ingress", values=values)
                assert kv.get_many(map="ingress", keys=list(values)) == list(values.values())
        finally:
            nginx.kill()


@pytest.mark.extended
@pytest.mark.timeout(240)
def test_a_full_cache_takes_writes_at_full_speed_for_two_minutes():
    node = Node("--cores", "1", "--evict", "lru", "--discovery", "off", "--cluster", own_cluster(), memory="64MiB")
    try:
        with Program() as run:
            run.connect(nodes=peer(node))
            written, retries = run("""
                const [map, value, end] = [state.kv.map("pages", kvd.text), "x".repeat(100), Date.now() + 120000];
                let count = 0;
                await times(4, async () => {
                  while (Date.now() < end) await map.setMany(Array.from({ length: 500 }, () => [`k${count++}`, value]));
                });
                return [count, state.kv.metrics.retries];""", seconds=180)
        metrics = dict(line.split() for line in node.call("GET", "/metrics").body.decode().splitlines()
                       if line.startswith(("kvd_evicted_total", "kvd_idempotency_refusals_total")))
        assert written > 1_000_000 and float(metrics["kvd_evicted_total"]) > 0
        assert (retries, metrics["kvd_idempotency_refusals_total"]) == (0, "0")
    finally:
        node.stop()
