#!/usr/bin/env python3
"""Compares binaries by requests per second of the server's processor time: `compare.py OLD NEW`.

They take turns in many short rounds, in a new order each time. Each figure is the median of the rounds' ratios to the
first binary, with its 95 % confidence interval. The first binary runs twice: its second column shows the noise.
Servers are started anew several times, since the places of a process's memory alone change its speed.
"""

import argparse
import math
import random
import statistics
from contextlib import ExitStack
from functools import partial

from harness import clusters, machine, servers
from harness.load import Load, fill, measure

ROUNDS_PER_START = 8
THREE_NODES = partial(clusters.kvd_nodes, memory="1GiB")
PUT = Load(workload="put")
# So many records that a round takes about a tenth of a second.
CASES = {
    "GET": (servers.kvd, Load(records=15_000)),
    "GET, 16 pipelined": (servers.kvd, Load(records=150_000, pipeline=16)),
    "PUT": (servers.kvd, PUT.but(records=15_000)),
    "PUT, 16 pipelined": (servers.kvd, PUT.but(records=150_000, pipeline=16)),
    "PUT, three nodes": (THREE_NODES, PUT.but(records=10_000)),
}


def rate(server, load):
    before = sum(map(machine.run_seconds, server.pids))
    requests = measure(server, load, None)["requests"]
    return requests / (sum(map(machine.run_seconds, server.pids)) - before)


def rounds(binaries, start, load):
    """The rates of newly started servers: for each round one of each binary."""
    places = range(len(binaries))
    with ExitStack() as stack:
        running = {place: stack.enter_context(start(binary=binaries[place]))
                   for place in random.sample(places, len(places))}
        for server in running.values():
            fill(server, Load(keys=load.keys))
            if load.workload == "put":  # until the log is being cleaned
                measure(server, PUT.but(keys=load.keys, records=2 * load.keys, pipeline=64), None)
        for number in range(ROUNDS_PER_START):
            rates = {place: rate(running[place], load.but(seed=2 + number))
                     for place in random.sample(places, len(places))}
            yield [rates[place] for place in places]


def summary(ratios):
    """The median, and the order statistics that enclose the true one 19 times in 20."""
    ordered = sorted(ratios)
    rank = max(0, int(len(ordered) / 2 - 0.98 * math.sqrt(len(ordered))) - 1)
    return f"{statistics.median(ordered):.3f} ({ordered[rank]:.3f} to {ordered[-1 - rank]:.3f})"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("binary", nargs="+", help="of kvd")
    parser.add_argument("--case", action="append", choices=CASES, help="measure only this one; can be repeated")
    parser.add_argument("--keys", type=int, default=100_000, help="that the servers hold")
    parser.add_argument("--starts", type=int, default=12, help=f"of each server, for {ROUNDS_PER_START} rounds each")
    options = parser.parse_args()
    print(f"{'to the first binary':20}", *(f"{binary[-24:]:>24}" for binary in options.binary))
    for name in options.case or CASES:
        start, load = CASES[name]
        rows = [row for _ in range(options.starts)
                for row in rounds([options.binary[0], *options.binary], start, load.but(keys=options.keys))]
        columns = zip(*([each / row[0] for each in row[1:]] for row in rows), strict=True)
        print(f"{name:20}", *(f"{summary(column):>24}" for column in columns), flush=True)


if __name__ == "__main__":
    main()
