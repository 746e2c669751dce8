"""The journal of `--data-dir`, beside Valkey's append-only file and etcd on the same disk."""

import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

from harness import clusters, machine, servers
from harness.load import Load, fill, measure
from harness.results import Result, Samples, at_least, at_most, format_microseconds, format_number

from cases.restart import BOTH_CORES, KEYS, TIMEOUT, Restart, valkey_command, wait_until

NO_SNAPSHOTS = ["--snapshot-every", "off"]
PLAIN = "kvd without --data-dir"


def start_kvd(folder: Path, **options: Any) -> servers.Server:
    return servers.kvd(options=["--data-dir", folder / "kvd", *NO_SNAPSHOTS], seconds=TIMEOUT, **options)


def start_valkey(folder: Path, **options: Any) -> servers.Server:
    return servers.valkey(options=["--dir", folder, "--appendonly", "yes", "--appendfsync", "everysec"], **options)


def is_checkpointing(server: servers.Server) -> bool:
    if server.metric("kvd_journal_failed"):
        raise RuntimeError("kvd cannot write its journal")
    return bool(server.metric("kvd_journal_checkpointing"))


def is_rewriting(server: servers.Server) -> bool:
    if server.name == "Valkey":
        return b"aof_rewrite_in_progress:1" in valkey_command(server, "INFO persistence")
    return is_checkpointing(server)


def wait_for_checkpoints(running: list[servers.Server]) -> None:
    # Frequent requests would keep kvd at the pace of a busy node.
    wait_until(lambda: not any(map(is_rewriting, running)), "the end of a checkpoint", every=0.25)


def journal_bytes(folder: Path) -> int:
    total = 0
    for path in [*folder.glob("journal*"), *folder.glob("journal*/*")]:
        # A checkpoint deletes files.
        with suppress(FileNotFoundError):
            total += path.stat().st_size
    return total


@contextmanager
def sampled_sizes(folder: Path) -> Iterator[list[int]]:
    """The sizes of a journal during a `with` block."""
    def sample() -> None:
        while not done.wait(0.05):
            sizes.append(journal_bytes(folder))

    sizes, done = [journal_bytes(folder)], threading.Event()
    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield sizes
    finally:
        done.set()
        thread.join()


def add_rows(result: Result, figure: str, samples: dict[str, Samples]) -> None:
    result.rows += [[figure, name, format_number(each.median), each.spread] for name, each in samples.items()]


class Journal:
    name = "journal"
    title = "Journal: writes, synced writes, disk space and checkpoints"

    def run(self, options: Any) -> Result:
        load = Load(workload="put", keys=options.pick(KEYS, KEYS // 10, 10_000), pipeline=16)
        result = Result(self.title, ["figure", "server", "median", "range"])
        machine.WORK.mkdir(parents=True, exist_ok=True)
        # Not in /tmp, which may be in memory.
        with tempfile.TemporaryDirectory(prefix="journal-", dir=machine.WORK) as folder:
            for step in (self.puts, self.checkpoints):
                step(Path(folder), load, options, result)
        self.synced_puts(load, options, result)
        result.notes += [
            f"{load.keys:,} keys, without snapshots. A round of PUTs, 16 pipelined, has as many writes as there are "
            "keys, so it includes checkpoints; one without pipelining has a 100th of that. The CPU time of Valkey's "
            "rewriting process is not counted.",
            "Each p99 is that of 200 ms at 5,000 requests a second, of which a tenth are writes, within a second of a "
            "burst of writes.",
            "The nodes of a cluster share one core and one disk. Synced writes go to kvd's owners and to etcd's "
            "leader; etcd holds only 10,000 keys."]
        return result

    @staticmethod
    def puts(folder: Path, load: Load, options: Any, result: Result) -> None:
        def settle() -> None:
            wait_for_checkpoints(running)

        with ExitStack() as stack:
            running = [stack.enter_context(servers.kvd(PLAIN)), stack.enter_context(start_kvd(folder))]
            if options.has("valkey"):
                running.append(stack.enter_context(start_valkey(folder)))
            for server in running:
                fill(server, load)
            settle()
            # The machine's speed drifts within seconds, so small differences need many short rounds.
            for figure, count, depth, rounds in (("PUTs", load.keys // 100, 1, 5 * options.rounds),
                                                 ("pipelined PUTs", load.keys, load.pipeline, options.rounds)):
                rates = {server.name: Samples() for server in running}
                for _ in range(rounds):
                    for server in running:
                        before = machine.cpu_seconds(server.pid)
                        measure(server, load.but(records=count, pipeline=depth), options.seconds)
                        settle()
                        rates[server.name].values.append(count / max(machine.cpu_seconds(server.pid) - before, 0.005))
                add_rows(result, f"{figure} per CPU-second", rates)
                result.bars += [
                    at_least(f"{figure} per CPU-second with a journal, to {name}", rates["kvd"].over(rates[name]), bar)
                    for name, bar in ((PLAIN, 0.85), ("Valkey", 1.3)) if name in rates]

    @staticmethod
    def checkpoints(folder: Path, load: Load, options: Any, result: Result) -> None:
        """Each round provokes two checkpoints: one under full load for the size, and one for the latency."""
        def sample() -> None:
            """A burst of writes leaves work behind, so both kinds of samples follow one."""
            for _ in range(options.pick(5, 5, 1)):
                state = is_checkpointing(server)
                p99 = float(measure(server, paced, 0.2)["latency"]["p99"])
                if is_checkpointing(server) == state:
                    (during if state else resting).values.append(p99)

        def overwrite_until(state: bool, samples: bool) -> None:
            for seed in range(options.pick(200, 200, 2)):
                measure(server, load.but(records=load.keys // 40, seed=seed), options.seconds)
                if samples and seed % 3 == 0:
                    sample()
                if is_checkpointing(server) == state:
                    return

        paced = load.but(workload="mixed", pipeline=1, connections=16, rate=5_000, urgent=True)
        resting, during = Samples(), Samples()
        with start_kvd(folder) as server, sampled_sizes(folder / "kvd") as sizes:
            for samples in (False, True) * options.rounds:
                overwrite_until(True, samples)
                overwrite_until(False, samples)
            live = server.metric("kvd_log_live_bytes")
        if not any(sizes):
            raise RuntimeError("the data directory has no journal")
        result.rows += [[figure, "kvd", format_number(size / 2**20), ""]
                        for figure, size in (("live data, MiB", live), ("largest journal, MiB", max(sizes)))]
        result.bars.append(at_most("journal and checkpoints, to the live data", Samples([max(sizes) / live]), 2.5))
        if not (during.values and resting.values):
            if options.size != "smoke":
                raise RuntimeError("no checkpoint was observed")
            return
        for figure, each in (("p99 us without a checkpoint", resting), ("p99 us during a checkpoint", during)):
            bounds = "–".join(map(format_microseconds, (min(each.values), max(each.values))))
            result.rows.append([figure, "kvd", format_microseconds(each.median), bounds])
        result.bars.append(at_most("p99 during a checkpoint, to without", Samples([during.median / resting.median]), 2))

    @staticmethod
    def synced_puts(load: Load, options: Any, result: Result) -> None:
        synced = load.but(connections=256, pipeline=1, to_owners=True, sync=True)
        with ExitStack() as stack:
            running = {"kvd": stack.enter_context(clusters.kvd_nodes(options=NO_SNAPSHOTS, disk=machine.WORK))}
            fill(running["kvd"], load)
            wait_for_checkpoints(running["kvd"].members)
            if options.has("etcd"):
                running["etcd"] = stack.enter_context(clusters.etcd_nodes(disk=machine.WORK))
            rates = {name: Samples() for name in running}
            for _ in range(options.rounds):
                for name, cluster in running.items():
                    rates[name].values.append(measure(cluster, synced, options.seconds)["requestsPerSecond"])
        add_rows(result, "synced writes per second, 3 nodes", rates)
        if "etcd" in rates:
            result.bars.append(at_least("synced writes on 3 nodes, to etcd", rates["kvd"].over(rates["etcd"]), 3))


class Start:
    name = "start"
    title = "Start from a journal, until ready"

    def run(self, options: Any) -> Result:
        result = Result(self.title, ["figure", "server", "median", "range"])
        machine.WORK.mkdir(parents=True, exist_ok=True)
        for keys in options.pick((KEYS // 10, KEYS), (KEYS // 10,), (10_000,)):
            with tempfile.TemporaryDirectory(prefix="start-", dir=machine.WORK) as folder:
                seconds = self.measure(Path(folder), keys, options)
            add_rows(result, f"seconds until ready with {keys:,} keys", seconds)
            if "Valkey" in seconds:
                ratio = seconds["kvd"].over(seconds["Valkey"])
                result.bars.append(at_most(f"time until ready with {keys:,} keys, to Valkey", ratio, 1))
        result.notes.append("One node on both cores, beside Valkey with a freshly rewritten append-only file. "
                            "All starts but the first read from the page cache.")
        return result

    @staticmethod
    def measure(folder: Path, keys: int, options: Any) -> dict[str, Samples]:
        starters = {"kvd": partial(start_kvd, cores="2"), "Valkey": partial(start_valkey)}
        seconds = {name: Samples() for name in starters if options.has(name)}
        for name in seconds:
            with starters[name](folder, on=BOTH_CORES) as server:
                fill(server, Load(keys=keys))
                wait_for_checkpoints([server])
                if name == "Valkey":
                    valkey_command(server, "BGREWRITEAOF")
                    wait_for_checkpoints([server])
                Restart.stop(server)
        for _ in range(options.rounds):
            for name, samples in seconds.items():
                began = time.monotonic()
                with starters[name](folder, on=BOTH_CORES) as server:
                    if name == "Valkey":
                        wait_until(lambda: valkey_command(server, "DBSIZE") == b":%d" % keys, "Valkey's keys")
                    samples.values.append(time.monotonic() - began)
                    if name == "kvd" and server.metric("kvd_keys") != keys:
                        raise RuntimeError("kvd is ready without its keys")
                    Restart.stop(server)
        return seconds


CASES = [Journal(), Start()]
