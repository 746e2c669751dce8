"""How the rate of one node grows with its threads. It needs two processors for each: one of them makes load."""

import os
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from harness import servers
from harness.load import Load, fill, measure
from harness.results import Result, Samples, at_least, format_rate

LOADS = {"GET, P=1": Load(), "GET, P=16": Load(pipeline=16), "PUT, P=16": Load(workload="put", pipeline=16)}


def total_rate(server: servers.Server, load: Load, processors: list[int], seconds: float) -> float:
    """Requests per second of as many load generators at once as there are processors."""
    def generate(number: int) -> float:
        report = measure(server, load.but(seed=number + 1), seconds, on=str(processors[number]))
        return float(report["requestsPerSecond"])

    with ThreadPoolExecutor(len(processors)) as pool:
        return sum(pool.map(generate, range(len(processors))))


class Scaling:
    name = "scaling"
    title = "Scaling: requests per second of one node, by its threads"

    def run(self, options: Any) -> Result:
        processors = sorted(os.sched_getaffinity(0))
        half = len(processors) // 2
        rates: dict[int, dict[str, Samples]] = {}
        for threads in (1 << power for power in range(max(2, half).bit_length())):
            own = ",".join(map(str, processors[:min(threads, half)]))
            others = [processors[half + number % half] for number in range(threads)]
            with servers.kvd(f"kvd {threads}", cores=threads, on=own) as server:
                loads = {name: load.but(keys=options.keys(load.keys)) for name, load in LOADS.items()}
                fill(server, loads["GET, P=1"], str(others[0]))
                rates[threads] = {
                    name: Samples([total_rate(server, load, others, options.seconds) for _ in range(options.rounds)])
                    for name, load in loads.items()}
        result = Result(self.title, ["threads", *LOADS])
        for threads, by_load in rates.items():
            result.rows.append([str(threads), *(
                f"{format_rate(rate.median)} ({rate.median / rates[1][name].median:.2f}x)"
                for name, rate in by_load.items())])
        if half < 2:
            result.notes.append("With fewer than four processors, two threads share one: no speed-up is possible.")
        else:
            result.bars = [at_least(f"{name}, requests/s of two threads to one", rates[2][name].over(rate), 1.7)
                           for name, rate in rates[1].items()]
        return result


CASES = [Scaling()]
