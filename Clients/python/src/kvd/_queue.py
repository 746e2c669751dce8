"""Job queues: the consumer groups of a log."""

import json
import math
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from time import monotonic
from typing import Any, Generic, Literal, TypeVar

from ._call import POLL_SECONDS, Call, Kind, check
from ._codec import decode, dumps, scanned_bytes
from ._effects import Emit, Items, Op, backoff
from ._http import Response, has_member, is_empty
from ._keys import integer
from ._log import LogOperations, parse_page
from ._methods import iteration, operation
from ._types import (
    Concern, Duration, check_name, concern_parameter, format_duration, parameter, parse_duration, seconds,
    ttl_parameters)

V = TypeVar("V")
J = TypeVar("J", bound="JobOperations[Any]")
# The state of a group is always written to a majority.
QueueConcern = Literal["majority", "synced"]

# Limits of the tickets in one request. Proxies commonly limit the request line to 8 KiB.
MAX_TICKETS = 256
MAX_TICKET_BYTES = 7000
_TAKE = Kind("queue", has_member("messages"), is_write=True)
_WAITING_TAKE = Kind(None, has_member("messages"), is_write=True)


@dataclass(frozen=True)
class QueueStatus:
    """The settings and figures of a queue. Times are in seconds."""

    timeout: float
    attempts: int
    trim: bool
    # Jobs that are neither finished nor dead, those of them that have been taken, and the age of the oldest.
    backlog: int
    taken: int
    age: float
    dead: int


def _parse_status(response: Response) -> QueueStatus:
    fields = json.loads(check(response).body)
    return QueueStatus(parse_duration(fields["timeout"]), fields["attempts"], fields["trim"], fields["backlog"],
                       fields["taken"], fields["age_ms"] / 1000, fields["dead"])


def _sync_parameter(concern: QueueConcern | None) -> str:
    if concern not in (None, "majority", "synced"):
        raise ValueError(f'The concern of a queue is "majority" or "synced", not {concern!r}.')
    return concern_parameter(concern) if concern == "synced" else ""


class Delivery(Generic[V]):
    """A message with its position in the log, and the number of times that it has been taken."""

    def __init__(self, queue: "QueueOperations[V, Any]", fields: dict[str, Any]) -> None:
        self.position: int = fields["position"]
        self.attempt: int = fields["attempt"]
        self._queue = queue
        self._data = scanned_bytes(fields)

    def __repr__(self) -> str:
        return f"<kvd.{type(self).__name__} {self.position}, attempt {self.attempt}>"

    @cached_property
    def value(self) -> V:
        """It is decoded on access, so a `DecodeError` does not affect other jobs."""
        return decode(self._queue._log._codec, self._data, self.position)


class DeadLetter(Delivery[V]):
    """A job that has used up its attempts."""


class JobOperations(Delivery[V]):
    def __init__(self, queue: "QueueOperations[V, Any]", fields: dict[str, Any]) -> None:
        super().__init__(queue, fields)
        self._ticket: str = fields["ticket"]
        self._core = queue._core
        self._runtime = queue._runtime

    @operation
    def done(self, *, concern: QueueConcern | None = None, timeout: Duration | None = None) -> Op[bool]:
        """Acknowledges the job. Returns False if it is stale: it has been taken again, or is a dead letter."""
        return not (yield from self._queue._update("done", [self], "", concern, timeout))

    @operation
    def retry(self, delay: Duration = 0, *, concern: QueueConcern | None = None, timeout: Duration | None = None
              ) -> Op[bool]:
        """Gives the job back, to be taken again after `delay`. Returns False if it is stale."""
        query = "&delay=" + format_duration(delay) if delay else ""
        return not (yield from self._queue._update("retry", [self], query, concern, timeout))

    @operation
    def touch(self, ttl: Duration | None = None, *, concern: QueueConcern | None = None,
              timeout: Duration | None = None) -> Op[bool]:
        """Holds the job for `ttl` from now on, or for the queue's timeout. Returns False if it is stale."""
        return not (yield from self._queue._update("touch", [self], ttl_parameters(ttl), concern, timeout))


class QueueOperations(Generic[V, J]):
    def __init__(self, log: LogOperations[V], group: str, job_type: type[J]) -> None:
        self.group = check_name(group)
        self._log = log
        self._core = log._core
        self._runtime = log._runtime
        self._job_type = job_type
        self._query = parameter("group", self.group)

    def __repr__(self) -> str:
        return f"<kvd.{type(self).__name__} {self.group} of {self._log.name}>"

    def _call(self, method: str, query: str, member: str | None, timeout: Duration | None, body: bytes = b"",
              needs_key: bool = False) -> Op[Response]:
        """`member` is a member of the expected response, or None if that is empty."""
        kind = Kind("queue", has_member(member) if member else is_empty, is_write=method != "GET",
                    has_timeout=method == "POST", wait=2)
        call = Call(kind, method, self._log._path, self._query + query, self._core.deadline(timeout), body=body)
        return self._core.write(call, self._log.name) if needs_key else self._core.call(call)

    @operation
    def create(self, *, timeout: Duration | None = None, attempts: int | None = None, trim: bool = True,
               start: int | Literal["now"] | None = None, concern: QueueConcern | None = None) -> Op[QueueStatus]:
        """Creates the queue, or changes its settings. It requires the role `admin`.

        Args:
            timeout: How long a worker holds a job; 30 seconds for a new queue. The call has the client's timeout.
            attempts: Deliveries after which a job becomes a dead letter; 5 for a new queue.
            trim: Whether the log deletes the messages that all its groups have finished.
            start: The first position of a new queue. By default it is that of the oldest message.
        """
        settings = {"timeout": None if timeout is None else format_duration(timeout), "attempts": attempts,
                    "trim": trim, "from": start}
        return _parse_status((yield from self._call(
            "PUT", _sync_parameter(concern), "backlog", None, body=dumps(settings).encode())))

    @operation
    def add(self, value: V, *, concern: Concern | None = None, timeout: Duration | None = None) -> Op[int]:
        """Appends a job to the log, and so to all its queues. Returns its position."""
        return self._log._append(value, concern, timeout)

    @operation
    def take(self, limit: int = 1, *, wait: Duration = 0, ttl: Duration | None = None,
             concern: QueueConcern | None = None, timeout: Duration | None = None) -> Op[list[J]]:
        """Takes up to `limit` jobs, oldest first, and holds them for `ttl` or the queue's timeout.

        It waits for the first job for up to `wait`, which may be `math.inf`. `timeout` does not include that time.
        """
        core = self._core
        query = self._query + "&op=take" + integer("limit", limit) + ttl_parameters(ttl) + _sync_parameter(concern)
        give_up_at = math.inf if wait == math.inf else monotonic() + (seconds(wait) if wait else 0)
        # With the same key, a retry gets the jobs of a response that was lost.
        header, attempt = core.ordinary_key(), 0
        while True:
            poll = max(0, min(POLL_SECONDS, give_up_at - monotonic()))
            with core.waiting_slot() as may_wait:
                call = Call(_TAKE, "POST", self._log._path, query, core.deadline(timeout))
                if poll and may_wait:
                    call.kind, call.deadline, call.waits_until = _WAITING_TAKE, call.deadline + poll, monotonic() + poll
                response = yield from core.write_with_key(call, header)
            _, messages = parse_page(check(response).body.decode())
            if messages or monotonic() >= give_up_at:
                return [self._job_type(self, message) for message in messages]
            if not may_wait:
                yield backoff(attempt := attempt + 1, give_up_at - monotonic())

    @operation
    def done(self, jobs: Iterable[J], *, concern: QueueConcern | None = None, timeout: Duration | None = None
             ) -> Op[list[J]]:
        """Acknowledges jobs together, and returns those that are stale. After an error the call can be repeated."""
        jobs = list(jobs)
        # A ticket does not name its log.
        if any((job._queue._log.name, job._queue.group) != (self._log.name, self.group) for job in jobs):
            raise ValueError("A job belongs to another queue.")
        size = min(MAX_TICKETS, MAX_TICKET_BYTES // max((len(job._ticket) + 1 for job in jobs), default=1))
        stale = []
        for start in range(0, len(jobs), size):
            stale += yield from self._update("done", jobs[start:start + size], "", concern, timeout)
        return stale

    def _update(self, action: str, jobs: list[J], query: str, concern: QueueConcern | None, timeout: Duration | None
                ) -> Op[list[J]]:
        """Returns the stale jobs. Updates are repeatable, so they need no idempotency key."""
        query += f"&{action}=" + ",".join(job._ticket for job in jobs) + _sync_parameter(concern)
        response = yield from self._call("POST", query, "stale", timeout)
        if response.status == 409 and response.code == "stale-ticket":
            return jobs
        stale = set(json.loads(check(response).body)["stale"])
        return [job for job in jobs if job.position in stale]

    @operation
    def status(self, *, timeout: Duration | None = None) -> Op[QueueStatus]:
        """Returns the queue's settings and figures."""
        return _parse_status((yield from self._call("GET", "", "backlog", timeout)))

    @iteration
    def dead_letters(self, *, timeout: Duration | None = None) -> Items[DeadLetter[V]]:
        """Iterates over the jobs that have used up their attempts. `timeout` applies to each page."""
        cursor: int | None = 0
        while cursor is not None:
            response = yield from self._call("GET", f"&state=dead&from={cursor}", "messages", timeout)
            page, messages = parse_page(check(response).body.decode())
            for message in messages:
                yield Emit(DeadLetter(self, message))
            cursor = page["next"]

    @operation
    def requeue(self, limit: int | None = None, *, concern: QueueConcern | None = None,
                timeout: Duration | None = None) -> Op[int]:
        """Gives all dead letters, or the oldest `limit`, their attempts again. Returns their number."""
        return self._remove_dead("requeue", limit, concern, timeout)

    @operation
    def discard(self, limit: int | None = None, *, concern: QueueConcern | None = None,
                timeout: Duration | None = None) -> Op[int]:
        """Deletes all dead letters, or the oldest `limit`, and returns their number. `timeout` applies to each page."""
        total = 0
        while count := (yield from self._remove_dead("discard", limit and limit - total, concern, timeout)):
            total += count
            if total == limit:
                break
        return total

    def _remove_dead(self, action: str, limit: int | None, concern: QueueConcern | None, timeout: Duration | None
                     ) -> Op[int]:
        query = f"&op={action}" + integer("limit", limit) + _sync_parameter(concern)
        response = yield from self._call("POST", query, "count", timeout, needs_key=True)
        return int(json.loads(check(response).body)["count"])

    @operation
    def delete(self, *, concern: QueueConcern | None = None, timeout: Duration | None = None) -> Op[None]:
        """Deletes the queue and its dead letters, but not the log. It requires the role `admin`."""
        response = yield from self._call("DELETE", _sync_parameter(concern), None, timeout, needs_key=True)
        if response.status != 404:
            check(response)
