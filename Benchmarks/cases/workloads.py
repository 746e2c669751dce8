"""Three default nodes beside Valkey with two replicas: value sizes, edits, YCSB, light load and larger clusters.

Most ratios are goals rather than requirements. `KVD_BASELINE` may name another binary for the idle node's wake-ups.
"""

import itertools
import json
import os
import random
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from harness import clusters, replay, scripted
from harness.load import MILLION, fill, overwrite

from .defaults import EIGHT, GET, PUT, VALKEY, Case, Comparison, replayed

BASELINE = "baseline"
YCSB_RECORD = 1000
EDITED_BYTES = 100_000


def prepare(comparison: Comparison, keys: int, size: int) -> None:
    comparison.keys = comparison.options.keys(keys)
    for name, server in comparison.servers.items():
        is_steady = name == VALKEY or comparison.options.size == "smoke"
        (fill if is_steady else overwrite)(server, PUT.but(keys=comparison.keys, value=size))


def small_values(comparison: Comparison) -> None:
    prepare(comparison, MILLION, 100)
    for title, load, goal in (("PUT", PUT, 1.2), ("PUT, 16 pipelined", PUT.but(pipeline=16), 2.0), ("GET", GET, 1.6)):
        comparison.load(title, load)
        comparison.require(EIGHT, VALKEY, goal)
    comparison.run("PUT at the owner", lambda name: int(
        comparison.report(name, PUT.but(to_owners=name != VALKEY))["requests"]))
    comparison.require(EIGHT, VALKEY, 1.5)


def larger_values(keys: int, size: int, goal: float, comparison: Comparison) -> None:
    prepare(comparison, keys, size)
    comparison.load(f"PUT of {size:,} bytes", PUT.but(value=size))
    comparison.require(EIGHT, VALKEY, goal)
    # A value crosses three links, as it does with Valkey.
    comparison.limit(EIGHT, bytes=3 * size + 1500)
    comparison.load(f"GET of {size:,} bytes", GET.but(value=size))
    comparison.require(EIGHT, VALKEY, 1.0)


def edits(comparison: Comparison) -> None:
    def send(target: str, body: str, name: str) -> int:
        # These keys have owners on all nodes.
        for key in keys:
            scripted.send(comparison.servers[name].port, [scripted.request("POST", key + target, body)], 20)
        return 20 * len(keys)

    keys = [f"/edited-{number}" for number in range(12)]
    value = json.dumps({"count": 0, "text": "v" * EDITED_BYTES})
    scripted.send(comparison.servers[EIGHT].port,
                  [scripted.request("PUT", key, value, "Content-Type: application/json\r\n") for key in keys])
    for title, target, body in (("JSON increment", "?op=incr&at=/count", ""), ("touch", "?op=touch&ttl=1h", ""),
                                ("short append", "?op=append", "0123456789")):
        comparison.run(f"{title}, {EDITED_BYTES:,} bytes", partial(send, target, body))
        comparison.limit(EIGHT, bytes=2000)


def zipf(count: int, generator: random.Random) -> Iterator[int]:
    """Ranks from 0 on, with YCSB's exponent."""
    weights = list(itertools.accumulate(1 / rank ** 0.99 for rank in range(1, count + 1)))
    while True:
        yield from generator.choices(range(count), cum_weights=weights, k=1000)


def ycsb(comparison: Comparison) -> None:
    def read_latest(name: str) -> Iterator[tuple[bool, int]]:
        """Workload D. Reads prefer the records that the previous round inserted."""
        newest = records[name] - 1
        for rank in ranks:
            if generator.random() < 0.05:
                records[name] += 1
                yield True, records[name] - 1
            else:
                yield False, newest - rank

    def read_modify_write(name: str) -> Iterator[tuple[bool, int]]:
        """Workload F."""
        for rank in ranks:
            yield False, rank
            if generator.random() < 0.5:
                yield True, rank

    def send(steps: Callable[[str], Iterator[tuple[bool, int]]], name: str) -> int:
        chosen = list(itertools.islice(steps(name), comparison.options.pick(40_000, 20_000, 200)))
        return replay.operations(chosen, YCSB_RECORD, name == VALKEY).run(comparison.servers[name], None)

    prepare(comparison, 100_000, YCSB_RECORD)
    for letter, reads in (("A", 50), ("B", 95), ("C", 100)):
        load = GET.but(workload="mixed", value=YCSB_RECORD, distribution="zipf", reads=reads)
        comparison.load(f"YCSB {letter}", load)
        comparison.require(EIGHT, VALKEY, 1.2)
    generator = random.Random(1)
    ranks, records = zipf(comparison.keys, generator), dict.fromkeys(comparison.servers, comparison.keys)
    for letter, steps in (("D", read_latest), ("F", read_modify_write)):
        comparison.run(f"YCSB {letter}", partial(send, steps))
        comparison.require(EIGHT, VALKEY, 1.2)
    comparison.result.notes.append("The case `ranges` has YCSB E.")


def idle(comparison: Comparison) -> None:
    def wait(name: str) -> int:
        time.sleep(comparison.seconds)
        return len(comparison.servers[name].members)

    comparison.seconds = comparison.options.pick(1, 1, 0.05)
    comparison.run("one idle second of a node", wait)


def light_load(comparison: Comparison) -> None:
    prepare(comparison, 100_000, 100)
    comparison.rounds, comparison.seconds = comparison.options.pick(5, 3, 1), comparison.options.pick(3, 2, 0.05)
    for title, load in (("PUT", PUT), ("GET", GET)):
        comparison.load(f"{title} at 1,000 per second", load.but(rate=1000))
        comparison.require(EIGHT, VALKEY, 1.0)
    comparison.rounds = comparison.options.pick(15, 9, 1)
    idle(comparison)
    comparison.require(EIGHT, VALKEY, 1.0)
    comparison.require(EIGHT, BASELINE, round(1 / 0.7, 2), "switches")


def more_nodes(comparison: Comparison) -> None:
    """More nodes divide the same requests among more links. Deep pipelines show the cost with full frames."""
    prepare(comparison, 100_000, 100)
    three, *larger = comparison.servers
    loads = {"PUT": PUT, "PUT at the owner": PUT.but(to_owners=True), "PUT, 64 pipelined": PUT.but(pipeline=64),
             "PUT at the owner, 64 pipelined": PUT.but(to_owners=True, pipeline=64), "GET": GET}
    for title, load in loads.items():
        comparison.load(title, load)
        for name in larger:
            comparison.require(name, three, 0.8)
    comparison.rounds = comparison.options.pick(5, 3, 1)
    idle(comparison)


def sizes_case(name: str, counts: tuple[int, ...], cores: int) -> Case:
    starts: dict[str, Callable[[], Any]] = {
        f"{count} nodes": partial(clusters.kvd_nodes, count, "256MiB", threads=cores, seconds=120) for count in counts}
    return Case(name, f"Clusters of {', '.join(map(str, counts))} nodes with {cores} cores", starts, more_nodes)


KVD: dict[str, Callable[[], Any]] = {EIGHT: partial(clusters.kvd_nodes, threads=8)}
PAIR = {**KVD, VALKEY: clusters.valkey_with_replicas}
WITH_BASELINE = dict(PAIR)
if baseline := os.environ.get("KVD_BASELINE"):
    WITH_BASELINE[BASELINE] = partial(clusters.kvd_nodes, threads=8, binary=baseline)

CASES = [
    Case("values-100", "Values of 100 bytes on three nodes", PAIR, small_values),
    Case("values-1k", "Values of 1 kB on three nodes", PAIR, partial(larger_values, 200_000, 1000, 1.1)),
    Case("values-10k", "Values of 10 kB on three nodes", PAIR, partial(larger_values, 20_000, 10_000, 1.0)),
    Case("edits", "Edits of large values on three nodes", KVD, edits),
    Case("ycsb", "YCSB on three nodes", PAIR, ycsb),
    Case("replicated-batch", "Batches on three nodes, per key", PAIR,
         partial(replayed, "batch of 100", replay.batch, 1.2)),
    Case("light-load", "Light load on three nodes", WITH_BASELINE, light_load),
    sizes_case("six-nodes", (3, 6), cores=8),
    # Two cores have as many shards as eight. With eight, the pings of 45 nodes would saturate the shared processor.
    sizes_case("thirty-nodes", (3, 12, 30), cores=2),
]
