"""Ordered keys on three nodes: how costs grow with the map, how they compare with peers, and the size of the index."""

import base64
import json
import os
import random
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, islice
from typing import Any

from harness import clusters, machine
from harness.pipelines import Client, HTTPClient, RESPClient, command
from harness.results import Result, Samples, at_least, at_most, format_number
from harness.scripted import request

CONNECTIONS = 20
GROUP = 10
SCORES = 1_000_000_007
RECORD = "v" * 1000
BY_PREFIX = "ten keys by prefix"


@dataclass(frozen=True)
class Workload:
    """`step` executes one operation for each client, and checks the results."""

    cluster: clusters.Cluster
    step: Callable[[Sequence[Client]], None]
    client: type[Client] = HTTPClient

    def microseconds(self, seconds: float) -> float:
        """The CPU time of all nodes per operation."""
        with ExitStack() as stack:
            clients = [stack.enter_context(closing(self.client(self.cluster.port))) for _ in range(CONNECTIONS)]
            self.step(clients)
            count, before, end = 0, sum(map(machine.run_seconds, self.cluster.pids)), time.monotonic() + seconds
            while count == 0 or time.monotonic() < end:
                self.step(clients)
                count += len(clients)
            return 1e6 * (sum(map(machine.run_seconds, self.cluster.pids)) - before) / count


def exchange(clients: Sequence[Client], requests: Iterable[bytes]) -> list[Any]:
    """Sends one request on each connection, and returns the responses."""
    for client, message in zip(clients, requests, strict=True):
        client.socket.sendall(message)
    return [client.receive() for client in clients]


def expect(responses: Iterable[bytes], marker: bytes, count: int) -> None:
    for response in responses:
        if response.count(marker) != count:
            raise RuntimeError(f"expected {marker!r} {count} times in {response[:300]!r}")


# MARK: Data


def prefix(group: int) -> str:
    return f"user:{group * 0x9E3779B97F4A7C15 % 2**64:016x}:"


def scores(keys: int) -> Iterable[tuple[str, object]]:
    """Keys of 30 bytes in groups with a common prefix, and distinct numbers."""
    for group in range(keys // GROUP):
        start = prefix(group)
        for number in range(GROUP * group, GROUP * (group + 1)):
            yield f"{start}{number * 0x9E3779B1 % 2**32:08x}", number * 618_033_989 % SCORES


def encoded(value: object) -> str:
    return base64.b64encode(str(value).encode()).decode()


def load(cluster: clusters.Cluster, name: str, pairs: Iterable[tuple[str, object]], size: int = 5000) -> None:
    operations = (f'{{"op":"put","map":"{name}","key":"{key}","value":"{value}"}}' for key, value in pairs)
    with closing(HTTPClient(cluster.port)) as client:
        client.socket.sendall(request("GET", "/readyz"))
        # One request is always in flight, so the nodes work while the next batch is generated.
        while batch := ",".join(islice(operations, size)):
            client.receive()
            client.socket.sendall(request("POST", "/v1/batch?w=all", f"[{batch}]"))
        client.receive()


def load_etcd(cluster: clusters.Cluster, pairs: Iterable[tuple[str, object]]) -> None:
    puts = ({"request_put": {"key": encoded(key), "value": encoded(value)}} for key, value in pairs)
    with closing(HTTPClient(cluster.port)) as client:
        while batch := list(islice(puts, 128)):
            client.call(request("POST", "/v3/kv/txn", json.dumps({"success": batch})))


def build_index(cluster: clusters.Cluster, name: str, order: str) -> None:
    """Builds an index on the first node."""
    with closing(HTTPClient(cluster.port)) as client:
        client.socket.settimeout(300)
        client.call(request("GET", f"/v1/maps/{name}?order={order}&limit=1"))


def index_bytes(cluster: clusters.Cluster, name: str) -> int:
    maps = json.loads(clusters.ask(cluster, "GET", "/v1/maps")[1])["maps"]
    return next(entry["index_bytes"] for entry in maps if entry["name"] == name)


# MARK: Operations


def by_prefix(keys: int, clients: Sequence[Client]) -> None:
    targets = (f"/v1/maps/scores?values=true&prefix={prefix(random.randrange(keys // GROUP))}" for _ in clients)
    expect(exchange(clients, (request("GET", target) for target in targets)), b'"key"', GROUP)


def by_prefix_etcd(keys: int, clients: Sequence[Client]) -> None:
    starts = (prefix(random.randrange(keys // GROUP)) for _ in clients)
    ranges = ({"key": encoded(start), "range_end": encoded(start + "~"), "serializable": True} for start in starts)
    expect(exchange(clients, (request("POST", "/v3/kv/range", json.dumps(each)) for each in ranges)), b'"key"', GROUP)


def top_ten(_: int, clients: Sequence[Client]) -> None:
    expect(exchange(clients, [request("GET", "/v1/maps/scores?order=-value&limit=10")] * len(clients)), b'"key"', 10)


def rank(_: int, clients: Sequence[Client]) -> None:
    targets = (f"/v1/maps/scores?order=-value&count=true&before={random.randrange(SCORES)}/user" for _ in clients)
    expect(exchange(clients, (request("GET", target) for target in targets)), b'"count"', 1)


def watch(query: str, keys: int, clients: Sequence[Client]) -> None:
    """A stream ends only with its connection, so each watch opens its own."""
    for client in clients:
        target = "/v1/watch?" + query.format(prefix(random.randrange(keys // GROUP)))
        with closing(HTTPClient(client.socket.getpeername()[1])) as watcher:
            watcher.socket.sendall(request("GET", target))
            watcher.head()
            expect([watcher.events_until(b"mark")], b"event: put", GROUP)


OPERATIONS: dict[str, Callable[[int, Sequence[Client]], None]] = {
    BY_PREFIX: by_prefix,
    "the top ten": top_ten,
    "a rank": rank,
    "starting to watch a small map": partial(watch, "map=flags"),
    "starting to watch a prefix": partial(watch, "map=scores&prefix={}"),
}


class WorkloadE:
    """YCSB E: 95 % scans of 1 to 100 records from a Zipf-distributed key, and 5 % inserts, by the first client."""

    def __init__(self, count: int) -> None:
        self.keys = [self.new_key() for _ in range(count)]
        # Every scan has enough successors, so that a short page is detected.
        last = sorted(self.keys)[-100]
        self._starts = [key for key in self.keys if key < last]
        self._weights = list(accumulate((number + 1) ** -0.99 for number in range(len(self._starts))))

    @staticmethod
    def new_key() -> str:
        return f"user{random.getrandbits(63):019}"

    def _scans(self) -> list[tuple[str, int]]:
        starts = random.choices(self._starts, cum_weights=self._weights, k=CONNECTIONS - 1)
        return [(start, random.randint(1, 100)) for start in starts]

    def kvd(self, clients: Sequence[Client]) -> None:
        scans = self._scans()
        reads = [request("GET", f"/v1/maps/ycsb?order=key&values=true&after={key}&limit={size}") for key, size in scans]
        _, *pages = exchange(clients, [request("PUT", f"/v1/maps/ycsb/{self.new_key()}", RECORD), *reads])
        for page, (_, size) in zip(pages, scans):
            expect([page], b'"key"', size)

    def valkey(self, clients: Sequence[Client]) -> None:
        new = self.new_key()
        reads = [command("ZRANGEBYLEX", "index", f"({key}", "+", "LIMIT", 0, size) for key, size in self._scans()]
        _, *pages = exchange(clients, [command("SET", new, RECORD), *reads])
        exchange(clients, [command("ZADD", "index", 0, new), *(command("MGET", *page) for page in pages)])

    def load_valkey(self, cluster: clusters.Cluster) -> None:
        with closing(RESPClient(cluster.port)) as client:
            client.pipeline([command("SET", key, RECORD) for key in self.keys])
            client.pipeline([command("ZADD", "index", 0, key) for key in self.keys])
            client.call(command("WAIT", 2, 30_000))


# MARK: The case


def compare(result: Result, options: Any, operation: str, workloads: dict[str, Workload]) -> Samples:
    """Measures the workloads in turns, and adds their rows. Returns the cost of the last over that of the first."""
    costs = [Samples() for _ in workloads]
    for _ in range(options.rounds):
        for samples, workload in zip(costs, workloads.values()):
            samples.values.append(workload.microseconds(options.seconds / 3))
    result.rows += [[f"{operation}, {name}", format_number(samples.median), samples.spread]
                    for name, samples in zip(workloads, costs)]
    return costs[-1].over(costs[0])


def prepare(result: Result, cluster: clusters.Cluster, keys: int) -> None:
    load(cluster, "flags", scores(GROUP))
    load(cluster, "scores", scores(keys))
    began = time.monotonic()
    build_index(cluster, "scores", "key")
    result.notes.append(f"Indexing {keys:,} keys in groups of ten took {time.monotonic() - began:.1f} s and "
                        f"{index_bytes(cluster, 'scores') / keys:.1f} bytes per key.")
    build_index(cluster, "scores", "-value")
    # A watch reads from the owners, which would otherwise build their indexes during the measurement.
    for view in cluster.views[1:]:
        build_index(view, "scores", "key")


def measure_growth(result: Result, options: Any, small: clusters.Cluster, few: int, many: int) -> None:
    with clusters.kvd_nodes() as large:
        prepare(result, large, many)
        for name, operation in OPERATIONS.items():
            growth = compare(result, options, name, {
                f"{few:,} keys": Workload(small, partial(operation, few)),
                f"{many:,} keys": Workload(large, partial(operation, many))})
            result.bars.append(at_most(f"CPU time for {name}, {many:,} keys over {few:,}", growth, 2))


def measure_etcd(result: Result, options: Any, kvd: clusters.Cluster, keys: int) -> None:
    with clusters.etcd_nodes() as etcd:
        load_etcd(etcd, scores(keys))
        ratio = compare(result, options, BY_PREFIX, {
            "kvd": Workload(kvd, partial(by_prefix, keys)), "etcd": Workload(etcd, partial(by_prefix_etcd, keys))})
    result.bars.append(at_least(f"{BY_PREFIX} per CPU-second, to etcd", ratio, 3))


def measure_ycsb(result: Result, options: Any, kvd: clusters.Cluster, keys: int) -> None:
    ycsb = WorkloadE(keys)
    load(kvd, "ycsb", ((key, RECORD) for key in ycsb.keys), size=500)
    with clusters.valkey_with_replicas() as valkey:
        ycsb.load_valkey(valkey)
        ratio = compare(result, options, "YCSB E", {
            "kvd": Workload(kvd, ycsb.kvd), "Valkey": Workload(valkey, ycsb.valkey, RESPClient)})
    result.bars.append(at_least("YCSB E per CPU-second, to Valkey with a sorted set (goal)", ratio, 1))


def measure_index(result: Result, kvd: clusters.Cluster, keys: int) -> None:
    load(kvd, "random", ((base64.urlsafe_b64encode(random.randbytes(24)).decode()[:30], 1) for _ in range(keys)))
    build_index(kvd, "random", "key")
    size = Samples([index_bytes(kvd, "random") / keys])
    result.bars.append(at_most("index per key of 30 random characters", size, 50, unit=" bytes"))


class Ranges:
    name = "ranges"
    title = "Ordered keys"

    def run(self, options: Any) -> Result:
        many = int(os.environ.get("RANGE_KEYS", options.pick(10_000_000, 1_000_000, 10_000)))
        few = min(100_000, many // 10)
        result = Result(self.title, ["", "CPU µs per operation", "range"])
        with clusters.kvd_nodes() as kvd, ExitStack() as stack:
            stack.callback(os.sched_setaffinity, 0, os.sched_getaffinity(0))
            os.sched_setaffinity(0, {int(machine.LOAD_CORE)})
            prepare(result, kvd, few)
            measure_growth(result, options, kvd, few, many)
            if options.has("etcd"):
                measure_etcd(result, options, kvd, few)
            if options.has("Valkey"):
                measure_ycsb(result, options, kvd, few)
            measure_index(result, kvd, many // 10)
        result.notes.append(f"{CONNECTIONS} connections to one of three nodes; watches start one at a time. The "
                            f"comparisons with peers use {few:,} keys, and YCSB E has values of {len(RECORD):,} bytes.")
        return result


CASES = [Ranges()]
