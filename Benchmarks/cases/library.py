"""The client library for Swift, beside the load generator's own client, with the same frames."""

import subprocess

from harness import machine, servers
from harness.load import MILLION, Load, fill, measure
from harness.results import Result, Samples, at_least, at_most, format_microseconds, format_number, format_rate


class Library:
    """One client on one core: calls with 64 keys, many tasks with one key at a time, and one such task."""

    name = "library"
    title = "The Swift client library, beside the load generator"

    def run(self, options):
        many = Load(
            keys=1000, protocol="binary", connections=1, pipeline=1024, batch=64, sliding=True, idempotent=True)
        single = many.but(batch=None, sliding=False, client="swift")
        alone = Load(keys=1000, protocol="binary", connections=1, idempotent=True)
        result = Result(self.title, ["requests", "client", "requests/s", "p50 us"])
        with servers.kvd() as server:
            fill(server, many)
            for workload in ("get", "put"):
                reports = {(load, client): [] for load in (many, alone) for client in ("own", "swift")}
                reports[single, "swift"] = []
                for _ in range(options.rounds):
                    for load, client in reports:
                        wanted = load.but(workload=workload, client=client, sliding=client == "own" and load.sliding)
                        reports[load, client].append(measure(server, wanted, options.seconds))
                self.add(result, workload, reports, many, alone)
        result.notes.append(
            "All writes carry idempotency keys, so that each counts once if it is sent again: the library's always do, "
            "the generator's with --idempotent.")
        return result

    @staticmethod
    def add(result, workload, reports, many, alone):
        rates = {key: Samples([report["requestsPerSecond"] for report in ofone]) for key, ofone in reports.items()}
        medians = {key: Samples([report["latency"]["p50"] for report in ofone]) for key, ofone in reports.items()}
        for load, client in reports:
            frames = f", {load.batch} a frame" if load.batch else ""
            result.rows.append([
                f"{workload}, {load.pipeline} at a time{frames}", client, format_rate(rates[load, client].median),
                format_microseconds(medians[load, client].median)])
        result.bars += [
            at_least(f"{workload}, rate to the generator's", rates[many, "swift"].over(rates[many, "own"]), 0.5),
            at_most(f"{workload}, p50 to the generator's", medians[alone, "swift"].over(medians[alone, "own"]), 1.2)]


class Replica:
    """What `replica()` adds to the resident memory of a program."""

    name = "replica"
    title = "A live copy of a million keys of 16 bytes with values of 100 bytes"

    def run(self, options):
        keys = options.keys(MILLION)
        with servers.kvd() as server:
            fill(server, Load(keys=keys))
            command = [machine.BINARY.with_name("replica"), f"127.0.0.1:{server.peer_port}"]
            with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
                empty, full = (self.resident(program, step) for step in ("connected", "copied"))
                if program.stdout.read() != f"{keys}\n":
                    raise RuntimeError("the copy lacks keys")
        result = Result(self.title, ["resident, without MB", "with the copy MB", "a key B"])
        result.rows.append([format_number(size) for size in (empty / 1e6, full / 1e6, (full - empty) / keys)])
        result.bars = [at_most("memory of a live copy to raw bytes", Samples([(full - empty) / (keys * 116)]), 2)]
        return result

    @staticmethod
    def resident(program, step):
        """Its memory after this step. Then it goes on."""
        if program.stdout.readline() != f"{step}\n":
            raise RuntimeError(f"the program hasn't {step}")
        size = machine.resident_bytes(program.pid)
        print(file=program.stdin, flush=True)
        return size


CASES = [Library(), Replica()]
