"""`--data-dir` beside Valkey's RDB file: stopping, starting, and what clients notice in between."""

import socket
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from harness import machine, servers
from harness.load import Load, fill, measure
from harness.results import Result, Samples, at_least, at_most, format_microseconds, format_number

KEYS = 10_000_000
BOTH_CORES = f"{machine.SERVER_CORE},{machine.LOAD_CORE}"
# Seconds that a start or a stop may take.
TIMEOUT = 300


def wait_until(condition: Callable[[], bool], what: str, every: float = 0.01) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise RuntimeError(f"timed out waiting for {what}")
        time.sleep(every)


def valkey_command(server: servers.Server, command: str) -> bytes:
    with socket.create_connection(("127.0.0.1", server.port), timeout=TIMEOUT) as connection:
        connection.sendall(command.encode() + b"\r\n")
        return connection.recv(1024).strip()


class Restart:
    name = "restart"
    title = "Restart: the final snapshot, and the start until ready"

    def run(self, options: Any) -> Result:
        keys = options.pick(KEYS, KEYS // 10, 10_000)
        starters = {"kvd": self.start_kvd} | ({"Valkey": self.start_valkey} if options.has("valkey") else {})
        stops = {name: Samples() for name in starters}
        starts = {name: Samples() for name in starters}
        sizes = {}
        with tempfile.TemporaryDirectory(prefix="kvd-bench-") as parent:
            for name, start in starters.items():
                Path(parent, name).mkdir()
                with start(Path(parent, name), 0) as server:
                    fill(server, Load(keys=keys))
                    self.stop(server)
                sizes[name] = max(file.stat().st_size for file in Path(parent, name).iterdir())
            for _ in range(options.rounds):
                for name, start in starters.items():
                    began = time.monotonic()
                    with start(Path(parent, name), keys) as server:
                        starts[name].values.append(time.monotonic() - began)
                        # Neither may take its file for up to date.
                        fill(server, Load(keys=1))
                        stops[name].values.append(self.stop(server))
        result = Result(self.title, ["server", "stop s", "start s", "file MiB"])
        result.rows = [[name, *map(format_number, (stops[name].median, starts[name].median, sizes[name] / 2**20))]
                       for name in starters]
        if "Valkey" in starters:
            result.bars = [at_most("time of the final snapshot, to Valkey's", stops["kvd"].over(stops["Valkey"]), 1.5),
                           at_most("time until ready, to Valkey's", starts["kvd"].over(starts["Valkey"]), 1.5)]
        result.notes.append(f"{keys:,} keys. Each server may use both cores. Both files are synced when they are "
                            "written, and are read from the page cache. Valkey compresses its file.")
        return result

    @staticmethod
    def start_kvd(folder: Path, keys: int) -> servers.Server:
        server = servers.kvd(cores="2", on=BOTH_CORES, options=["--data-dir", folder], seconds=TIMEOUT)
        if server.metric("kvd_keys") != keys:
            server.stop()
            raise RuntimeError("kvd is ready without its keys")
        return server

    @staticmethod
    def start_valkey(folder: Path, keys: int) -> servers.Server:
        server = servers.valkey(on=BOTH_CORES, options=["--dir", folder, "--save", "3600 1"])
        try:
            wait_until(lambda: valkey_command(server, "DBSIZE") == b":%d" % keys, "Valkey's keys")
        except BaseException:
            server.stop()
            raise
        return server

    @staticmethod
    def stop(server: servers.Server) -> float:
        """The seconds from SIGTERM until the process has ended."""
        began = time.monotonic()
        server.process.terminate()
        wait_until(lambda: server.process.poll() is not None, f"the end of {server.name}")
        if server.process.returncode != 0:
            raise RuntimeError(f"{server.name} exited with code {server.process.returncode}")
        return time.monotonic() - began


class DataDirectory:
    name = "data-dir"
    title = "Data directory: requests with it and without, and during a periodic snapshot"

    def run(self, options: Any) -> Result:
        load = Load(keys=options.pick(KEYS, KEYS // 10, 10_000), pipeline=16)
        result = Result(self.title, ["figure", "without", "with"])
        with tempfile.TemporaryDirectory(prefix="kvd-bench-") as folder:
            with (servers.kvd("kvd plain") as plain,
                  servers.kvd(options=["--data-dir", folder], seconds=TIMEOUT) as saving):
                self.compare_requests(plain, saving, load, options, result)
            every = f"{options.pick(45, 8, 1)}s"
            with servers.kvd(options=["--data-dir", folder, "--snapshot-every", every], seconds=TIMEOUT) as server:
                self.watch_snapshots(server, Path(folder), load, options, result)
        result.notes.append(f"{load.keys:,} keys. Snapshots share the server's core. Each p99 is the median of those "
                            "of single seconds, at 2,000 requests a second, of which a tenth are writes.")
        return result

    @staticmethod
    def compare_requests(
        plain: servers.Server, saving: servers.Server, load: Load, options: Any, result: Result
    ) -> None:
        for server in (plain, saving):
            fill(server, load)
        for workload in ("get", "put"):
            rates = {plain: Samples(), saving: Samples()}
            for _ in range(options.rounds):
                for server, samples in rates.items():
                    report = measure(server, load.but(workload=workload), options.seconds)
                    samples.values.append(report["requestsPerServerSecond"])
            name = workload.upper()
            result.rows.append([f"{name}, CPU us", *(format_number(1e6 / each.median) for each in rates.values())])
            result.bars.append(at_least(f"{name} with --data-dir, to without", rates[saving].over(rates[plain]), 0.95))

    @staticmethod
    def watch_snapshots(server: servers.Server, folder: Path, load: Load, options: Any, result: Result) -> None:
        """Measures slice by slice until there were as many snapshots as rounds."""
        def state() -> tuple[float, bool]:
            return server.metric("kvd_snapshot_timestamp_seconds"), (folder / "snapshot.incomplete").exists()

        paced = load.but(workload="mixed", pipeline=1, connections=16, rate=2_000, urgent=True)
        latencies = {False: Samples(), True: Samples()}
        memory, growth, snapshots = machine.resident_bytes(server.pid), 0, 0
        after = state()
        while snapshots < options.rounds or not latencies[False].values:
            before = after
            p99 = measure(server, paced, options.pick(1, 1, 0.05))["latency"]["p99"]
            after = state()
            is_saving = before[1] or after[1] or before[0] != after[0]
            latencies[is_saving].values.append(p99)
            snapshots += before[0] != after[0]
            if is_saving:
                growth = max(growth, machine.resident_bytes(server.pid) - memory)
            else:
                memory = machine.resident_bytes(server.pid)
        resting, during = latencies[False], latencies[True]
        result.rows += [
            ["p99 us, without and with a snapshot", *map(format_microseconds, (resting.median, during.median))],
            ["the same in the worst second", *map(format_microseconds, (max(resting.values), max(during.values)))]]
        result.bars += [
            at_most("p99 during a periodic snapshot, to that at rest", Samples([during.median / resting.median]), 2),
            at_most("more memory during a periodic snapshot", Samples([growth / 2**20]), 64, unit=" MiB")]


CASES = [Restart(), DataDirectory()]
