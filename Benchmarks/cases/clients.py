"""Operations per CPU-second of the Python and Node.js libraries, against the Redis client of each language."""

import contextlib
import json
import os
import subprocess
from dataclasses import dataclass
from typing import Any

from harness import machine, servers
from harness.results import Result, Samples, at_least, format_number

WORKLOADS = {
    "get": "GET, one at a time", "set": "SET, one at a time", "get-100": "GET, 100 keys in a call",
    "set-100": "SET, 100 keys in a call", "get-50-concurrent": "GET, 50 concurrent calls",
    "set-50-concurrent": "SET, 50 concurrent calls",
}
PYTHON = [str(machine.ROOT / ".build/venv/bin/python"), str(machine.ROOT / "Clients/python/drivers/bench.py")]
NODE = ["node", str(machine.ROOT / "Clients/node/drivers/bench.js")]
ENVIRONMENT = {"PYTHONPATH": str(machine.ROOT / "Clients/python/src"), "NODE_PATH": "/usr/share/nodejs"}


@dataclass(frozen=True)
class Library:
    """A benchmark driver (see Clients/README.md). `concurrent_target` is None if it has no concurrent workloads."""

    name: str
    peer: str
    command: list[str]
    last_arguments: list[str]
    concurrent_target: float | None

    def cost(self, addresses: dict[str, Any], library: str, workload: str, seconds: float) -> float:
        """Microseconds of the client's CPU time per key."""
        command = [*self.command, json.dumps(addresses), library, workload, str(seconds), *self.last_arguments]
        done = subprocess.run(machine.pinned(machine.LOAD_CORE, command), env={**os.environ, **ENVIRONMENT},
                              capture_output=True, text=True)
        if done.returncode != 0:
            raise RuntimeError(f"the driver of {self.name} failed: {done.stderr[-1000:]}")
        figures = json.loads(done.stdout)
        return 1e6 * float(figures["cpu_seconds"]) / max(1, int(figures["operations"]))


@dataclass(frozen=True)
class Clients:
    name: str
    title: str
    libraries: tuple[Library, ...]

    def run(self, options: Any) -> Result:
        subprocess.run([machine.ROOT / ".ci/node", "build"], check=True)
        result = Result(self.title, ["client CPU per key", "kvd, µs", "Redis client, µs", "ratio"])
        has_peer = options.has("Valkey")
        with servers.kvd() as kvd, servers.valkey() if has_peer else contextlib.nullcontext() as valkey:
            addresses = {"http": [f"127.0.0.1:{kvd.port}"], "peer": [f"127.0.0.1:{kvd.peer_port}"],
                         "redis": valkey and f"127.0.0.1:{valkey.port}"}
            for library in self.libraries:
                for workload, text in WORKLOADS.items():
                    target = library.concurrent_target if workload.endswith("concurrent") else 1.0
                    if target is None:
                        continue
                    ours, theirs = Samples(), Samples()
                    for _ in range(options.rounds):
                        ours.values.append(library.cost(addresses, "kvd", workload, options.seconds))
                        theirs.values.append(
                            library.cost(addresses, "redis", workload, options.seconds) if has_peer else 0)
                    ratio, label = theirs.over(ours), f"{library.name}: {text}"
                    result.rows.append([label, *(format_number(each.median) for each in (ours, theirs, ratio))])
                    if has_peer:
                        result.bars.append(at_least(f"{label}, to {library.peer}", ratio, target))
        return result


CASES = [
    Clients("python-client", "Python library", (
        Library("blocking", "redis-py", PYTHON, ["blocking"], None),
        Library("asyncio", "redis-py", PYTHON, ["asyncio"], 3.0))),
    Clients("node-client", "Node.js library", (Library("Node.js", "node-redis", NODE, [], 1.0),)),
]
