"""Load from `kvd bench` on the load's core."""

import json
import subprocess
from dataclasses import dataclass, replace
from typing import Any

from . import machine

MILLION = 1_000_000


@dataclass(frozen=True)
class Load:
    """The options of `kvd bench`, by its names."""

    workload: str = "get"
    keys: int = MILLION
    value: int = 100
    largest_value: int | None = None
    connections: int = 50
    pipeline: int = 1
    protocol: str | None = None
    distribution: str = "uniform"
    reads: int | None = None
    rate: int | None = None
    records: int | None = None
    answer: str | None = None
    wait: int | None = None
    batch: int | None = None
    seed: int | None = None
    prefix: str = "key-"
    sliding: bool = False
    to_owners: bool = False
    client: str | None = None
    # Whether each write has an idempotency key, as those of the client library.
    idempotent: bool = False
    sync: bool = False
    warmup: str = "200ms"
    # Before everyone else on its core, as on a machine of its own: for a rate that leaves the others time.
    urgent: bool = False

    def but(self, **changes):
        return replace(self, **changes)

    def arguments(self, server):
        url = server.url
        if self.protocol == "binary":
            url = f"kvd://127.0.0.1:{server.peer_port}"
        options = {
            "url": url, "workload": self.workload, "keys": self.keys, "value-size": self.value,
            "connections": self.connections, "pipeline": self.pipeline, "distribution": self.distribution,
            "key-prefix": self.prefix, "rate": self.rate, "records": self.records, "answer": self.answer,
            "batch": self.batch, "wait": self.wait, "client": self.client, "seed": self.seed,
            "largest-value": self.largest_value, "reads": self.reads,
        }
        texts = [text for name, value in options.items() if value is not None for text in (f"--{name}", str(value))]
        flags = {"sliding": self.sliding, "to-owners": self.to_owners, "idempotent": self.idempotent, "sync": self.sync}
        return texts + [f"--{name}" for name, is_set in flags.items() if is_set]


# The share of time that a server waited for its core, in each run so far: what else ran there disturbed it.
waits = []


class LoadFailed(Exception):
    """kvd bench says why."""


def bench(arguments, on=machine.LOAD_CORE, timeout=600, urgent=False):
    """Runs `kvd bench --json` to its end; one report for each run of it."""
    command = machine.pinned(on, [machine.BINARY, "bench", "--json", *arguments])
    run = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=timeout,
                         preexec_fn=machine.before_everyone if urgent else None)
    if run.returncode != 0:
        raise LoadFailed(f"{' '.join(command)}\n{run.stderr}")
    reports = [json.loads(line) for line in run.stdout.splitlines()]
    for report in reports:
        # The kernel counts in ticks of 10 ms: less than half of one can't be told from nothing.
        if "serverSeconds" in report:
            report["serverSeconds"] = max(report["serverSeconds"], 0.005)
            report.setdefault("requestsPerServerSecond", report["requests"] / report["serverSeconds"])
    return reports


def fill(server, load, on=machine.LOAD_CORE):
    """Writes each key of the load once."""
    protocol = None if load.protocol == "binary" else load.protocol
    plain = load.but(protocol=protocol, workload="put", pipeline=1, rate=None, records=None, answer=None, batch=None,
                     sliding=False, distribution="uniform", reads=None, to_owners=False, idempotent=False,
                     sync=False)
    arguments = plain.arguments(server)
    bench([*arguments, "--fill", "--duration", "0s"], on)


def measure(server, load, seconds, on=machine.LOAD_CORE):
    """One run; its report. Answers other than 2xx, or lost ones, make it worthless. A server that `kvd bench` can't
    speak to brings its own load."""
    if hasattr(server, "load"):
        return server.load(load, seconds, on)
    limits = [] if load.records else ["--duration", f"{int(seconds * 1000)}ms"]
    warmup = [] if load.records or load.rate else ["--warmup", load.warmup]
    arguments = [*load.arguments(server), *limits, *warmup, "--server-pid", ",".join(map(str, server.pids))]
    waited = sum(map(machine.waited_seconds, server.pids))
    report, = bench(arguments, on, urgent=load.urgent)
    # Several on one core wait for each other; that says nothing of others.
    if len(server.pids) == 1:
        waits.append((machine.waited_seconds(server.pid) - waited) / report["seconds"])
    for wrong in ("refused", "unanswered", "brokenConnections"):
        if report[wrong]:
            raise LoadFailed(f"{server.name}: {report[wrong]} {wrong} ({report['statuses']})")
    return report


def overwrite(cluster: Any, load: Load) -> None:
    """Writes the load's keys until kvd's logs stop growing. Until then, writes pay for page faults, not compaction."""
    def log_bytes() -> float:
        return float(sum(cluster.members[0].metric(f"kvd_log_{kind}_bytes") for kind in ("live", "dead")))

    fill(cluster, load)
    records = max(load.keys // 2, 2 * MILLION // (load.value + 50))
    writes = Load("put", load.keys, load.value, connections=4, pipeline=max(1, 25_000 // load.value), records=records)
    for seed in range(100, 200):
        before = log_bytes()
        measure(cluster, writes.but(seed=seed), None)
        if log_bytes() - before < records * load.value / 10:
            return
    raise LoadFailed(f"the logs of {cluster.name} keep growing")
