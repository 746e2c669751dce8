"""Writes new keys through every node at a fixed rate, to find out when a cluster serves and what it loses."""

import itertools
import json
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass

from http1 import Closed, Connection
from node import Node, lasts, until

# Seconds between two writes through one node.
INTERVAL = 0.05
# The `timeout` of a write, in seconds. A write that takes longer than `SLOW` has waited for the cluster.
TIMEOUT, SLOW = 2, 0.5
# A value needs a full-sized packet, so an MTU black hole drops it.
VALUE_BYTES = 2000
# So many successful writes in a row show that a node serves: a fault that fails a tenth of them rarely passes.
STREAK = 40
BATCH = 100


def probe(client, node, path, count=12):
    """The statuses of GET requests on so many new connections, which reach all cores; None for no response."""
    def status(_):
        with suppress(Closed, OSError), Connection(node.address, timeout=1) as connection:
            return connection.call("GET", path).status

    def statuses():
        with ThreadPoolExecutor(count) as pool:
            return set(pool.map(status, range(count)))

    return client.inside(statuses)


@dataclass
class Write:
    node: Node
    key: str
    began: float
    ended: float | None = None
    # Whether /readyz was 200 just before, on the same connection.
    was_ready: bool = False
    status: int | None = None

    @property
    def is_acknowledged(self):
        return self.status in (200, 201)

    @property
    def value(self):
        return self.key.ljust(VALUE_BYTES, ".")


class Writers:
    """Writes with `w=majority` from the host `client`, for the duration of a `with` block. Each write has a connection
    of its own and is sent once, so none waits for another and no retry hides a failure."""

    def __init__(self, client, nodes, prefix="written"):
        self.client, self.nodes, self.prefix = client, list(nodes), prefix
        self.writes = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=client.inside, args=(self._run,), daemon=True)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopped.set()
        self._thread.join()

    def _run(self):
        # Threads inherit the network namespace. There are enough for every write to time out.
        with ThreadPoolExecutor(int(len(self.nodes) * (TIMEOUT + 2) / INTERVAL)) as pool:
            sent = []
            for number, node in enumerate(itertools.cycle(self.nodes)):
                if self._stopped.wait(INTERVAL / len(self.nodes)):
                    break
                self.writes.append(Write(node, f"{self.prefix}-{number}", time.monotonic()))
                sent.append(pool.submit(self._send, self.writes[-1]))
        for future in sent:
            future.result()

    def _send(self, write):
        try:
            with suppress(Closed, OSError), Connection(write.node.address, timeout=TIMEOUT + 1) as connection:
                write.was_ready = connection.call("GET", "/readyz").status == 200
                target = f"/{write.key}?w=majority&timeout={TIMEOUT}s"
                write.status = connection.call("PUT", target, write.value.encode()).status
        finally:
            write.ended = time.monotonic()

    def finished(self, since=0, node=None):
        """The writes that began since then, up to the first that is still in flight."""
        writes = [write for write in self.writes[:] if write.began >= since and node in (None, write.node)]
        return list(itertools.takewhile(lambda write: write.ended, writes))

    def acknowledged(self, since=0, node=None):
        return [write for write in self.writes[:]
                if write.is_acknowledged and write.began >= since and node in (None, write.node)]

    def serving(self, since):
        """The nodes that were ready for each of their latest writes, and acknowledged them."""
        def serves(node):
            latest = self.finished(since, node)[-STREAK:]
            return len(latest) == STREAK and all(write.was_ready and write.is_acknowledged for write in latest)

        return list(filter(serves, self.nodes))

    def summary(self, since):
        """What the writes through each node got, for the message of a failure."""
        def results(node):
            return Counter(f"{write.status} while {'ready' if write.was_ready else 'not ready'}"
                           for write in self.finished(since, node))

        return "; ".join(f"{node.host}: {dict(results(node))}" for node in self.nodes)

    def wait_for_results(self):
        """Waits until all writes that have begun are finished."""
        writes = self.writes[:]
        until(lambda: all(write.ended for write in writes), "the writes are finished", 30)

    def outage(self, since):
        """Seconds from `since` until all writes through ready nodes succeeded again; infinite if they don't."""
        writes = [write for write in self.writes[:] if write.began >= since and write.ended and write.was_ready]
        last_failure = max((write.began for write in writes if not write.is_acknowledged), default=since)
        later = [write for write in writes if write.began > last_failure]
        first_success = min((write.ended for write in later), default=float("inf"))
        delayed = [write.ended for write in later
                   if write.began < last_failure + TIMEOUT and write.ended - write.began > SLOW]
        return max([first_success, *delayed]) - since

    def lost(self, node):
        """The keys of acknowledged writes that a linearizable read through this node doesn't return."""
        writes = self.acknowledged()
        results = self._batch(node, "get", writes, "?read=linearizable")
        return [write.key for write, result in zip(writes, results, strict=True) if result.get("value") != write.value]

    def delete_keys(self, node):
        self._batch(node, "delete", self.writes)

    def _batch(self, node, operation, writes, query=""):
        def attempt(body):
            with suppress(Closed, OSError), self.client.inside(lambda: Connection(node.address)) as connection:
                response = connection.call("POST", f"/v1/batch{query}", body, {"Content-Type": "application/json"})
                assert response.status in (200, 429, 503, 504), response
                if response.status == 200 and all(each["status"] in (200, 204, 404) for each in response.json()):
                    return response.json()
            lasts(0.1)

        results = []
        for first in range(0, len(writes), BATCH):
            body = json.dumps([{"op": operation, "key": write.key} for write in writes[first:first + BATCH]]).encode()
            results += until(lambda: attempt(body), f"a definite result of each {operation}", 30)
        return results
