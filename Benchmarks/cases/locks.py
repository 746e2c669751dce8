"""Turns of one contended lock on three nodes, compared with etcd."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from harness import clusters
from harness.grpc import GRPCClient, message, strings
from harness.pipelines import HTTPClient
from harness.results import Result, at_least
from harness.scripted import request
from harness.turns import Contender, compare

CLIENTS = 32
TTL_SECONDS = 120


class KVDLock(HTTPClient):
    def __init__(self, port: int, path: str) -> None:
        super().__init__(port)
        self._path = path

    def acquire(self) -> None:
        self.call(request("PUT", f"{self._path}?ttl={TTL_SECONDS}s&wait=30s", "holder", "If-None-Match: *\r\n"))

    def release(self) -> None:
        self.call(request("DELETE", self._path, fields=f"If-Match: {self.etag.decode()}\r\n"))


class EtcdLock(GRPCClient):
    """The lock service, with one lease for all turns."""

    def __init__(self, port: int, lease: int) -> None:
        super().__init__(port)
        self._lease, self._key = lease, b""
        self.invoke(b"/etcdserverpb.Lease/LeaseGrant", message(TTL_SECONDS, lease))

    def acquire(self) -> None:
        _, self._key = strings(self.invoke(b"/v3lockpb.Lock/Lock", message(b"lock", self._lease)))

    def release(self) -> None:
        self.invoke(b"/v3lockpb.Lock/Unlock", message(self._key))


def contend(locks: list[KVDLock | EtcdLock], seconds: float) -> int:
    """Each client acquires and releases the lock repeatedly. Returns the number of turns."""
    end, critical_section = time.monotonic() + seconds, threading.Lock()

    def take_turns(lock: KVDLock | EtcdLock) -> int:
        turns = 0
        while turns == 0 or time.monotonic() < end:
            lock.acquire()
            if not critical_section.acquire(blocking=False):
                raise RuntimeError("two clients hold the lock")
            time.sleep(0)  # lets a second holder run
            critical_section.release()
            lock.release()
            turns += 1
        return turns

    with ThreadPoolExecutor(len(locks)) as pool:
        return sum(pool.map(take_turns, locks))


class Locks:
    name = "locks"
    title = "A contended lock on three nodes"

    def run(self, options: Any) -> Result:
        result = Result(self.title, ["", "turns per CPU-s", "range"])
        with ExitStack() as stack:
            def contender(cluster: clusters.Cluster, locks: list[KVDLock | EtcdLock]) -> Contender:
                return Contender(cluster, partial(contend, [stack.enter_context(closing(lock)) for lock in locks]))

            kvd = stack.enter_context(clusters.kvd_nodes())
            path = f"/{kvd.prefix(is_own=True)}{0:012}"
            contenders = {
                "kvd through all nodes": contender(
                    kvd, [KVDLock(kvd.members[number % 3].port, path) for number in range(CLIENTS)]),
                "kvd": contender(kvd, [KVDLock(kvd.port, path) for _ in range(CLIENTS)])}
            if options.has("etcd"):
                etcd = stack.enter_context(clusters.etcd_nodes())
                leader = urlsplit(etcd.url).port
                contenders["etcd"] = contender(etcd, [EtcdLock(leader, number + 1) for number in range(CLIENTS)])
            rates = compare(result, options, f"{CLIENTS} clients", contenders)
            if "etcd" in rates:
                bar = at_least("turns of a lock per CPU-second, to etcd", rates["kvd"].over(rates["etcd"]), 3)
                contenders["kvd"].judge(result, options, bar)
        return result


CASES = [Locks()]
