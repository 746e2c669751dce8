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
    # The payload of these segments.
    bytes: float


# The headers of IPv4 and TCP, with the timestamp option.
HEADER_BYTES = 52


def _counter(file: str, group: str, name: str) -> int:
    lines = Path("/proc/net", file).read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith(f"{group}:"))
    return int(values[names.index(name)])


def cost(server: Any, run: Callable[[], int]) -> Cost:
    """`run` makes requests, and returns their number."""
    threads = [thread for pid in server.pids for thread in Path(f"/proc/{pid}/task").iterdir()]

    def counters() -> list[int]:
        status = "".join((thread / "status").read_text() for thread in threads)
        segments, octets = _counter("snmp", "Tcp", "OutSegs"), _counter("netstat", "IpExt", "OutOctets")
        switches = sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", status)))
        return [segments, octets - HEADER_BYTES * segments, switches,
                *(int((thread / "schedstat").read_text().split()[0]) for thread in threads)]

    before = counters()
    requests = run()
    segments, payload, switches, *times = (
        (late - early) / requests for early, late in zip(before, counters(), strict=True))
    return Cost(sum(times) / 1000, max(times) / 1000, switches, segments, payload)
