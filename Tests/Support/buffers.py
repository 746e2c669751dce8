"""A full node, and clients that stall."""

import os
import re
from contextlib import suppress
from pathlib import Path

from http1 import request
from pipelines import fill, metric, put_all, statuses

VALUE = b"v" * 3000
LARGE = b"v" * 500_000
PATHS = [f"/v1/maps/m/{number}" for number in range(500)]
# What 1.15 * 128 MiB + 64 MiB leaves beside the data and the program.
HEADROOM = 56 << 20


def peak_bytes(node):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10


def full_node(start, cores, large=LARGE):
    """With TEST_LEDGER_ONLY it never samples its resident memory. The plan assumes a release build for that."""
    limits = {"sampleMemory": int("TEST_LEDGER_ONLY" not in os.environ)}
    node = start("--cores", str(cores), "--threads", "all", memory="128MiB", limits=limits)
    assert set(put_all(node, PATHS, VALUE) + put_all(node, ["/v1/maps/m/large"], large)) == {201}
    assert set(statuses(node, [request("POST", "/v1/logs/l", VALUE)] * 500)) == {201}
    fill(node, "/", bytes(20_000))
    return node


def send_until_stalled(node, unsent):
    """Sends without reading, until the node neither receives nor sends more than its metrics."""
    before, quiet_rounds = 0, 0
    while quiet_rounds < 10:
        for client, rest in unsent.items():
            with suppress(BlockingIOError, ConnectionError):
                unsent[client] = rest[client.send(rest):]
        total = metric(node, "kvd_received_bytes_total") + metric(node, "kvd_sent_bytes_total")
        before, quiet_rounds = total, quiet_rounds + 1 if total - before < 100_000 else 0
