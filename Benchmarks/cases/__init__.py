"""Every case, in the order in which they run. Each has a name, a title, and a `run` that returns a Result."""

from . import (
    check, clients, crowd, defaults, eviction, joining, journal, large, latency, library, locks, logs, memory, micro,
    neighbours, overload, queues, ranges, records, replicated, restart, scaling, snapshot, tail, threads, throughput,
    tls, transfer, watching, workloads)

MODULES = (
    defaults, workloads, threads, tail, throughput, tls, replicated, large, latency, joining, snapshot, transfer,
    restart, journal, memory, eviction, overload, neighbours, ranges, logs, queues, locks, watching, crowd, records,
    library, clients, scaling, micro, check)
CASES = [case for module in MODULES for case in module.CASES]
# What `make bench QUICK=1` runs.
HEADLINE = [case.name for case in defaults.HEADLINE] + ["half-load", "memory-at-rest"]
