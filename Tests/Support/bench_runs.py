"""Runs of `kvd bench` that last one second each, so that the load continues when a node fails."""

import json
import subprocess
from dataclasses import dataclass

from namespaces import Host
from node import BINARY, Node
from writers import VALUE_BYTES

# Writes per second through each node.
RATE = 200


@dataclass
class Second:
    """One run of `kvd bench`, which lasts a second and then waits for its responses."""

    requests: int
    failed: int
    slowest: float

    @classmethod
    def of(cls, process: subprocess.Popen[str]) -> "Second":
        output, _ = process.communicate(timeout=60)
        if not output:
            # It could not connect.
            return cls(RATE, RATE, 0)
        report = json.loads(output)
        return cls(report["requests"] + report["unanswered"], report["refused"] + report["unanswered"],
                   (report["latency"] or {"max": 0})["max"] / 1e9)


def start_bench(client: Host, node: Node, seed: int) -> subprocess.Popen[str]:
    return client.popen([BINARY, "bench", "--url", node.url, "--workload", "put", "--value-size", VALUE_BYTES,
                         "--rate", RATE, "--connections", 32, "--duration", "1s", "--seed", seed, "--json"],
                        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)
