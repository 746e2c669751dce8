"""Deadlines, retries and idempotency keys: what every call has in common."""

import itertools
import math
import os
import random
import ssl
import threading
from collections.abc import Callable, Collection, Iterable
from time import monotonic
from typing import TypeVar

from ._cluster import Cluster, is_ip_address, logger
from ._effects import Failure, Op, Request, Sleep
from ._errors import ClosedError, KVError, UnavailableError, UnknownOutcomeError, refusal
from ._http import Expectation, Response, is_replayed
from ._types import Duration, Mode, seconds
from ._windows import REVIEW_INTERVAL, Ticket, Windows

T = TypeVar("T")

# Seconds that a node may take for the first attempt of a call. It doubles with each attempt that uses it up.
FIRST_ATTEMPT = 1.0
# A node that stays silent for this much longer than it may counts as failed. Unlike a probe on a second connection,
# this works behind a load balancer.
GRACE = 1.0
# An attempt gets another second for each of these bytes in its body.
BYTES_PER_SECOND = 8 << 20
# After each attempt without a response, the node may be silent for another second for each of these bytes. Buffers hide
# the progress of a body on a slow link.
SLOW_BYTES_PER_SECOND = 256 << 10
MAX_GROUPED_BYTES = 16 << 10
MAX_BACKOFF = 0.5
REFRESH_INTERVAL = 10.0
RECENT_WRITES = 16384
RETRYABLE = frozenset((408, 429, 502, 503, 504))
# A proxy sends these instead of forwarding a request.
PROXY_REFUSALS = frozenset((400, 401, 403, 407, 411, 413, 414, 431))
_NONE: dict[int, str] = {}


def backoff(attempt: int) -> Sleep:
    return Sleep(min(MAX_BACKOFF, 0.01 * 2 ** min(attempt, 10)) * random.uniform(0.5, 1))


def is_retryable(response: Response, expected: Expectation) -> bool:
    if response.status < 400:
        # A proxy may serve a maintenance page, or redirect to one, also after it has lost the node's response.
        return not expected(response)
    if response.is_from_node:
        # A node's own 502 is the final response of a handler.
        return response.status in RETRYABLE and response.status != 502 and not response.is_from_handler
    # A proxy responds with 404 while it has no route, and with any 5xx if it has lost the node's response. nginx then
    # applies the request's method and conditions to its error page, which can turn that into 405 or 412.
    return response.status not in PROXY_REFUSALS


def check(response: Response) -> Response:
    if response.status >= 300:
        raise refusal(response.status, response.reason)
    return response


class RecentWrites:
    """The revisions of the client's latest writes, so that it can read them on any node.

    Keys are stored as hashes, which bounds the memory. The revision of a deletion ends with "!".
    """

    def __init__(self) -> None:
        self.lock = threading.RLock()
        # Changes with each recorded write.
        self.version = 0
        self.clear()

    def clear(self) -> None:
        self._new: dict[str, dict[int, str]] = {}
        self._old: dict[str, dict[int, str]] = {}
        self._count = 0

    def get(self, name: str, key: str) -> str | None:
        return self._new.get(name, _NONE).get(hash(key)) or self._old.get(name, _NONE).get(hash(key))

    def get_many(self, name: str, keys: list[str]) -> list[str | None]:
        found = list(map(self._new.get(name, _NONE).get, map(hash, keys)))
        if old := self._old.get(name):
            return [revision or old.get(hash(key)) for key, revision in zip(keys, found)]
        return found

    def record(self, name: str, key: str, revision: str, version: int) -> None:
        """`version` is that from before the write. If it has changed, a concurrent write may have a later revision."""
        with self.lock:
            known = self._new.get(name) or self._new.setdefault(name, {})
            other = known.get(slot := hash(key))
            if not other:
                other = self._old.get(name, _NONE).get(slot)
                self._count += 1
            # Usually only the offsets differ, and text of equal length compares like numbers.
            if not other or version == self.version or len(revision) == len(other) and revision > other \
                    or not is_before(revision, other):
                known[slot] = revision
            self.version += 1
            if self._count > RECENT_WRITES:
                self._old, self._new, self._count = self._new, {}, 0

    def record_many(self, name: str, keys: Collection[str], revisions: Iterable[str], version: int) -> None:
        with self.lock:
            if version != self.version or self._count >= RECENT_WRITES:
                for key, revision in zip(keys, revisions):
                    self.record(name, key, revision, -1)
            elif keys:
                known = self._new.setdefault(name, {})
                self._count -= len(known)
                known.update(zip(map(hash, keys), revisions))
                self._count += len(known)
                self.version += 1

    def forget(self, name: str, key: str) -> None:
        for generation in self._new, self._old:
            generation.get(name, _NONE).pop(hash(key), None)


def is_before(revision: str, other: str) -> bool:
    """Revisions of different partitions are not ordered: the map's mode has changed."""
    start, _, offset = revision.rstrip("!").rpartition("-")
    other_start, _, other_offset = other.rstrip("!").rpartition("-")
    if start == other_start:
        return int(offset) < int(other_offset)
    (partition, epoch), (other_partition, other_epoch) = start.split("-"), other_start.split("-")
    return partition == other_partition and int(epoch) < int(other_epoch)


class Core:
    def __init__(self, cluster: Cluster, timeout: Duration, tls: ssl.SSLContext | None, server_name: str | None,
                 discover: bool) -> None:
        self.cluster = cluster
        self.timeout = seconds(timeout)
        self.tls = tls
        self.is_closed = False
        self.writes = RecentWrites()
        cluster.on_new_cluster = self.writes.clear
        self.windows = Windows()
        # The modes of maps, as far as they are known. None while one is being looked up.
        self.modes: dict[str, Mode | None] = {}
        # Returns the runtime's function that drops its connections in the child of a fork.
        self.on_fork: Callable[[], Callable[[], None] | None] = lambda: None
        self._process = object()
        self._pid = os.getpid()
        # By process id, since a fork may copy a lock while it is held.
        self._fork_locks: dict[int, threading.RLock] = {}
        self._server_name = server_name
        self._discover = discover
        self._refresh_at = self._refreshed_at = 0.0
        self._key_prefix = os.urandom(12).hex()
        self._key_numbers = itertools.count()

    @property
    def process(self) -> object:
        """Changes in the child of a fork."""
        self.check_process()
        return self._process

    def check_process(self) -> None:
        """Notices a fork that did not run Python's hooks. Servers that are written in C, such as uWSGI, fork so."""
        if self._pid != (pid := os.getpid()):
            with self._fork_locks.setdefault(pid, threading.RLock()):
                if self._pid != pid:
                    self.after_fork()

    def after_fork(self) -> None:
        self._process = object()
        self._key_prefix = os.urandom(12).hex()
        self.writes.lock = threading.RLock()
        self.windows = Windows()
        self.modes = {name: mode for name, mode in self.modes.items() if mode}
        if reset_runtime := self.on_fork():
            reset_runtime()
        self._pid = os.getpid()

    def server_name(self, host: str, is_configured: bool) -> str:
        """A discovered node has a DNS name only if it advertises one."""
        return self._server_name or (host if is_configured or not is_ip_address(host) else self.cluster.first.host)

    def deadline(self, timeout: Duration | None) -> float:
        return monotonic() + (self.timeout if timeout is None else seconds(timeout))

    def idempotency_key(self) -> str:
        return f"Idempotency-Key: {self._key_prefix}{next(self._key_numbers)}\r\n"

    def call(self, method: str, path: str, query: str, deadline: float, lane: str | None, headers: str = "",
             body: bytes = b"", *, is_grouped: bool = False, is_read: bool = False, has_timeout: bool = True,
             wait: float = FIRST_ATTEMPT, is_stream: bool = False, minimum: str = "",
             expected: Expectation = is_replayed, waits_until: float = 0) -> Op[Response]:
        """Sends a request until there is a final response, and returns that.

        Each parameter in `query` starts with "&". `has_timeout` is whether the route accepts that parameter, and `wait`
        how long the node may need. A write must be idempotent, or have an idempotency key in `headers`. `is_read`
        marks a POST that changes nothing. `minimum` is a parameter that applies only to the current cluster.
        A write with `waits_until` may wait at the node until then, which postpones its deadline.
        """
        cluster = self.cluster
        now, cluster_id = monotonic(), cluster.id
        if now >= self._refresh_at and not self.is_closed:
            yield from self._refresh(now, deadline)
            now = monotonic()
        is_write = method != "GET" and not is_read
        if method != "GET":
            headers += f"Content-Length: {len(body)}\r\n"
            # Small requests share one timeout, so that the socket can keep it.
            if len(body) > MAX_GROUPED_BYTES:
                wait += len(body) / BYTES_PER_SECOND
        may_be_applied = False
        reason = ""
        attempt, refusals, grace = 0, 0, GRACE
        while now < deadline and not self.is_closed:
            if minimum and cluster.id != cluster_id:
                minimum = ""
            address = cluster.alternative() if refusals and refusals % 2 == 0 else cluster.current
            # Ends before the deadline, so that the node can still report that the write was not applied.
            limit = wait if wait < (deadline - now) * 0.8 else (deadline - now) * 0.8
            if has_timeout:
                milliseconds = "1000" if 1 <= limit < 1.01 else min(int(limit * 1000) + 1, 86_400_000)
                target = f"{path}?timeout={milliseconds}ms{query}{minimum}"
            else:
                target = f"{path}?{query[1:]}" if query else path
            if waits_until:
                target += f"&wait={max(1, math.ceil((waits_until - now) * 1000))}ms"
            data = f"{method} {target} HTTP/1.1\r\n{address.headers}{headers}\r\n".encode() + body
            if is_grouped and len(data) > MAX_GROUPED_BYTES:
                is_grouped, lane = False, f"{lane} large"
            request = Request(address, data, lane, is_grouped, limit + grace, deadline, is_stream)
            if waits_until:
                request.silence += max(0, waits_until - now)
                request.deadline = max(deadline, waits_until + GRACE)
            result: Response | Failure = yield request
            began, now = now, monotonic()
            if waits_until and (isinstance(result, Response) or result.was_sent):
                deadline = min(request.deadline, deadline + now - began)
                began = max(began, min(now, waits_until))
            if isinstance(result, Failure):
                may_be_applied |= is_write and result.was_sent
                if now < deadline or not reason:
                    reason = f"{address.name}: {result.reason}"
                refusals += refusals > 0
                if now - began >= limit:
                    grace += len(body) / SLOW_BYTES_PER_SECOND
            elif waits_until and result.needs_upgrade:
                return result
            elif (result.status >= 400 or not result.tag) and is_retryable(result, expected):
                if result.subscription:
                    result.subscription.close()
                reason = result.reason
                may_be_applied |= is_write and (result.status == 504 or not result.is_from_node)
                refusals += 1
                if refusals > 1:
                    # Behind a load balancer, a new connection may reach a node that can serve the call.
                    address.generation += 1
            else:
                address.failures, cluster.succeeded_at = 0, now
                if refusals and address.is_configured:
                    cluster.current = address
                if not is_write and result.head.find(b"cut-off") >= 0:
                    self.suspect_node()
                # Nodes do not remember these responses, so they say nothing about an earlier attempt.
                if may_be_applied and (result.status >= 500 and not result.is_from_handler
                                       or result.status in (401, 403)
                                       or result.status >= 400 and not result.is_from_node):
                    raise UnknownOutcomeError(f"An earlier attempt may have been applied. {result.reason}")
                result.is_repeated = may_be_applied
                return result
            logger.debug("Retrying %s %s: %s", method, path, reason)
            self._refresh_at = min(self._refresh_at, now + 1)
            # A live node responds within `timeout`, so silence is no reason to give the next one more time.
            if now - began >= limit and (not has_timeout or isinstance(result, Response) or attempt > 3):
                wait *= 2
            if attempt:
                pause = backoff(attempt)
                # An attempt that starts just before the deadline could only make the outcome unknown.
                is_last = now + pause.seconds + 0.05 >= deadline
                yield Sleep(max(0, deadline - now)) if is_last else pause
                now = deadline if is_last else monotonic()
            attempt += 1
        # What a waiting write may have been granted expires by itself.
        raise self._give_up(may_be_applied and not (waits_until and self.is_closed), reason)

    def in_window(self, ticket: Ticket, call: Op[T], when_full: Callable[[float], Op[None]] | None = None) -> Op[T]:
        """Runs a write when its window admits it."""
        try:
            if not self.windows.enter(ticket):
                yield from self.await_admission(ticket, when_full)
            return (yield from call)
        finally:
            ticket.is_done = True
            self.windows.leave(ticket)

    def await_admission(self, ticket: Ticket, when_full: Callable[[float], Op[None]] | None) -> Op[None]:
        if when_full:
            yield from when_full(ticket.deadline)
        while not ticket.is_admitted:
            remaining = ticket.deadline - monotonic()
            if remaining <= 0 or self.is_closed:
                raise self._give_up(False, "An earlier write to the same key, log or atomic map is unfinished.")
            yield Sleep(min(remaining, REVIEW_INTERVAL), ticket.on_admission)
            if not ticket.is_admitted:
                self.windows.review(ticket)

    def suspect_node(self) -> None:
        """Checks the current node before the next call, but at most once per second."""
        self._refresh_at = min(self._refresh_at, self._refreshed_at + 1)

    def _give_up(self, may_be_applied: bool, reason: str) -> KVError:
        if self.is_closed:
            reason = "The client is closed."
        if may_be_applied:
            return UnknownOutcomeError(f"The write may have been applied. {reason}")
        return ClosedError(reason) if self.is_closed else UnavailableError(f"The call timed out. {reason}".strip())

    def _refresh(self, now: float, deadline: float) -> Op[None]:
        """Checks that the current node is still in the cluster's majority, and learns the other members."""
        self._refresh_at, self._refreshed_at = now + REFRESH_INTERVAL, now
        address = self.cluster.current
        data = f"GET /v1/cluster HTTP/1.1\r\n{address.headers}\r\n".encode()
        result = yield Request(address, data, None, False, GRACE, (now + deadline) / 2)
        if isinstance(result, Failure):
            self._refresh_at = monotonic() + 1
        elif result.status == 200:
            self.cluster.update(address, now, result, self._discover)

    def poll(self, path: str, query: str, wait: float, expected: Expectation, is_stream: bool = False,
             deadline: float | None = None) -> Op[Response]:
        """Sends a long poll or opens an event stream. Without a deadline, it retries until the client is closed."""
        while True:
            try:
                return (yield from self.call("GET", path, query, deadline or monotonic() + 2 * wait + self.timeout,
                                             None, has_timeout=False, wait=wait, is_stream=is_stream,
                                             expected=expected))
            except UnavailableError as error:
                if deadline or self.is_closed:
                    raise
                logger.warning("Still trying to read %s: %s", path, error)
