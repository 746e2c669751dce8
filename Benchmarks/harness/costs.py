"""What a request costs a server, from the kernel's counters."""

import re
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any


@dataclass(frozen=True)
class Cost:
    """Per request. Times are microseconds of CPU time."""

    cpu: float
    busiest_thread: float
    switches: float
    # Of the whole machine, so the load's are included.
    segments: float


def _segments() -> int:
    names, values = (line.split() for line in Path("/proc/net/snmp").read_text().splitlines() if line[:4] == "Tcp:")
    return int(values[names.index("OutSegs")])


def cost(server: Any, run: Callable[[], int]) -> Cost:
    """`run` makes requests, and returns their number."""
    threads = [thread for pid in server.pids for thread in Path(f"/proc/{pid}/task").iterdir()]

    def counters() -> list[int]:
        status = "".join((thread / "status").read_text() for thread in threads)
        return [_segments(), sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", status))),
                *(int((thread / "schedstat").read_text().split()[0]) for thread in threads)]

    before = counters()
    requests = run()
    segments, switches, *times = ((late - early) / requests for early, late in zip(before, counters(), strict=True))
    return Cost(sum(times) / 1000, max(times) / 1000, switches, segments)
