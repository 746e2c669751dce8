"""Every case, in the order in which they run. Each has a name, a title, and a `run` that returns a Result."""

from . import (
    check, cores, crowd, joining, large, latency, library, logs, memory, micro, records, replicated, restart,
    snapshot, threads, throughput, watching)

MODULES = (
    throughput, threads, replicated, large, latency, joining, snapshot, restart, memory, logs, watching, crowd, records,
    library, cores, micro, check)
CASES = [case for module in MODULES for case in module.CASES]
