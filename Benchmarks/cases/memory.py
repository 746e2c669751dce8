"""Resident memory per million keys, of servers that have come to rest; and writes to a node that is nearly full."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from harness import servers
from harness.load import MILLION, Load, bench, fill, measure
from harness.machine import resident_bytes, resident_parts, settled_bytes
from harness.results import Result, Samples, at_least, at_most, format_number

MIB = 1 << 20


class Memory:
    name = "memory"
    title = "Memory per million keys of 16 bytes with values of 100 bytes"

    def run(self, options):
        keys = options.keys(MILLION)
        raw = keys * 116
        result = Result(self.title, ["server", "resident, empty MB", "resident, full MB", "of raw bytes", "a key B"])
        for name, start in (("kvd", servers.kvd), ("redis", servers.redis)):
            if not options.has(name):
                continue
            with start() as server:
                still = options.pick(3, 3, 0.2)
                empty = settled_bytes(server.pid, still)
                fill(server, Load(keys=keys))
                full = settled_bytes(server.pid, still)
                parts = resident_parts(server.pid)
            result.rows.append([name, format_number(empty / 1e6), format_number(full / 1e6), f"{full / raw:.2f}x",
                                format_number((full - empty) / keys)])
            if name == "kvd":
                result.bars = [at_most("resident memory to raw bytes, 1 M keys", Samples([full / raw]), 1.5)]
                result.notes.append("Of kvd's, full: " + ", ".join(
                    f"{name} {size / 1e6:.1f} MB" for name, size in parts) + ".")
        return result


class Resting:
    name = "memory-at-rest"
    title = "Memory after overwriting a million keys five times, and 10 s of rest"

    def run(self, options):
        keys = options.keys(MILLION)
        raw = keys * 116
        starts = {"kvd, 1 thread": servers.kvd, "kvd, 2 threads": lambda: servers.kvd(cores="2"),
                  "Valkey": servers.valkey}
        result = Result(self.title, ["server", "resident, at once MB", "after the rest MB", "of raw bytes"])
        for name in filter(options.has, starts):
            with starts[name]() as server:
                fill(server, Load(keys=keys))
                measure(server, Load(workload="put", keys=keys, pipeline=16, records=5 * keys), 0)
                loaded = resident_bytes(server.pid)
                time.sleep(options.pick(10, 10, 0))
                rested = resident_bytes(server.pid)
            result.rows.append([name, format_number(loaded / 1e6), format_number(rested / 1e6), f"{rested / raw:.2f}x"])
            if name != "Valkey":
                result.bars.append(at_most(f"memory at rest to raw bytes, {name}", Samples([rested / raw]), 1.6))
        return result


class Overwriting:
    """Values are overwritten at random while live data, heads and table slots included, fills 75 % of `--memory`: what
    that costs beside the same at 25 %, and whether any write is refused."""

    name = "overwrite"
    title = "Overwriting, 75 % of memory filled with live data beside 25 %"
    memory = 256 * MIB
    # Bytes of a value; several are each a part of the live data as large as the others.
    rows = ((1,), (10,), (100,), (1000,), (10_000,), (100_000,), (MIB,), (1, 100, 10_000, MIB))

    def run(self, options):
        result = Result(self.title, [
            "value bytes", "keys", "live", "writes", "refused", "writes per CPU-s, 25 %", "75 %", "of that"])
        ratios, refusals = [], 0
        for sizes in self.rows[:: options.pick(1, 1, 4)]:
            row, ratio, refused = self.measure(sizes, options)
            result.rows.append(row)
            ratios.append(ratio)
            refusals += refused
        result.bars = [at_most("refused writes at 75 %", Samples([refusals]), 0),
                       at_least("writes per CPU-second at 75 % to 25 %, the worst size", Samples([min(ratios)]), 0.5)]
        return result

    def measure(self, sizes, options):
        with ExitStack() as stack:
            running = {share: stack.enter_context(servers.kvd(f"kvd {share} %", memory=f"{self.memory}"))
                       for share in (25, 75)}
            loads = {share: self.loads(sizes, share / 100 / options.pick(1, 1, 50)) for share in running}
            for share, server in running.items():
                for load in loads[share]:
                    fill(server, load)
            live = (running[75].metric("kvd_log_live_bytes") + 9 * running[75].metric("kvd_keys")) / self.memory
            # The log goes round first.
            for share, server in running.items():
                self.overwrite(server, loads[share], options.seconds)
            writes, refused, rates = 0, 0, {share: [] for share in running}
            for _ in range(options.rounds):
                for share, server in running.items():
                    count, seconds, failed = self.overwrite(server, loads[share], options.seconds)
                    rates[share].append(count / seconds)
                    writes, refused = writes + count, refused + failed
        rates = {share: Samples(values) for share, values in rates.items()}
        ratio = rates[75].over(rates[25]).median
        row = [" + ".join(f"{size:,}" for size in sizes), f"{sum(load.keys for load in loads[75]):,}", f"{live:.0%}",
               format_number(writes), str(refused), format_number(rates[25].median), format_number(rates[75].median),
               f"{ratio:.2f}x"]
        return row, ratio, refused

    def loads(self, sizes, share):
        """Loads that write so many keys of each size that they fill a share of the memory."""
        part = share * self.memory / len(sizes)
        return [Load(workload="put", value=size, keys=max(1, int(part / ((28 + 16 + size + 7) // 8 * 8 + 9))),
                     connections=20 if size < 10_000 else 4, pipeline=16 if size < 10_000 else 1, prefix=f"v{size}-")
                for size in sizes]

    @staticmethod
    def overwrite(server, loads, seconds):
        """Writes of all loads at the same time, seconds of the server's processor, and writes that were refused."""
        def run(load):
            report, = bench([*load.arguments(server), "--duration", f"{int(seconds * 1000)}ms", "--server-pid",
                             str(server.pid)])
            return report
        with ThreadPoolExecutor(len(loads)) as pool:
            reports = list(pool.map(run, loads))
        return (sum(report["requests"] for report in reports), max(report["serverSeconds"] for report in reports),
                sum(report["refused"] for report in reports))


CASES = [Memory(), Resting(), Overwriting()]
