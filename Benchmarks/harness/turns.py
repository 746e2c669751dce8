"""Compares the CPU time of clusters under loads that this process generates."""

import os
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from . import machine
from .clusters import Cluster
from .profile import profile_while
from .results import Bar, Result, Samples, format_number


@dataclass(frozen=True)
class Contender:
    """`run` generates load for so many seconds, and returns the number of operations."""

    cluster: Cluster
    run: Callable[[float], int]

    def rate(self, seconds: float) -> float:
        """Operations per CPU-second of all nodes."""
        cores = os.sched_getaffinity(0)
        os.sched_setaffinity(0, {int(machine.LOAD_CORE)})
        try:
            before = sum(map(machine.run_seconds, self.cluster.pids))
            count = self.run(seconds)
            return count / (sum(map(machine.run_seconds, self.cluster.pids)) - before)
        finally:
            os.sched_setaffinity(0, cores)

    def judge(self, result: Result, options: Any, bar: Bar) -> None:
        """Adds a bar, with a profile if it is missed."""
        result.bars.append(bar)
        if not bar.met and options.profiles:
            result.explain(profile_while(self.cluster, lambda: self.rate(options.seconds)), bar.text, [bar])


def compare(result: Result, options: Any, label: str, contenders: dict[str, Contender]) -> dict[str, Samples]:
    """Measures the contenders in turns after a warm-up, and adds their rows."""
    for contender in contenders.values():
        contender.rate(options.seconds / 10)
    rates = {name: Samples() for name in contenders}
    for _ in range(options.rounds):
        for name, contender in contenders.items():
            rates[name].values.append(contender.rate(options.seconds / 2))
    result.rows += [[f"{label}, {name}", format_number(rate.median), rate.spread] for name, rate in rates.items()]
    return rates
