"""Deadlines, retries and idempotency keys: what every call has in common."""

import itertools
import os
import random
import ssl
import threading
from collections.abc import Iterable
from time import monotonic
from typing import Any

from ._cluster import Cluster, logger
from ._effects import Failure, Op, Request, Sleep
from ._errors import ClosedError, KVError, UnavailableError, UnknownOutcomeError, refusal
from ._http import Response
from ._types import Duration, Revision, seconds

# Seconds that a node may take for the first attempt of a call. It doubles with each attempt that uses it up.
FIRST_ATTEMPT = 1.0
# A node that stays silent for this much longer than it may counts as failed. Unlike a probe on a second connection,
# this works behind a load balancer.
GRACE = 1.0
# An attempt gets another second for each of these bytes in its body.
BYTES_PER_SECOND = 8 << 20
MAX_GROUPED_BYTES = 16 << 10
MAX_BACKOFF = 0.5
REFRESH_INTERVAL = 10.0
RECENT_WRITES = 16384
# 408 and 502 come from proxies.
RETRYABLE = frozenset((408, 429, 502, 503, 504))


def backoff(attempt: int) -> Sleep:
    return Sleep(min(MAX_BACKOFF, 0.01 * 2 ** min(attempt, 10)) * random.uniform(0.5, 1))


def check(response: Response) -> Response:
    if response.status >= 300:
        raise refusal(response.status, response.reason)
    return response


class RecentWrites:
    """The revisions of the client's latest writes, by a hash of map and key, so that it can read them on any node."""

    def __init__(self) -> None:
        self.lock = threading.RLock()
        # Counts the calls of `record`.
        self.version = 0
        self._new: dict[int, str] = {}
        self._old: dict[int, str] = {}

    def get(self, slot: int) -> str | None:
        """Returns a revision, which ends with "!" if the key was deleted."""
        return self._new.get(slot) or self._old.get(slot)

    def get_many(self, keys: list[str], salt: int) -> list[str | None]:
        new, old = self._new.get, self._old.get
        return [new(slot := hash(key) ^ salt) or old(slot) for key in keys] if self.version else []

    def record(self, revisions: Iterable[tuple[int, str]], version: int) -> None:
        """`version` is that from before the write. If it has changed, concurrent writes may have later revisions."""
        with self.lock:
            if version != self.version:
                revisions = [(slot, new) for slot, new in revisions if not is_before(new, self.get(slot))]
            self.version += 1
            self._new.update(revisions)
            if len(self._new) > RECENT_WRITES:
                self._old = self._new
                self._new = {}

    def forget(self, slot: int) -> None:
        self._new.pop(slot, None)
        self._old.pop(slot, None)


def is_before(revision: str, other: str | None) -> bool:
    if other is None:
        return False
    first, second = Revision.parse(revision.rstrip("!")), Revision.parse(other.rstrip("!"))
    return first.partition == second.partition and first < second


class Core:
    def __init__(self, cluster: Cluster, timeout: Duration, tls: ssl.SSLContext | None, server_name: str | None,
                 discover: bool) -> None:
        self.cluster = cluster
        self.timeout = seconds(timeout)
        self.tls = tls
        self.is_closed = False
        # For the maps whose mode is known: whether workers check their writes.
        self.is_checked: dict[str, bool] = {}
        # Changes in the child of a fork.
        self.process = object()
        self._server_name = server_name
        self._discover = discover
        self._refresh_at = 0.0
        self._writes = RecentWrites()
        self._writes_cluster: str | None = None
        self._key_prefix = os.urandom(12).hex()
        self._key_numbers = itertools.count()

    def after_fork(self) -> None:
        self.process = object()
        self._key_prefix = os.urandom(12).hex()
        self._writes.lock = threading.RLock()

    @property
    def writes(self) -> RecentWrites:
        if self._writes_cluster != self.cluster.id:
            if self._writes_cluster is not None:
                self._writes = RecentWrites()
            self._writes_cluster = self.cluster.id
        return self._writes

    def server_name(self, host: str, is_configured: bool) -> str:
        return self._server_name or (host if is_configured else self.cluster.first.host)

    def deadline(self, timeout: Duration | None) -> float:
        return monotonic() + (self.timeout if timeout is None else seconds(timeout))

    def idempotency_key(self) -> str:
        return f"Idempotency-Key: {self._key_prefix}{next(self._key_numbers):x}\r\n"

    def call(self, method: str, path: str, query: str, deadline: float, lane: str | None, headers: str = "",
             body: bytes = b"", *, is_grouped: bool = False, has_timeout: bool = True, wait: float = FIRST_ATTEMPT
             ) -> Op[Response]:
        """Like `attempts`, but returns only the response. All methods except GET count as writes."""
        response: Response = (yield from self.attempts(method, path, query, deadline, lane, headers, body,
                                                       method != "GET", is_grouped, has_timeout, wait))[0]
        return response

    def attempts(self, method: str, path: str, query: str, deadline: float, lane: str | None, headers: str,
                 body: bytes, is_write: bool, is_grouped: bool = False, has_timeout: bool = True,
                 wait: float = FIRST_ATTEMPT, is_stream: bool = False) -> Op[tuple[Any, bool]]:
        """Sends a request until there is a final response. Returns that, and whether an earlier attempt may have been
        applied.

        Each parameter in `query` starts with "&". `has_timeout` is whether the route accepts that parameter, and `wait`
        how long the node may need. A write must be idempotent, or have an idempotency key in `headers`.
        """
        cluster = self.cluster
        now = monotonic()
        if now >= self._refresh_at and not self.is_closed:
            yield from self._refresh(now, deadline)
            now = monotonic()
        if method != "GET":
            headers += f"Content-Length: {len(body)}\r\n"
            wait += len(body) / BYTES_PER_SECOND
        may_be_applied = False
        reason = ""
        refusals = 0
        for attempt in itertools.count():
            if self.is_closed or now >= deadline:
                break
            address = cluster.alternative() if refusals and refusals % 2 == 0 else cluster.current
            parameters = query
            # Ends before the deadline, so that the node can still report that the write was not applied.
            limit = min(wait, (deadline - now) * 0.8)
            if has_timeout:
                parameters += f"&timeout={min(int(limit * 1000) + 1, 86_400_000)}ms"
            target = path + "?" + parameters[1:] if parameters else path
            data = f"{method} {target} HTTP/1.1\r\n{address.headers}{headers}\r\n".encode() + body
            if is_grouped and len(data) > MAX_GROUPED_BYTES:
                is_grouped, lane = False, f"{lane} large"
            result = yield Request(address, data, lane, is_grouped, limit + GRACE, deadline, is_stream)
            began, now = now, monotonic()
            if isinstance(result, Failure):
                may_be_applied |= is_write and result.was_sent
                if now < deadline or not reason:
                    reason = f"{address.name}: {result.reason}"
                refusals += refusals > 0
            elif isinstance(result, Response) and result.status in RETRYABLE:
                reason = result.reason
                is_from_node = result.header(b"content-type") == "application/problem+json"
                may_be_applied |= is_write and (result.status == 504 or not is_from_node)
                refusals += 1
                if refusals > 1:
                    # Behind a load balancer, a new connection may reach a node that can serve the call.
                    address.generation += 1
            else:
                address.failures, cluster.succeeded_at = 0, now
                if refusals and address.is_configured:
                    cluster.current = address
                # Nodes do not remember these responses, so they say nothing about an earlier attempt.
                if may_be_applied and (result.status >= 500 or result.status in (401, 403)):
                    raise UnknownOutcomeError(f"An earlier attempt may have been applied. {result.reason}")
                return result, may_be_applied
            logger.debug("Retrying %s %s: %s", method, path, reason)
            self._refresh_at = min(self._refresh_at, now + 1)
            if now - began >= limit:
                wait *= 2
            if attempt:
                pause = backoff(attempt)
                # An attempt that starts just before the deadline could only make the outcome unknown.
                is_last = now + pause.seconds + 0.05 >= deadline
                yield Sleep(max(0, deadline - now)) if is_last else pause
                now = deadline if is_last else monotonic()
        raise self._give_up(may_be_applied, reason)

    def _give_up(self, may_be_applied: bool, reason: str) -> KVError:
        if self.is_closed:
            reason = "The client is closed."
        if may_be_applied:
            return UnknownOutcomeError(f"The write may have been applied. {reason}")
        return ClosedError(reason) if self.is_closed else UnavailableError(f"The call timed out. {reason}".strip())

    def _refresh(self, now: float, deadline: float) -> Op[None]:
        """Checks that the current node is still in the cluster's majority, and learns the other members."""
        self._refresh_at = now + REFRESH_INTERVAL
        address = self.cluster.current
        data = f"GET /v1/cluster HTTP/1.1\r\n{address.headers}\r\n".encode()
        result = yield Request(address, data, None, False, GRACE, (now + deadline) / 2)
        if isinstance(result, Failure):
            self._refresh_at = monotonic() + 1
        elif result.status == 200:
            self.cluster.update(address, now, result, self._discover)

    def poll(self, path: str, query: str, wait: float, is_stream: bool = False, deadline: float | None = None
             ) -> Op[Any]:
        """Sends a long poll or opens an event stream. Without a deadline, it retries until the client is closed."""
        while True:
            try:
                return (yield from self.attempts(
                    "GET", path, query, deadline or monotonic() + 2 * wait + self.timeout, None, "", b"", False,
                    has_timeout=False, wait=wait, is_stream=is_stream))[0]
            except UnavailableError as error:
                if deadline or self.is_closed:
                    raise
                logger.warning("Still trying to read %s: %s", path, error)
