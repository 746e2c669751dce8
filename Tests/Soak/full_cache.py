"""A phase in which a cache is always full, the sizes of its values change, and some clients read slowly."""

import json
import threading
from contextlib import ExitStack

from figures import mebibytes
from fleet import Client, parallel, process_memory
from http1 import request
from runner import FULL_SIZE, phase_seconds

MEMORY = 256 << 20
MOST_RESIDENT = int(1.15 * MEMORY) + (64 << 20)
VALUE_SIZES = (1000, 20_000, 1_000_000, 3000, 100_000)
KEPT = [f"/v1/maps/kept/{number}" for number in range(1000)]
KEPT_VALUE = b"k" * 3000


def write(fleet, size):
    """Writes as many bytes as fit into a node. Returns the share of writes that succeeded."""
    value, depth, statuses = bytes(size), min(100, 2_000_000 // size), []
    with fleet.http(fleet.next_node(), timeout=60) as connection:
        for first in range(0, MEMORY // size, depth):
            connection.send(b"".join(request("PUT", f"/{size}-{first + index}", value) for index in range(depth)))
            statuses += [connection.response().status for _ in range(depth)]
    return statuses.count(201) / len(statuses)


def read_slowly(fleet, done):
    """Requests far more than the nodes may buffer, reads none of it for a while, and starts again."""
    batch = json.dumps([{"op": "get", "map": "kept", "key": str(number % 1000)} for number in range(2000)]).encode()
    requests = [request("POST", "/v1/batch", batch), b"".join(request("GET", path) for path in KEPT)]
    while not done.is_set():
        with ExitStack() as stack:
            for number in range(150):
                stack.enter_context(fleet.http(fleet.next_node())).send(requests[number % 2])
            done.wait(5)


def full_cache(run):
    def shift_sizes():
        try:
            for size in VALUE_SIZES:
                accepted = write(fleet, size)
                run.expect(f"writes of {size:,} bytes", [] if accepted > 0.99 else [f"only {accepted:.1%} succeeded"])
                peaks = {node.label: process_memory(node.process.pid) for node in fleet.nodes}
                run.expect(f"peak of {mebibytes(max(peaks.values()))} is below {mebibytes(MOST_RESIDENT)}",
                           [label for label, peak in peaks.items() if peak > MOST_RESIDENT])
        finally:
            done.set()

    # This phase does the same work whatever the number of keys.
    run.phase_seconds = phase_seconds(FULL_SIZE)
    fleet, done = run.fleet, threading.Event()
    fleet.kill(*fleet.nodes)
    fleet.erase_data()
    fleet.options = ["--memory", str(MEMORY), "--evict", "lru"]
    fleet.found(3)
    with Client(fleet) as client:
        client.expect("PUT", "/v1/maps/kept", b'{"evict":false}')
        for path in KEPT:
            client.expect("PUT", path, KEPT_VALUE)
        parallel(lambda act: act(), [shift_sizes, lambda: read_slowly(fleet, done)])
        run.expect("keys that must not be evicted",
                   [path for path in KEPT if client.call("GET", path).body != KEPT_VALUE])
