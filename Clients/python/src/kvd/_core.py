"""Deadlines, retries and idempotency keys: what every call has in common."""

import contextlib
import os
import ssl
import threading
import weakref
from collections.abc import Callable, Iterator
from time import monotonic
from typing import TypeVar

from ._call import FIRST_ATTEMPT, Call, Kind, check_repetition, is_retryable
from ._cluster import CURRENT_VERSION, TIMED_RESULTS_VERSION, Address, Cluster, is_ip_address
from ._effects import Failure, Op, Request, Runtime, Sleep, backoff
from ._errors import ClosedError, KVError, UnavailableError, UnknownOutcomeError, with_code
from ._events import CallReport, logger
from ._http import Response
from ._jobs import Jobs
from ._monitor import Monitor
from ._recent import RecentWrites
from ._ring import Ring
from ._session import Reservation, Sessions
from ._types import Duration, Mode, seconds

T = TypeVar("T")

# A node that stays silent for this much longer than it may counts as failed. Unlike a check on a second connection,
# this works behind a load balancer.
GRACE = 1.0
# A load balancer may choose a silent node again, so the first retries of a short call use a short timeout.
# These are the number of such retries, and the seconds of both their wait and their grace.
QUICK_RETRIES = 8
QUICK_WAIT = 0.2
# An attempt gets another second for each of these bytes in its body.
BYTES_PER_SECOND = 8 << 20
# After each attempt without a response, the node may be silent for another second for each of these bytes. Buffers hide
# the progress of a body on a slow link.
SLOW_BYTES_PER_SECOND = 256 << 10
MAX_GROUPED_BYTES = 16 << 10
# Seconds after its last response for which an owner gets requests. Then it is checked first, in the background.
TRUSTED_OWNER = 20.0
# A read that a cut-off node has served is repeated this often. If that does not help, none is for these seconds.
CUT_OFF_REPEATS = 2
CUT_OFF_PAUSE = 2.0
# Waits for locks and jobs that have a connection each. Further callers poll.
MAX_WAITING = 128


class Attempts:
    """What a call has learned from the attempts that have failed."""

    def __init__(self) -> None:
        self.count = self.refusals = self.cut_off_responses = self.quick_retries = 0
        self.may_be_applied = False
        self.reason = ""
        self.code = UnavailableError.code
        # The response of a cut-off node, which is returned unless a better one arrives.
        self.stale: Response | None = None

    def next_limits(self, call: Call, address: Address, was_silent: bool, wait: float, grace: float
                    ) -> tuple[float, float]:
        """Returns the wait and the grace that follow an attempt which has used up its time."""
        kind = call.kind
        is_short = kind.wait == FIRST_ATTEMPT and not call.waits_until and len(call.body) <= MAX_GROUPED_BYTES
        if is_short and kind.has_timeout and call.is_repeatable and not address.is_direct \
                and self.quick_retries < QUICK_RETRIES:
            self.quick_retries += 1
            return QUICK_WAIT, QUICK_WAIT
        if not was_silent:
            return wait * 2, grace
        # A live node responds within `timeout`, so silence is at first no reason to give the next one more time.
        if not kind.has_timeout or self.count > 3:
            wait *= 2
        return max(wait, kind.wait), max(grace, GRACE) + len(call.body) / SLOW_BYTES_PER_SECOND


class Core:
    def __init__(self, cluster: Cluster, timeout: Duration, tls: ssl.SSLContext | None, server_name: str | None,
                 is_idempotent: bool, on_call: Callable[[CallReport], object] | None) -> None:
        self.cluster = cluster
        self.timeout = seconds(timeout)
        self.tls = tls
        self.is_idempotent = is_idempotent
        self.on_call = on_call
        self.is_closed = False
        # Threads update these without a lock, so they may be slightly too low.
        self.requests = self.retries = 0
        self.writes = RecentWrites()
        self.ring = Ring(cluster, self.writes)
        # A reference cycle with the runtime would keep the sockets of an abandoned client open.
        self.runtime: Callable[[], Runtime | None] = lambda: None
        self.monitor = Monitor(cluster, self.ring, self._spawn)
        cluster.on_new_cluster += self.writes.clear, self.monitor.forget_cluster
        # The modes of maps, as far as they are known. None while one is being looked up.
        self.modes: dict[str, Mode | None] = {}
        # By process id, since a fork may copy a lock while it is held.
        self._fork_locks: dict[int, threading.RLock] = {}
        self._server_name = server_name
        self._accepts_cut_off_until = 0.0
        self._start_process()

    def attach(self, runtime: Runtime) -> None:
        self.runtime = weakref.ref(runtime)

    def _spawn(self, operation: Op[None]) -> None:
        if not self.is_closed and (runtime := self.runtime()):
            runtime.spawn(operation)

    def close(self) -> None:
        self.check_process()
        self.is_closed = True
        self.monitor.close()
        self.sessions.waiters.wake_all()

    # Forks

    def _start_process(self) -> None:
        self._process = object()
        self.sessions = Sessions()
        self.jobs = Jobs()
        self._waiting: set[object] = set()
        self._pid = os.getpid()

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
        self.writes.lock = threading.RLock()
        self.modes = {name: mode for name, mode in self.modes.items() if mode}
        self.monitor.after_fork()
        self.cluster.reshuffle()
        if runtime := self.runtime():
            runtime.after_fork()
        self._start_process()

    # Options

    def server_name(self, host: str, is_configured: bool) -> str:
        """A discovered node has a DNS name only if it advertises one."""
        return self._server_name or (host if is_configured or not is_ip_address(host) else self.cluster.first.host)

    def deadline(self, timeout: Duration | None) -> float:
        return monotonic() + (self.timeout if timeout is None else seconds(timeout))

    @contextlib.contextmanager
    def waiting_slot(self) -> Iterator[bool]:
        """Yields whether a request may wait on a connection of its own."""
        waiting, slot = self._waiting, object()
        try:
            if len(waiting) < MAX_WAITING:
                waiting.add(slot)
            yield slot in waiting
        finally:
            waiting.discard(slot)

    # Writes

    def write(self, call: Call, name: str) -> Op[Response]:
        """Sends a write to the map or log `name` with a session key."""
        return self._in_session(call, name, 1, self.call)

    def write_batch(self, call: Call, name: str, writes: int, send: Callable[[Call], Op[T]]) -> Op[T]:
        """Sends a batch with a session key. It waits for its turn without one, or that would acknowledge nothing."""
        if not self.is_idempotent:
            return (yield from self._in_session(call, name, writes, send))
        batches, ticket = self.sessions.batches, object()
        try:
            if not (yield from batches.enter(ticket, call.deadline, lambda: self.is_closed)):
                raise self._give_up(False, "Too many earlier writes are unfinished.")
            return (yield from self._in_session(call, name, writes, send))
        finally:
            batches.leave(ticket)

    def _in_session(self, call: Call, name: str, writes: int, send: Callable[[Call], Op[T]]) -> Op[T]:
        """Gives a write of `writes` keys a session key, which is acknowledged after `send` has returned."""
        if not self.monitor.is_ready:
            yield from self.connect(call.deadline)
        if not self.is_idempotent:
            call.is_repeatable = False
            return (yield from send(call))
        sessions = self.sessions
        reservation = self.try_session(call, name, writes) or (yield from self._await_session(call, name, writes))
        try:
            return (yield from send(call))
        finally:
            sessions.end(reservation)

    def try_session(self, call: Call, name: str, writes: int) -> Reservation | None:
        """Adds a session key to the call. Returns None if that is not possible now."""
        if not self.is_idempotent or not self.monitor.is_ready:
            return None
        return self.sessions.begin(call, name, writes, self.cluster.version < TIMED_RESULTS_VERSION)

    def _await_session(self, call: Call, name: str, writes: int) -> Op[Reservation]:
        waiters, is_legacy = self.sessions.waiters, self.cluster.version < TIMED_RESULTS_VERSION
        while not self.is_closed and (remaining := call.deadline - monotonic()) > 0:
            # The limit covers a wakeup that was lost to a race or a cancellation.
            yield from waiters.wait(min(remaining, 0.1 if is_legacy else 2))
            if reservation := self.try_session(call, name, writes):
                if is_legacy:
                    # The end of the oldest write may have admitted many.
                    waiters.wake_one()
                return reservation
        raise self._give_up(False, "Too many earlier writes are unfinished.")

    def ordinary_key(self) -> str:
        """Returns the header for a write that could hold back acknowledgements, or be applied after its response.

        It is empty if the client sends no idempotency keys.
        """
        return self.sessions.ordinary_key() if self.is_idempotent else ""

    def reserve_key(self, name: str, deadline: float) -> Op[tuple[str, Callable[[], None]]]:
        """Returns a header for `write_with_key` on the map `name`, and a function that acknowledges the result.

        Until then, the write can be repeated, for up to one timeout after `deadline`. Like other writes, it gets a
        session key unless the map is checked.
        """
        if not self.is_idempotent or self.modes.get(name) == "checked":
            return self.ordinary_key(), lambda: None
        if not self.monitor.is_ready:
            yield from self.connect(deadline)
        sessions, call = self.sessions, Call(Kind(None), "", "", "", deadline)
        reservation = self.try_session(call, name, 1) or (yield from self._await_session(call, name, 1))
        sessions.extend(reservation, deadline + self.timeout)
        return call.headers, lambda: sessions.end(reservation)

    def write_with_key(self, call: Call, header: str) -> Op[Response]:
        """Sends a write with a header from `ordinary_key` or `reserve_key`."""
        call.headers += header
        call.is_repeatable = bool(header)
        return self.call(call)

    # Calls

    def connect(self, deadline: float) -> Op[None]:
        """Waits for the first response of a node, which tells the features of the cluster."""
        yield from self.monitor.connect(deadline, lambda: self.is_closed)
        if not self.monitor.is_ready:
            self.monitor.run(monotonic())
            address = max(self.cluster.configured, key=lambda each: each.failed_at)
            raise self._give_up(False, f"{address.name}: {address.reason}")

    def call(self, call: Call) -> Op[Response]:
        """Sends a request until there is a final response, and returns that."""
        cluster, monitor, kind = self.cluster, self.monitor, call.kind
        if not monitor.is_ready:
            yield from self.connect(call.deadline)
        now, cluster_id, wait, grace = monotonic(), cluster.id, kind.wait, GRACE
        # Small requests share one timeout, so that the socket can keep it.
        if len(call.body) > MAX_GROUPED_BYTES:
            wait += len(call.body) / BYTES_PER_SECOND
        address = call.owner or cluster.current
        if address is not cluster.current and (address.is_suspect or now > address.succeeded_at + TRUSTED_OWNER):
            address.is_wanted, address = True, cluster.current
        failed: Attempts | None = None
        while now < call.deadline and not self.is_closed:
            if now >= monitor.due:
                monitor.run(now)
            # Ends before the deadline, so that the node can still report that the write was not applied.
            limit = wait if wait < (call.deadline - now) * 0.8 else (call.deadline - now) * 0.8
            has_key_parameter = cluster.version >= CURRENT_VERSION
            data = call.format(address, limit, now, has_key_parameter)
            request = Request(address, data, kind.lane, kind.is_grouped and not address.is_http_proxy, limit + grace,
                              call.deadline, kind.is_stream)
            if kind.is_grouped and len(data) > MAX_GROUPED_BYTES:
                request.is_grouped, request.lane = False, "large"
            if call.waits_until:
                request.silence += max(0, call.waits_until - now)
                request.deadline = max(call.deadline, call.waits_until + GRACE)
            self.requests += 1
            result: Response | Failure = yield request
            began, now = now, monotonic()
            if call.waits_until and (isinstance(result, Response) or result.was_sent):
                call.deadline = min(request.deadline, call.deadline + now - began)
                began = max(began, min(now, call.waits_until))
            if isinstance(result, Failure):
                failed = self._note_failure(call, address, result, failed or Attempts())
            elif call.waits_until and result.needs_upgrade:
                return result
            elif (result.status >= 400 or not result.tag) and is_retryable(result, kind.expected):
                failed = self._note_refusal(call, address, result, failed or Attempts())
            elif result.status == 400 and call.key and has_key_parameter and result.is_from_old_node:
                # A load balancer has chosen an older node.
                cluster.version, failed = TIMED_RESULTS_VERSION, failed or Attempts()
            elif not kind.is_write and result.is_cut_off:
                failed = failed or Attempts()
                if not self._note_cut_off(address, result, failed):
                    return result
            else:
                if address.is_suspect or not address.is_connected:
                    cluster.succeed(address, now)
                address.succeeded_at = now
                if failed and failed.may_be_applied:
                    check_repetition(result)
                return result
            if failed.stale and failed.stale is not result or failed.may_be_applied and not call.is_repeatable:
                break
            if now - began >= limit:
                wait, grace = failed.next_limits(call, address, isinstance(result, Failure), wait, grace)
            now = yield from self._pause(call, failed)
            is_avoided = failed.stale or failed.refusals and failed.refusals % 2 == 0
            address = cluster.alternative(address) if is_avoided else cluster.current
            if cluster.id != cluster_id:
                call.minimum = ""
        return self._end(call, failed or Attempts())

    def _note_failure(self, call: Call, address: Address, failure: Failure, failed: Attempts) -> Attempts:
        failed.may_be_applied |= call.kind.is_write and failure.was_sent
        failed.refusals += failed.refusals > 0
        now = monotonic()
        if now < call.deadline or not failed.reason:
            failed.reason = f"{address.name}: {failure.reason}"
        if address.is_suspect:
            self.monitor.suspect(address)
            self.monitor.run(now)
        return failed

    def _note_refusal(self, call: Call, address: Address, response: Response, failed: Attempts) -> Attempts:
        if response.subscription:
            response.subscription.close()
        failed.reason = response.reason
        failed.code = response.code if response.status in (429, 503) else UnavailableError.code
        failed.may_be_applied |= call.kind.is_write and (response.status == 504 or not response.is_from_node)
        failed.refusals += 1
        if failed.refusals > 1 and not address.is_direct:
            # Behind a load balancer, a new connection may reach a node that can serve the call.
            address.generation += 1
        self.monitor.suspect(address)
        self.monitor.run(monotonic())
        return failed

    def _note_cut_off(self, address: Address, response: Response, failed: Attempts) -> bool:
        """Returns whether to repeat the read elsewhere."""
        now = monotonic()
        self.monitor.suspect(address)
        self.monitor.run(now)
        if response.subscription or now < self._accepts_cut_off_until:
            return False
        failed.cut_off_responses += 1
        if failed.cut_off_responses > CUT_OFF_REPEATS:
            self._accepts_cut_off_until = now + CUT_OFF_PAUSE
            return False
        failed.stale, failed.reason = response, f"{address.name} is cut off."
        if not address.is_direct:
            address.generation += 1
        return True

    def _pause(self, call: Call, failed: Attempts) -> Op[float]:
        """Waits before a retry, and returns the time."""
        logger.debug("Retrying %s %s: %s", call.method, call.path, failed.reason)
        failed.count += 1
        now = monotonic()
        if failed.count > 1 and not failed.stale:
            pause = backoff(failed.count - 1)
            # An attempt that starts just before the deadline could only make the outcome unknown.
            if now + pause.seconds + 0.05 >= call.deadline:
                yield Sleep(max(0, call.deadline - now))
                return call.deadline
            yield pause
            now = monotonic()
        self.retries += now < call.deadline
        return now

    def _end(self, call: Call, failed: Attempts) -> Response:
        """Ends a call that has got no final response."""
        if failed.stale:
            self._accepts_cut_off_until = monotonic() + CUT_OFF_PAUSE
            return failed.stale
        # What a waiting write may have been granted expires by itself.
        error = self._give_up(failed.may_be_applied and not (call.waits_until and self.is_closed), failed.reason)
        raise with_code(error, failed.code) if type(error) is UnavailableError else error

    def _give_up(self, may_be_applied: bool, reason: str) -> KVError:
        if self.is_closed:
            reason = "The client is closed."
        if may_be_applied:
            return UnknownOutcomeError(f"The write may have been applied. {reason}")
        return ClosedError(reason) if self.is_closed else UnavailableError(f"The call timed out. {reason}".strip())

    def poll(self, kind: Kind, path: str, query: str, deadline: float | None = None, headers: str = ""
             ) -> Op[Response]:
        """Sends a long poll or opens an event stream. Without a deadline, it retries until the client is closed."""
        while True:
            try:
                return (yield from self.call(
                    Call(kind, "GET", path, query, deadline or monotonic() + 2 * kind.wait + self.timeout, headers)))
            except UnavailableError as error:
                if deadline or self.is_closed:
                    raise
                logger.warning("Still trying to read %s: %s", path, error)
