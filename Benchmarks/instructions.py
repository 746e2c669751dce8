#!/usr/bin/env python3
"""Counts the instructions that a request takes of kvd's own code, for each given binary: `instructions.py OLD NEW`.

Valgrind counts them, so on a quiet machine they differ by less than 1 % from run to run:
small changes show that no timing can tell from noise. The kernel's work isn't among them.

With three nodes they differ by some 3 %: how many requests share a turn depends on how fast the other two answer.
The cases in frames need the tests' packages: run them with .build/venv/bin/python.
"""

import argparse
import json
import subprocess
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from harness import callgrind, clusters, machine, replay, scripted, servers
from harness.bulk import Bulk
from harness.load import Load, LoadFailed, fill, measure, overwrite

PAGE = 100
KEYS = Load(keys=1000, connections=1)
PAGES = Load(workload="get", keys=800, connections=1, prefix=f"v1/logs/load?limit={PAGE}&from=")
# Of keys that the counted node owns and two others copy: each client has one, in a partition of its own.
OWNED = Load(workload="put", keys=1, connections=1)
CLIENTS = 10
# A new cluster keeps checking its partitions for a moment, which is no cost of a request.
SETTLE_SECONDS = 6
REPLICATED = Load(workload="put", keys=10_000)
LINEARIZABLE = Load(keys=10_000)
# What is measured, how often, and how many of them a request counts for.
CASES = {
    "GET": (KEYS, 20_000, 1),
    "GET, 16 pipelined": (KEYS.but(pipeline=16), 100_000, 1),
    "PUT": (KEYS.but(workload="put"), 20_000, 1),
    "PUT, 16 pipelined": (KEYS.but(workload="put", pipeline=16), 100_000, 1),
    "PUT, at its owner of three nodes": (OWNED, 30_000, 1),
    "append to a log, 16 pipelined": (KEYS.but(workload="append", pipeline=16), 100_000, 1),
    f"message of a log, in pages of {PAGE}": (PAGES, 5000, PAGE),
    "realistic GET, pipelined": (scripted.realistic("GET"), 300, scripted.KEYS),
    "realistic PUT, pipelined": (scripted.realistic("PUT"), 300, scripted.KEYS),
    f"get in a batch of {scripted.KEYS}": (scripted.batch("get"), 300, scripted.KEYS),
    f"put in a batch of {scripted.KEYS}": (scripted.batch("put"), 300, scripted.KEYS),
}
# Requests for any keys, through one of three nodes, all of which are counted.
CLUSTER_CASES = {
    "replicated PUT, 16 pipelined": (REPLICATED.but(pipeline=16), 60_000, 1),
    "replicated PUT of 100 B": (REPLICATED, 20_000, 1),
    "replicated PUT of 10 kB": (REPLICATED.but(keys=2000, value=10_000), 6000, 1),
    "linearizable GET, 16 pipelined": (LINEARIZABLE, 32_000, 1),
    **{f"bulk write in {form}, {keys}": (Bulk(in_frames, has_session), 300, scripted.KEYS)
       for form, in_frames in (("frames", True), ("a binary batch", False))
       for keys, has_session in (("with session keys", True), ("without keys", False))},
}


def alone(binary, counted, cores):
    """A node that is counted."""
    port, peer = machine.free_port(), machine.free_port()
    command = [*counted[0], binary, "serve", "--io", "epoll", "--cores", cores, "--memory", "256MiB",
               "--cluster", f"count-{port}", "--http", f"127.0.0.1:{port}", "--peer", f"127.0.0.1:{peer}"]
    return servers.Server("kvd counted", command, port, peer_port=peer, ready="/readyz")


def settle(nodes: clusters.KVDCluster) -> None:
    """Waits until the topology has stopped changing."""
    known, epoch = None, 0
    while epoch != known:
        time.sleep(SETTLE_SECONDS)
        known, epoch = epoch, json.loads(nodes.ask("GET", "/v1/cluster")[1])["epoch"]


@contextmanager
def cluster(binary, counted, cores):
    """Three nodes, the first of which are counted."""
    slowly = callgrind.slow_clock(binary.parent)
    before = [[*slowly, *command] for command in [*counted, [], []]]
    with clusters.kvd_nodes(memory="256MiB", binary=binary, before=before, options=["--io", "epoll"], threads=cores,
                            seconds=120) as nodes:
        try:
            settle(nodes)
            yield nodes
        finally:
            nodes.kill()


def prepare(server, load, count):
    """Stores what the load needs, and returns a function that runs it."""
    if isinstance(load, scripted.Script):
        for request in load.setup:
            scripted.send(server.port, [request])
        return lambda: scripted.send(server.port, load.requests, count)
    loads = [load.but(records=count)]
    if load is PAGES:
        measure(server, Load(workload="append", records=1000, connections=1, pipeline=16), None)
    elif load is OWNED:
        loads = [load.but(records=count // CLIENTS, prefix=server.prefix(True, after=100 * number))
                 for number in range(CLIENTS)]
    elif load.workload != "append":
        fill(server, KEYS.but(keys=load.keys))

    def run():
        with ThreadPoolExecutor(len(loads)) as clients:
            list(clients.map(lambda each: measure(server, each, None), loads))

    return run


def profile(binary, load, count, cores):
    """What each function of the server takes for one request, by name."""
    with tempfile.TemporaryDirectory() as folder:
        counter = callgrind.Counter(folder)
        start = cluster if load is OWNED else alone
        with start(binary, [counter.command], cores) as server:
            run = prepare(server, load, count)
            with counter.counts(server.pid):
                run()
        return {name: spent / count for name, spent in counter.functions().items()}


def send(server: Any, load: Load | Bulk, count: int) -> None:
    if isinstance(load, Bulk):
        load.run(server, count)
    elif load is LINEARIZABLE:
        replay.linearizable(load.keys, count).run(server, None)
    else:
        measure(server, load.but(records=count, seed=count), None)


def profile_cluster(binary: Path, load: Load | Bulk, count: int, cores: int) -> dict[str, float]:
    """Like `profile`, summed over three nodes whose logs have stopped growing."""
    with ExitStack() as folders:
        counters = [callgrind.Counter(folders.enter_context(tempfile.TemporaryDirectory())) for _ in range(3)]
        with cluster(binary, [counter.command for counter in counters], cores) as server, ExitStack() as counting:
            (fill if load is LINEARIZABLE else overwrite)(server, REPLICATED if isinstance(load, Bulk) else load)
            for view in server.views:
                send(view, load, count // 20)
            for counter, pid in zip(counters, server.pids):
                counting.enter_context(counter.counts(pid))
            # Each node in turn, so that two thirds are relayed however the partitions were placed.
            for view in server.views:
                send(view, load, count // len(server.views))
        total = sum((counter.functions() for counter in counters), Counter())
        return {name: spent / count for name, spent in total.items()}


def readable(binary, folder):
    """A copy without the debug information, some of which Valgrind can't read."""
    copy = Path(folder, f"{len(list(Path(folder).iterdir()))}")
    subprocess.run(["strip", "--strip-debug", "-o", copy, binary], check=True)
    return copy


def print_functions(profiles, count):
    """Those that differ most between the first binary and the last one, or cost most if there is one."""
    first, last = profiles[0] if len(profiles) > 1 else {}, profiles[-1]
    change = {name: last.get(name, 0) - first.get(name, 0) for name in {*first, *last}}
    names = sorted(change, key=lambda name: -abs(change[name]))[:count]
    for name, text in zip(names, callgrind.demangled(names), strict=True):
        print(f"{change[name]:+10,.0f}", *(f"{profile.get(name, 0):>10,.0f}" for profile in profiles), f" {text[:110]}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="+", help="of kvd")
    parser.add_argument("--case", default="", help="count only those whose name has this in it")
    parser.add_argument("--functions", type=int, default=0, metavar="N", help="list the N functions that differ most")
    parser.add_argument("--cores", type=int, default=1, help="of each node")
    options = parser.parse_args()
    print(f"{'instructions for a':48}", *(f"{binary[-20:]:>20}" for binary in options.binary))
    with tempfile.TemporaryDirectory() as folder:
        copies = [readable(binary, folder) for binary in options.binary]
        for name, (load, count, parts) in (CASES | CLUSTER_CASES).items():
            if options.case not in name:
                continue
            profiles, take = [], profile_cluster if name in CLUSTER_CASES else profile
            for copy in copies:
                try:
                    profiles.append(take(copy, load, count, options.cores))
                except LoadFailed as error:
                    print(error, file=sys.stderr)
                    profiles.append({})  # it can't be asked for that
            sums = [f"{sum(each.values()) / parts:,.0f}" if each else "-" for each in profiles]
            print(f"{name:48}", *(f"{each:>20}" for each in sums), flush=True)
            if options.functions:
                print_functions(profiles, options.functions)


if __name__ == "__main__":
    main()
