"""Goodput of a cluster whose clients offer far more writes than it can take."""

from typing import Any

from harness import clusters
from harness.load import Load, bench, fill
from harness.results import Result, Samples, at_least, format_number

WRITES = Load(workload="put", keys=100_000, pipeline=64)


def goodput(cluster: Any, load: Load, seconds: float) -> tuple[float, float]:
    """Successful writes per second, and per second of the nodes' processor time."""
    report, = bench([*load.arguments(cluster), "--duration", f"{int(seconds * 1000)}ms",
                     "--server-pid", ",".join(map(str, cluster.pids))])
    successes = sum(count for status, count in report["statuses"].items() if status.startswith("2"))
    return successes / report["seconds"], successes / report["serverSeconds"]


class Overload:
    name = "overload"
    title = "Successful writes of three nodes, with 64 pipelined on each connection"

    def run(self, options: Any) -> Result:
        result = Result(self.title, ["--memory", "connections", "per second", "per processor second"])
        for memory in options.pick(["4GiB", "128MiB"], ["4GiB", "128MiB"], ["4GiB"]):
            self.measure(memory, options, result)
        return result

    def measure(self, memory: str, options: Any, result: Result) -> None:
        counts = options.pick([10, 30, 100, 1000], [10, 30, 100, 1000], [10, 100])
        with clusters.kvd_nodes(memory=memory) as cluster:
            fill(cluster, WRITES)
            rounds = [[goodput(cluster, WRITES.but(connections=count), options.seconds) for count in counts]
                      for _ in range(options.rounds)]
        rates, costs = ([Samples([run[kind] for run in runs]) for runs in zip(*rounds)] for kind in (0, 1))
        result.rows += [[memory, str(count), format_number(rate.median), format_number(cost.median)]
                        for count, rate, cost in zip(counts, rates, costs)]
        best = max(rates[:-1], key=lambda samples: samples.median)
        result.bars.append(at_least(f"goodput under overload with {memory}, to the best", rates[-1].over(best), 0.8))


CASES = [Overload()]
