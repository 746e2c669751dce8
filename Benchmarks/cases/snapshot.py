"""A snapshot is taken under a paced load: the node's memory, and how much longer its clients wait meanwhile."""

import subprocess

from harness import machine, servers
from harness.load import Load, fill, measure
from harness.results import Result, Samples, at_most, format_microseconds

from .joining import MEBIBYTES, MEMORY, VALUE


class Snapshot:
    name = "snapshot"
    title = "Pauses: a paced load during a snapshot"

    def run(self, options):
        mebibytes = options.pick(MEBIBYTES, MEBIBYTES, 2)
        load = Load(workload="mixed", keys=mebibytes * 2**20 // VALUE, value=VALUE, connections=16, rate=2_000,
                    urgent=True)
        seconds = options.pick(1, 1, 0.05)
        resting, during, growth = [], [], []
        with servers.kvd(memory=MEMORY) as server:
            fill(server, load)
            for _ in range(options.rounds):
                resting.append(Samples([self.p99(server, load, seconds) for _ in range(3)]).median)
                before = machine.resident_bytes(server.pid)
                latencies, sizes = zip(*self.during_snapshot(server, load, seconds), strict=True)
                during.append(Samples(list(latencies)).median)
                growth.append((max(sizes) - before) / 2**20)
        result = Result(self.title, ["phase", "p99 us"])
        for name, values in (("at rest", resting), ("during a snapshot", during)):
            result.rows.append([name, format_microseconds(Samples(values).median)])
        result.bars = [at_most("p99 during a snapshot, to that at rest", Samples(during).over(Samples(resting)), 2),
                       at_most("more memory during a snapshot", Samples([max(growth)]), 64, unit=" MiB")]
        result.notes.append(
            f"The node held {mebibytes} MiB of values. A tenth of the requests are writes, whose memory counts too. "
            "Each p99 is the median of those of single seconds.")
        return result

    @staticmethod
    def p99(server, load, seconds):
        return measure(server, load, seconds)["latency"]["p99"]

    def during_snapshot(self, server, load, seconds):
        """The p99 and the node's memory, again and again until a snapshot is complete."""
        command = machine.pinned(machine.LOAD_CORE, [machine.BINARY, "snapshot", "-", "--node", server.url])
        samples = []
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as reader:
            while not samples or reader.poll() is None:
                samples.append((self.p99(server, load, seconds), machine.resident_bytes(server.pid)))
        if reader.returncode != 0:
            raise RuntimeError("the snapshot failed")
        return samples


CASES = [Snapshot()]
