"""The latency at half of the highest rate, beside null at the same rate.

Requests are due at fixed times, and their latency counts from then on, so there is no coordinated omission.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from harness import clusters, servers
from harness.load import Load, fill, measure
from harness.results import Result, Samples, at_most, format_microseconds, format_rate

from cases.threads import CORES

PUT = Load(workload="put")
# The load, and how kvd and null are started.
LAYOUTS: dict[str, tuple[Load, Callable[[], Any], Callable[[], Any]]] = {
    "GET, 2 threads": (
        Load(), partial(servers.kvd, cores=2, on=CORES[2]), partial(clusters.null_threads, 2, 100, CORES[2])),
    "PUT, 3 nodes": (PUT, clusters.kvd_nodes, partial(clusters.null_nodes, passes_on=True)),
    "PUT, 3 nodes with 8 cores": (
        PUT, partial(clusters.kvd_nodes, threads=8), partial(clusters.null_nodes, passes_on=True)),
}


class HalfLoad:
    name = "half-load"
    title = "Latency at half of the highest rate"

    def run(self, options: Any) -> Result:
        result = Result(self.title, ["load", "server", "requests/s", "p50 us", "p99 us", "range", "p99.9 us"])
        for name, (whole, start_kvd, start_null) in LAYOUTS.items():
            load = whole.but(keys=options.keys(whole.keys))
            with start_kvd() as kvd, start_null() as null:
                fill(kvd, load)
                highest = measure(kvd, load, options.seconds)["requestsPerSecond"]
                paced = load.but(rate=max(1, int(highest / 2)))
                reports: dict[str, list[dict[str, Any]]] = {"kvd": [], "null": []}
                for _ in range(options.rounds):
                    for server, running in (("kvd", kvd), ("null", null)):
                        reports[server].append(measure(running, paced, options.seconds))
            for server, rounds in reports.items():
                p50, p99, p999 = (
                    Samples([report["latency"][percentile] for report in rounds])
                    for percentile in ("p50", "p99", "p99.9"))
                result.rows.append([
                    name, server, format_rate(Samples([report["requestsPerSecond"] for report in rounds]).median),
                    format_microseconds(p50.median), format_microseconds(p99.median),
                    f"{format_microseconds(min(p99.values))}–{format_microseconds(max(p99.values))}",
                    format_microseconds(p999.median)])
                if server == "kvd":
                    milliseconds = Samples([value / 1e6 for value in p99.values])
                    result.bars.append(at_most(f"p99 at half load, {name}", milliseconds, 1, unit=" ms"))
        return result


CASES = [HalfLoad()]
