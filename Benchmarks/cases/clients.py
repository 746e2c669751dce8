"""Operations per CPU-second of the Python and Node.js libraries, against the Redis client of each language."""

import contextlib
import itertools
import json
import math
import os
import subprocess
from dataclasses import dataclass
from typing import Any

from harness import clusters, machine, servers
from harness.results import Result, Samples, at_least, format_number

WORKLOADS = {
    "get": "GET, one at a time", "set": "SET, one at a time", "get-100": "GET, 100 keys in a call",
    "set-100": "SET, 100 keys in a call", "get-50-concurrent": "GET, 50 concurrent calls",
    "set-50-concurrent": "SET, 50 concurrent calls",
}
VALUES = {"json": "JSON", "binary": "1 kB binary"}
# The required rate, relative to the Redis client's, with one call at a time.
SEQUENTIAL = dict.fromkeys(("get", "set", "get-100", "set-100"), 0.8)
CONCURRENT = ("get-50-concurrent", "set-50-concurrent")
PYTHON = [str(machine.ROOT / ".build/venv/bin/python"), str(machine.ROOT / "Clients/python/drivers/bench.py")]
NODE = ["node", str(machine.ROOT / "Clients/node/drivers/bench.js")]
ENVIRONMENT = {"PYTHONPATH": str(machine.ROOT / "Clients/python/src"), "NODE_PATH": "/usr/share/nodejs"}
# Seconds for which one library runs before the other.
TURN = 0.1


class Driver(subprocess.Popen[str]):
    """A driver's process, which has warmed up."""

    def __init__(self, command: list[str]) -> None:
        super().__init__(machine.pinned(machine.LOAD_CORE, command), env={**os.environ, **ENVIRONMENT}, text=True,
                         stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self._read()

    def run(self, seconds: float) -> Any:
        print(seconds, file=self.stdin, flush=True)
        return self._read()

    def _read(self) -> Any:
        if not self.stdout or not (line := self.stdout.readline()):
            raise RuntimeError(f"the driver failed with status {self.wait()}: {self.args!r}")
        return json.loads(line)


@dataclass(frozen=True)
class Library:
    """A benchmark driver (see Clients/README.md). `targets` has its workloads, each with the required ratio."""

    name: str
    peer: str
    command: list[str]
    last_arguments: list[str]
    targets: dict[str, float]

    def costs(self, options: dict[str, Any], libraries: list[str], workload: str, seconds: float) -> list[float]:
        """Microseconds of CPU time per key for each library.

        They take short turns, because the speed of a virtual machine can halve from one second to the next.
        """
        with contextlib.ExitStack() as stack:
            drivers = [stack.enter_context(Driver(
                [*self.command, json.dumps(options), library, workload, str(seconds), *self.last_arguments]))
                for library in libraries]
            turns = math.ceil(seconds / TURN)
            runs = [[driver.run(seconds / turns) for driver in drivers] for _ in range(turns + turns // 2)]
        # V8 compiles again in the first turns, which end differently from the warm-up.
        return [1e6 * sum(run["cpu_seconds"] for run in own) / max(1, sum(run["operations"] for run in own))
                for own in zip(*runs[-turns:])]


@dataclass(frozen=True)
class Clients:
    name: str
    title: str
    libraries: tuple[Library, ...]

    def run(self, options: Any) -> Result:
        if any(library.command == NODE for library in self.libraries):
            subprocess.run([machine.ROOT / ".ci/node", "build"], check=True)
        result = Result(self.title, ["client CPU per key", "kvd, µs", "Redis client, µs", "ratio"])
        has_peer = options.has("Valkey")
        with clusters.kvd_nodes(memory="512MiB") as kvd, \
                servers.valkey() if has_peer else contextlib.nullcontext() as valkey:
            addresses = {"http": [f"127.0.0.1:{node.port}" for node in kvd.members],
                         "peer": [f"127.0.0.1:{node.peer_port}" for node in kvd.members],
                         "redis": valkey and f"127.0.0.1:{valkey.port}"}
            for library, values in itertools.product(self.libraries, VALUES):
                driver = {**addresses, "values": values}
                for workload, target in library.targets.items():
                    ours, theirs = Samples(), Samples()
                    for _ in range(options.rounds):
                        costs = library.costs(driver, ["kvd", "redis"] if has_peer else ["kvd"], workload,
                                              options.seconds)
                        ours.values.append(costs[0])
                        theirs.values.append(costs[1] if has_peer else 0)
                    ratio, label = theirs.over(ours), f"{library.name}, {VALUES[values]}: {WORKLOADS[workload]}"
                    result.rows.append([label, *(format_number(each.median) for each in (ours, theirs, ratio))])
                    if has_peer:
                        result.bars.append(at_least(f"{label}, to {library.peer}", ratio, target))
        return result


CASES = [
    Clients("python-client", "Python library, three nodes", (
        Library("blocking", "redis-py", PYTHON, ["blocking"], SEQUENTIAL),
        Library("asyncio", "redis-py", PYTHON, ["asyncio"], SEQUENTIAL | dict.fromkeys(CONCURRENT, 3.0)),
        Library("Django", "its Redis backend", PYTHON, ["django"], {"get-100": 0.8}))),
    Clients("node-client", "Node.js library, three nodes", (
        Library("Node.js", "node-redis", NODE, [], SEQUENTIAL | dict.fromkeys(CONCURRENT, 1.3)),)),
]
