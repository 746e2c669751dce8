"""kvd with one, two and eight threads, beside null with as many, Valkey and memcached.

Servers have core 0 and the load has core 1, except that "2 threads" of a single node share both with the load. For
kvd the number is that of `--cores`: it runs only as many threads as the load needs.
"""

from functools import partial

from harness import clusters, machine, servers
from harness.load import Load

from cases.throughput import Contender, Throughput, against

CORES = {1: machine.SERVER_CORE, 2: f"{machine.SERVER_CORE},{machine.LOAD_CORE}", 8: machine.SERVER_CORE}
VALKEY = "Valkey"
REPLICAS = "Valkey, 2 replicas"


def label(server: str, threads: int) -> str:
    return f"{server}, {threads} thread{'s' if threads > 1 else ''}"


def single_node(name: str, title: str, load: Load, targets: list[tuple[int, str, float]]) -> Throughput:
    """`targets` has the threads of kvd, the server that it is compared with, and the least ratio."""
    contenders = {label("kvd", threads): Contender(partial(servers.kvd, f"kvd {threads}", cores=threads, on=on), {})
                  for threads, on in CORES.items()}
    if load.workload == "get":
        contenders |= {
            label("null", threads): Contender(partial(clusters.null_threads, threads, load.value, on), {}, fills=False)
            for threads, on in CORES.items()}
    contenders[VALKEY] = Contender(servers.valkey, {})
    contenders[label("memcached", 2)] = Contender(partial(servers.memcached, 2, CORES[2]), {})
    bars = tuple(against(f"{title}, {label('kvd', threads)}, to {other}", other, ratio, mine=label("kvd", threads))
                 for threads, other, ratio in targets)
    return Throughput(name, f"Threads: {title}", load, contenders, bars, first=label("kvd", 2), mark=label("null", 1))


def three_nodes(name: str, title: str, load: Load, targets: dict[int, float]) -> Throughput:
    contenders = {label("3 nodes", threads): Contender(partial(clusters.kvd_nodes, threads=threads), {})
                  for threads in targets}
    contenders[REPLICAS] = Contender(clusters.valkey_with_replicas, {})
    bars = tuple(
        against(f"{title}, {label('3 nodes', threads)}, to {REPLICAS}", REPLICAS, ratio, mine=label("3 nodes", threads))
        for threads, ratio in targets.items())
    note = "All processes share core 0, and one of them gets all requests. Valkey doesn't wait for its replicas."
    return Throughput(name, f"Threads: {title}", load, contenders, bars, (note,), first=label("3 nodes", 2))


PUT = Load(workload="put")
# Values average 2.3 KB.
MIX = Load(workload="mixed", keys=200_000, distribution="zipf", largest_value=10_000, pipeline=16)

CASES = [
    single_node("threads-get-p1", "GET, P=1", Load(), [(2, label("null", 2), 0.9), (8, label("null", 8), 0.8)]),
    single_node("threads-get-p16", "GET, P=16", Load(pipeline=16), [
        (2, label("null", 2), 0.7), (8, label("null", 8), 0.55), (1, VALKEY, 2.5), (2, VALKEY, 1.7)]),
    single_node("threads-put-p16", "PUT, P=16", PUT.but(pipeline=16), [
        (2, label("kvd", 1), 0.75), (8, label("kvd", 1), 0.55), (1, VALKEY, 2.0), (2, VALKEY, 1.5)]),
    single_node("threads-mix", "90 % reads, Zipf, 100 B to 10 KB, P=16", MIX, []),
    three_nodes("threads-replicated-p1", "replicated PUT, P=1", PUT, {1: 1.0, 2: 0.85}),
    three_nodes("threads-replicated-p16", "replicated PUT, P=16", PUT.but(pipeline=16), {1: 2.0, 2: 1.5}),
]
