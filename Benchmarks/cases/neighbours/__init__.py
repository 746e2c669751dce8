"""The latency of one client's GETs while a neighbour runs heavy operations on the same node.

`NEIGHBOURS` selects neighbours or groups of table.py, separated by commas. `NEIGHBOURS_VALKEY=0` skips Valkey.
"""

import itertools
import os
import resource
import statistics
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import asdict, dataclass
from typing import Any

from harness import clusters, machine
from harness.load import LoadFailed
from harness.pipelines import HTTPClient, RESPClient, command
from harness.results import Bar, Result, format_number, render
from harness.scripted import request
from harness.stalls import Probe

from .kvd import owners, warm_up
from .table import GROUPS, Neighbour
from .workload import VALUE, Session, Sizes, Workload

FULL = Sizes(keys=300_000, removals=50_000, crowd=3000, depth=100, cache=128, evictor=10, seconds=0.3)
QUICK = Sizes(keys=50_000, removals=20_000, crowd=500, depth=30, cache=64, evictor=5, seconds=0.1)
SMOKE = Sizes(keys=10_000, removals=10_000, crowd=100, depth=5, cache=32, evictor=1, seconds=0.02)
# In milliseconds.
P99_GOAL = 1
STALL_BUDGET = 2


@dataclass(frozen=True)
class Figures:
    """Times are in milliseconds."""

    count: int
    p99: float
    longest: float
    cpu_p99: float
    cpu_stall: float  # the median of the rounds' maxima
    cpu_longest: float
    is_exact: bool

    @property
    def cells(self) -> list[str]:
        times = (self.p99, self.longest, self.cpu_p99, self.cpu_stall, self.cpu_longest)
        return [f"{self.count:,}", *map(format_number, times)]


def selection() -> dict[str, list[Neighbour]]:
    chosen = set(filter(None, os.environ.get("NEIGHBOURS", "").split(","))) or set(GROUPS)
    neighbours = list(itertools.chain(*GROUPS.values()))
    known = [*GROUPS, *(each.name for each in neighbours)]
    if unknown := chosen.difference(known):
        raise RuntimeError(f"unknown neighbour {', '.join(sorted(unknown))}; choose from {', '.join(known)}")
    chosen |= {each.single for each in neighbours if each.single and each.name in chosen}
    return {group: [each for each in members if chosen & {group, each.name}] for group, members in GROUPS.items()}


@contextmanager
def running(server: str, group: str, sizes: Sizes) -> Iterator[tuple[Session, Probe]]:
    """A cluster whose first node shares its core with the probe only."""
    with ExitStack() as stack:
        client: type[HTTPClient | RESPClient]
        if server == "kvd":
            memory = f"{sizes.cache}MiB" if group == "cache" else "4GiB"
            cluster = stack.enter_context(clusters.kvd_nodes(memory=memory, options=("--discovery", "off")))
            client, put, get, end = HTTPClient, request("PUT", "/probe?w=all", VALUE), request("GET", "/probe"), VALUE
        else:
            cluster = stack.enter_context(clusters.valkey_with_replicas())
            client, put, get, end = RESPClient, command("SET", "probe", VALUE), command("GET", "probe"), f"{VALUE}\r\n"
        for member in cluster.members:
            # A graceful stop would hand over all data.
            stack.callback(member.process.kill)
        probe = stack.enter_context(closing(Probe(cluster.pid, cluster.port, get, end.encode())))
        cores = os.sched_getaffinity(0)
        stack.callback(os.sched_setaffinity, 0, cores)
        for thread in [0, *(int(name) for pid in cluster.pids[1:] for name in os.listdir(f"/proc/{pid}/task"))]:
            os.sched_setaffinity(thread, cores - {int(machine.SERVER_CORE)})
        session = Session(cluster, stack.enter_context(closing(client(cluster.port))), sizes)
        if server == "kvd":
            warm_up(session)
        session.client.call(put)
        yield session, probe


def p99(values: list[float]) -> float:
    return sorted(values)[len(values) * 99 // 100]


def measure(workload: Workload, session: Session, probe: Probe, count: int) -> Figures:
    with closing(workload(session)) as source:
        rounds = [probe.during(work) for work in itertools.islice(source, count)]
    wall, cpu = [value for each in rounds for value in each.wall], [value for each in rounds for value in each.cpu]
    stall = statistics.median(max(each.cpu) for each in rounds)
    return Figures(len(wall), p99(wall), max(wall), p99(cpu), stall, max(cpu), probe.has_priority)


def measure_all(server: str, sizes: Sizes, rounds: int, failures: list[str]) -> dict[str, Figures]:
    """Adds a neighbour that fails to `failures`, and continues on a new cluster."""
    figures = {}
    for group, neighbours in selection().items():
        with ExitStack() as stack:
            started = None
            for neighbour in neighbours:
                if not (workload := neighbour.kvd if server == "kvd" else neighbour.valkey):
                    continue
                began = time.monotonic()
                started = started or stack.enter_context(running(server, group, sizes))
                try:
                    session, probe = started
                    before = owners(session) if server == "kvd" else None
                    figures[neighbour.name] = measure(workload, session, probe, rounds)
                    if before and owners(session) != before:
                        raise RuntimeError("partitions failed over")
                except (LoadFailed, RuntimeError, OSError) as error:
                    failures.append(f"{neighbour.name}, {server}: {error}")
                    stack.close()
                    started = None
                print(f"{neighbour.name}, {server}: {time.monotonic() - began:.1f} s", file=sys.stderr, flush=True)
    return figures


def judge(result: Result, neighbours: list[Neighbour], figures: dict[str, Figures]) -> None:
    def allowed(neighbour: Neighbour) -> float:
        return STALL_BUDGET + (figures[neighbour.single].cpu_stall if neighbour.single in figures else 0)

    slow = [each.name for each in neighbours if figures[each.name].p99 >= P99_GOAL]
    stalled = [each.name for each in neighbours if figures[each.name].cpu_stall > allowed(each)]
    is_exact = all(each.is_exact for each in figures.values())
    for text, missed in ((f"a p99 of {P99_GOAL} ms or more", slow),
                         (f"a CPU stall above {STALL_BUDGET} ms plus one edit", stalled)):
        reached = f"{len(missed)} of {len(neighbours)}"
        result.bars.append(Bar(f"neighbours with {text}", "0", reached, not missed if is_exact else None))
        if missed:
            result.notes.append(f"Neighbours with {text}: {', '.join(missed)}.")
    if not is_exact:
        result.notes.append("Real-time priority is not permitted, so the times include the probe's wait for its core.")


class Neighbours:
    name = "neighbours"
    title = "GETs beside a heavy neighbour, in milliseconds"

    def run(self, options: Any) -> Result:
        sizes = options.pick(FULL, QUICK, SMOKE)
        _, descriptors = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
        servers = ["kvd", "Valkey"] if options.has("Valkey") and os.environ.get("NEIGHBOURS_VALKEY") != "0" else ["kvd"]
        failures: list[str] = []
        figures = {server: measure_all(server, sizes, options.rounds, failures) for server in servers}
        neighbours = [each for each in itertools.chain(*GROUPS.values()) if each.name in figures["kvd"]]
        result = Result(self.title, [
            "neighbour", "load", "server", "GETs", "p99", "longest", "CPU p99", "CPU stall", "CPU longest"])
        for each, server in itertools.product(neighbours, servers):
            if each.name in figures[server]:
                labels = [each.name, each.description.format(**asdict(sizes))] if server == "kvd" else ["", ""]
                result.rows.append([*labels, server, *figures[server][each.name].cells])
        judge(result, neighbours, figures["kvd"])
        if failures:
            raise RuntimeError("\n".join([*failures, "", render(result)]))
        return result


CASES = [Neighbours()]
