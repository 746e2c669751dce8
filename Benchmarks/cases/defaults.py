"""The headline figures: kvd with default options on eight cores, and with the requests of ordinary clients.

All servers share core 0, and the load has core 1. `KVD_BASELINE` may name another binary for the peak cost.
"""

import itertools
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, fields
from functools import partial
from typing import Any

from harness import clusters, replay, scripted, servers
from harness.costs import Cost, cost
from harness.load import MILLION, Load, fill, measure
from harness.profile import profile_while
from harness.results import Result, Samples, at_least, at_most, format_number

EIGHT, ALL, ONE = "kvd, 8 cores", "kvd, 8 cores, --threads all", "kvd, 1 core"
VALKEY, NULL = "Valkey", "null"
ALL_THREADS = ("--threads", "all")
GET = Load(warmup="0s")
PUT = GET.but(workload="put")


class Comparison:
    """Running servers that take turns at each load."""

    def __init__(self, result: Result, options: Any, stack: ExitStack, starts: dict[str, Callable[[], Any]]) -> None:
        self.result, self.options = result, options
        self.keys: int = options.keys(MILLION)
        # A shared machine changes its speed within seconds, so turns are short and many.
        self.rounds: int = options.pick(21, 11, 1)
        self.seconds: float = options.pick(1.0, 0.5, options.seconds)
        self.servers = {name: stack.enter_context(start()) for name, start in starts.items() if options.has(name)}
        self._seeds = itertools.count(2)
        self._title = ""
        self._send: Callable[[str], int] = lambda _: 0
        self._costs: dict[str, list[Cost]] = {}

    def fill(self) -> None:
        for name in self.servers.keys() - {NULL}:
            fill(self.servers[name], PUT.but(keys=self.keys))

    def report(self, name: str, load: Load) -> Any:
        return measure(self.servers[name], load.but(keys=self.keys, seed=next(self._seeds)), self.seconds)

    def load(self, title: str, load: Load) -> None:
        self.run(title, lambda name: int(self.report(name, load)["requests"]))

    def load_all_nodes(self, title: str, load: Load) -> None:
        """Divides the connections among the nodes of each cluster."""
        def send(name: str) -> int:
            nodes = self.servers[name].views
            share = load.but(keys=self.keys, connections=load.connections // len(nodes))
            with ThreadPoolExecutor(len(nodes)) as pool:
                runs = [pool.submit(measure, node, share.but(seed=next(self._seeds)), self.seconds) for node in nodes]
            return sum(int(run.result()["requests"]) for run in runs)

        self.run(title, send)

    def run(self, title: str, send: Callable[[str], int]) -> None:
        """Adds a row for each server. Later bars refer to this run."""
        self._title, self._send, self._costs = title, send, {name: [] for name in self.servers}
        for number in range(self.rounds):
            for name in list(self.servers)[::-1 if number % 2 else 1]:
                self._costs[name].append(cost(self.servers[name], partial(send, name)))
        for name in self.servers:
            cpu, *others = (self.samples(name, field.name) for field in fields(Cost))
            self.result.rows.append([
                title, name, format_number(cpu.median), cpu.spread, *(format_number(each.median) for each in others)])

    def samples(self, name: str, field: str = "cpu") -> Samples:
        return Samples([getattr(each, field) for each in self._costs[name]])

    def require(self, mine: str, other: str, ratio: float, field: str = "cpu") -> None:
        """Requests per CPU-second, relative to another server. A missed bar gets a profile."""
        if other not in self.servers:
            return
        ratios = self.samples(other, field).over(self.samples(mine, field))
        self.result.bars.append(bar := at_least(f"{self._title}: {mine}, to {other}", ratios, ratio))
        if not bar.met and field == "cpu" and self.options.profiles:
            profile = profile_while(self.servers[mine], lambda: [self._send(mine) for _ in range(3)])
            self.result.explain(profile, bar.text, [bar])

    def limit(self, name: str, **most: float) -> None:
        for field, count in most.items():
            self.result.bars.append(at_most(f"{self._title}: {name}, {field}", self.samples(name, field), count, ""))


@dataclass(frozen=True)
class Case:
    name: str
    title: str
    starts: dict[str, Callable[[], Any]]
    body: Callable[[Comparison], None]

    def run(self, options: Any) -> Result:
        result = Result(
            self.title, ["load", "server", "us CPU", "range", "busiest thread", "switches", "segments", "bytes"])
        with ExitStack() as stack:
            self.body(Comparison(result, options, stack, self.starts))
        return result


def three_nodes(comparison: Comparison) -> None:
    comparison.fill()
    # Each round opens new connections, which would add 0.1 segments per request to half a second on all threads.
    usual, comparison.seconds = comparison.seconds, comparison.options.pick(1.5, 1.5, comparison.seconds)
    comparison.load("PUT", PUT)
    comparison.seconds = usual
    comparison.limit(EIGHT, switches=0.25, segments=2.5)
    comparison.limit(ALL, switches=0.9, segments=2.8)
    comparison.require(EIGHT, ONE, 0.8)
    comparison.require(EIGHT, VALKEY, 0.75)
    medians = {EIGHT: Samples(), ONE: Samples()}
    for _ in range(comparison.rounds):
        for name, samples in medians.items():
            samples.values.append(comparison.report(name, PUT.but(connections=1))["latency"]["p50"])
    comparison.result.bars.append(
        at_most(f"one PUT at a time, p50: {EIGHT}, over {ONE}", medians[EIGHT].over(medians[ONE]), 1.3))
    comparison.load("GET", GET)
    comparison.require(EIGHT, VALKEY, 1.2)
    comparison.load("PUT, 16 pipelined", PUT.but(pipeline=16))
    comparison.require(EIGHT, VALKEY, 1.0)
    comparison.result.notes.append(
        "One node gets all requests. kvd waits for a majority; Valkey does not wait for its two replicas.")


def one_node(comparison: Comparison) -> None:
    comparison.fill()
    comparison.load("GET", GET)
    comparison.require(EIGHT, NULL, 0.8)
    comparison.load("GET, 16 pipelined", GET.but(pipeline=16))
    comparison.require(EIGHT, NULL, 0.55)


def replayed(title: str, make: Callable[[bool, int, bool], replay.Replay], ratio: float,
             comparison: Comparison) -> None:
    def send(name: str) -> int:
        return loads[name].run(comparison.servers[name], comparison.seconds)

    mine = next(iter(comparison.servers))
    scripted.send(comparison.servers[mine].port, [scripted.MAP_SETTINGS])
    for method in ("PUT", "GET"):
        loads = {name: make(method == "PUT", comparison.keys, name == VALKEY) for name in comparison.servers}
        for name, load in loads.items():
            load.run(comparison.servers[name], None)
        comparison.run(f"{method}, {title}", send)
        comparison.require(mine, VALKEY, ratio)


def peak(comparison: Comparison) -> None:
    # Half a second is only a few round trips for each of 400 pipelines, and would mostly measure connecting.
    comparison.seconds = comparison.options.pick(3.0, 1.5, comparison.seconds)
    comparison.fill()
    connections: int = comparison.options.pick(400, 400, 20)
    for title, load in (("PUT", PUT), ("PUT, 16 pipelined", PUT.but(pipeline=16)), ("GET", GET)):
        comparison.load(f"{title}, busiest thread", load.but(connections=connections))
        comparison.require("kvd", "baseline", 1.0, "busiest_thread")
    comparison.load_all_nodes(
        "PUT, 16 pipelined, at all nodes, busiest thread", PUT.but(pipeline=16, connections=connections))
    comparison.require("kvd", "baseline", 1.0, "busiest_thread")


def peak_case(cores: int) -> Case:
    start = partial(clusters.kvd_nodes, threads=cores, options=ALL_THREADS)
    starts: dict[str, Callable[[], Any]] = {"kvd": start}
    if baseline := os.environ.get("KVD_BASELINE"):
        starts["baseline"] = partial(start, binary=baseline)
    return Case(f"peak-{cores}", f"Three nodes with {cores} active threads each, 400 connections", starts, peak)


PAIR: dict[str, Callable[[], Any]] = {ONE: servers.kvd, VALKEY: servers.valkey}
HEADLINE = [
    Case("three-nodes", "Three nodes", {
        ONE: clusters.kvd_nodes, EIGHT: partial(clusters.kvd_nodes, threads=8), VALKEY: clusters.valkey_with_replicas,
        ALL: partial(clusters.kvd_nodes, threads=8, options=ALL_THREADS)}, three_nodes),
    Case("one-node", "One node", {
        EIGHT: partial(servers.kvd, "kvd 8", cores=8), NULL: partial(clusters.null_threads, 8, 100, "0"), **PAIR},
        one_node),
    Case("realistic", "Realistic requests", PAIR, partial(replayed, "realistic, 16 pipelined", replay.realistic, 1.4)),
    Case("batch", "Batches, per key", PAIR, partial(replayed, "batch of 100", replay.batch, 0.7)),
]
CASES = [*HEADLINE, peak_case(8), peak_case(32)]
