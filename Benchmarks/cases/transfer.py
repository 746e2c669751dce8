"""Keys per second of `kvd export` and `kvd import`, with one node and with three."""

import os
import subprocess
import tempfile
import time
from collections import defaultdict
from pathlib import Path
from typing import Any

from harness import clusters, machine, servers
from harness.load import Load, fill
from harness.results import Result, Samples, at_least, format_number

FORMATS = ("jsonl", "csv")
TARGET = 200_000


def rate(command: str, file: Path, url: str, keys: int) -> float:
    began = time.monotonic()
    output = subprocess.run(
        [machine.BINARY, command, file, "--node", url, "--map", "load"], check=True, capture_output=True, text=True)
    seconds = time.monotonic() - began
    if not output.stdout.startswith(f"{keys} keys"):
        raise RuntimeError(f"kvd {command} did not transfer {keys} keys: {output.stdout}")
    return keys / seconds


def unpin(cluster: clusters.Cluster) -> None:
    for pid in cluster.pids:
        for thread in os.listdir(f"/proc/{pid}/task"):
            os.sched_setaffinity(int(thread), os.sched_getaffinity(0))


class Transfer:
    name = "transfer"
    title = "Export and import"

    def run(self, options: Any) -> Result:
        keys = options.pick(1_000_000, 1_000_000, 2_000)
        rates: defaultdict[str, Samples] = defaultdict(Samples)
        with tempfile.TemporaryDirectory(prefix="kvd-bench-") as folder:
            files = [Path(folder, f"keys.{format}") for format in FORMATS]
            with servers.kvd() as source:
                fill(source, Load(keys=keys, prefix="v1/maps/load/key-"))
                for file in files:
                    rate("export", file, source.url, keys)
            for count, label in ((1, "one node"), (3, "three nodes")):
                for file in files * options.rounds:
                    with clusters.kvd_nodes(count, threads=2) as cluster:
                        unpin(cluster)
                        for command, path in (("import", file), ("export", file.with_stem("copy"))):
                            name = f"{command} of {file.suffix}, {label}"
                            rates[name].values.append(rate(command, path, cluster.url, keys))
        result = Result(self.title, ["", "keys/s"])
        result.rows = [[name, format_number(samples.median)] for name, samples in rates.items()]
        result.bars = [at_least(name, samples, TARGET, unit="/s") for name, samples in rates.items()]
        result.notes.append(f"{keys:,} keys. Each node has two threads. The nodes and the command share all cores.")
        return result


CASES = [Transfer()]
