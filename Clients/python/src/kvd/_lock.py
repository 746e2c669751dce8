"""A fair lock with a lease that is renewed in the background."""

import asyncio
import contextlib
import itertools
import json
import math
import os
import socket
import threading
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._call import POLL_SECONDS, Call, Kind, check
from ._clock import uptime
from ._codec import TEXT_TYPE, dumps
from ._effects import Invoke, Op, Sleep, backoff
from ._errors import ClosedError, KVError, LockLostError, RefusedError, UnavailableError
from ._events import logger
from ._http import Response
from ._keys import KeyOperations, revision_of
from ._methods import cleanup, operation
from ._types import Duration, Revision, check_key, seconds, ttl_parameters

# Seconds that a request gets even if the timeout of `acquire` ends sooner.
MIN_REQUEST_TIME = 1.0
# Seconds that one request waits. The next one joins the end of the line, but gets past a silent node behind a proxy.
MAX_WAIT = 300.0
# Seconds that the renewal sleeps at most. Timers stand still while the machine is suspended.
MAX_SLEEP = 1.0

# It has no lane, where it could block the holder's renewal or release.
_WAITING_WRITE = Kind(None, is_write=True)
_POLL = Kind(None, has_timeout=False, wait=POLL_SECONDS)


@dataclass
class Lease:
    revision: Revision
    # In `uptime`, and measured from before the request, so it is never later than the key's expiry.
    valid_until: float
    process: object
    # The thread or task that has acquired the lock.
    holder: Callable[[], object]
    # The cluster that last confirmed it. A new one may have lost it.
    cluster: str | None = None
    cancel_renewal: Callable[[], object] = lambda: None
    # Whether it was released, or its loss was reported.
    has_ended: bool = False

    @property
    def is_holder_running(self) -> bool:
        holder = self.holder()
        if isinstance(holder, asyncio.Task):
            return not holder.done()
        return isinstance(holder, threading.Thread) and holder.is_alive()

    @property
    def needs_no_reference(self) -> bool:
        """Whether the lock is renewed although the program has dropped it, as one does that holds it until it exits.

        Other threads than the main one do not count: in a pool they outlive a job that has failed.
        """
        holder = self.holder()
        return isinstance(holder, asyncio.Task) and not holder.done() or holder is threading.main_thread()


def _caller() -> object:
    """Returns the current task, or else the current thread."""
    try:
        task = asyncio.current_task()
    except RuntimeError:
        task = None
    return task or threading.current_thread()


@contextlib.contextmanager
def keeping_cancellation(pending: BaseException | None) -> Iterator[None]:
    """An error of `release` must not replace a cancellation, since the caller may handle that error and continue."""
    try:
        yield
    except KVError as error:
        if pending is None or isinstance(pending, Exception):
            raise
        logger.warning("Could not release a lock: %s", error)


class LockOperations:
    def __init__(self, keys: KeyOperations[Any], key: str, ttl: Duration, holder: str | None = None,
                 on_lost: Callable[[], object] | None = None) -> None:
        self._keys = keys
        self._core = keys._core
        self._runtime = keys._runtime
        self._key = check_key(key)
        key.encode()
        self._ttl = seconds(ttl)
        self._name = holder
        self._on_lost = on_lost
        self._lease: Lease | None = None
        # Threads or tasks that share this object, and lost the lock to another of them, must not see its lease.
        self._lost: weakref.WeakKeyDictionary[object, Lease] = weakref.WeakKeyDictionary()
        # Those whose last attempt has failed or that have released it, with the lease of another at that time.
        self._outsiders: weakref.WeakKeyDictionary[object, Lease | None] = weakref.WeakKeyDictionary()

    @property
    def token(self) -> Revision:
        """The fencing token. Each later holder has a greater one."""
        return self._held().revision

    @property
    def is_held(self) -> bool:
        """False once the lock may have expired, and for a thread or task whose own attempt has failed."""
        lease = self._own()
        # A holder that has ended may have acted for the caller, as the task of `asyncio.wait_for` does.
        if lease is None or _caller() in self._outsiders and lease.is_holder_running:
            return False
        return (lease.process is self._core.process and uptime() < lease.valid_until
                and lease.cluster == self._core.cluster.id)

    def _own(self) -> Lease | None:
        lease, caller = self._lease, _caller()
        return self._lost.get(caller) or (None if self._outsiders.get(caller) is lease else lease)

    def _take_over(self, lease: Lease) -> None:
        with self._core.writes.lock:
            if previous := self._lease:
                previous.cancel_renewal()
                self._report_loss(previous)
                if holder := previous.holder():
                    self._lost[holder] = Lease(previous.revision, 0, previous.process, previous.holder)
            self._lease = lease
            self._lost.pop(lease.holder(), None)
            self._outsiders.pop(lease.holder(), None)

    def _exclude(self, caller: object) -> None:
        lease = self._lease
        if not lease or lease.holder() is not caller:
            self._outsiders[caller] = lease

    def _deadline(self, give_up_at: float) -> float:
        deadline = self._core.deadline(None)
        return min(deadline, max(give_up_at, monotonic() + MIN_REQUEST_TIME)) if give_up_at else deadline

    def _held(self) -> Lease:
        lease = self._own()
        if lease is None or lease.process is not self._core.process:
            raise RuntimeError(f"The lock {self._key!r} has not been acquired.")
        return lease

    @operation
    def holder(self, *, timeout: Duration | None = None) -> Op[str | None]:
        """Returns the name of the current holder, or None if the lock is free."""
        response = yield from self._keys._read(self._key, "linearizable", self._core.deadline(timeout))
        if response.status == 404:
            return None
        # Other clients may store the name as plain text.
        text = check(response).body.decode(errors="replace")
        try:
            return str(json.loads(text)) if text.startswith('"') else text
        except ValueError:
            return text

    @operation
    def acquire(self, blocking: bool = True, timeout: Duration | None = None) -> Op[bool]:
        """Waits in line for the lock, for at most `timeout` if that is given. Returns whether it was acquired."""
        if not blocking or timeout == 0:
            give_up_at = 0.0
        else:
            give_up_at = math.inf if timeout is None else self._core.deadline(timeout)
        return self._acquire(give_up_at)

    def _acquire(self, give_up_at: float) -> Op[bool]:
        caller = _caller()
        try:
            for attempt in itertools.count():
                with self._core.waiting_slot() as may_wait:
                    acquired = yield from self._attempt(give_up_at, may_wait)
                    if acquired or monotonic() >= give_up_at:
                        break
                    if acquired is None and may_wait:
                        yield from self._await_change(give_up_at)
                if not may_wait:
                    yield from self._poll(give_up_at, attempt)
            return bool(acquired)
        finally:
            self._exclude(caller)

    def _poll(self, give_up_at: float, attempt: int) -> Op[None]:
        """Waits without a connection of its own, until the lock is free or another waiter has given up its slot."""
        while monotonic() < give_up_at:
            yield backoff(attempt := attempt + 1, give_up_at - monotonic())
            with self._core.waiting_slot() as may_wait:
                if may_wait:
                    return
            if (yield from self._keys._read(self._key, None, self._deadline(give_up_at))).status != 200:
                return

    def _attempt(self, give_up_at: float, may_wait: bool) -> Op[bool | None]:
        """Returns whether the lock was acquired, or None if it is taken and the request did not wait."""
        began, deadline, pid = uptime(), self._deadline(give_up_at), os.getpid()
        idempotency_key, acknowledge = yield from self._core.reserve_key(self._keys.name, deadline)
        lease, is_withdrawing = None, False
        try:
            # A wait of 0 can use a session key, and unlike a plain write does not overtake the waiters.
            waited = (yield from self._wait_in_line(idempotency_key, deadline, 0)) if give_up_at and may_wait else None
            if waited and waited.status == 412:
                acknowledge()
                idempotency_key, wait = self._core.ordinary_key(), min(give_up_at - monotonic(), MAX_WAIT)
                waited = yield from self._wait_in_line(idempotency_key, self._deadline(give_up_at), wait)
                deadline = self._deadline(give_up_at)
            response = waited or (yield from self._create(idempotency_key, deadline))
            if response.status == 412:
                return False if waited else None
            lease = Lease(revision_of(response), began + self._ttl, self._core.process, weakref.ref(_caller()),
                          self._core.cluster.id)
            # After a long wait, little of the lease may be certain. On a slow link, no renewal leaves half of it.
            margin = self._ttl / 2
            while lease.valid_until and uptime() > lease.valid_until - margin:
                yield from self._renew(lease, self._deadline(give_up_at))
                margin = 0
            if not lease.valid_until:
                return False
            lease.cancel_renewal = self._runtime.spawn(_keep(self, lease))
            self._take_over(lease)
            return True
        except BaseException as error:
            # The child of a fork finalizes calls that continue in its parent.
            if pid != os.getpid():
                raise
            if lease:
                lease.has_ended, lease.valid_until = True, 0
                self._clean_up(self._delete(lease.revision))
            elif idempotency_key and not isinstance(error, (RefusedError, UnavailableError)):
                self._clean_up(self._withdraw(idempotency_key, acknowledge))
                # The withdrawal needs the result, and acknowledges it.
                is_withdrawing = True
            raise
        finally:
            if not is_withdrawing:
                acknowledge()

    def _value(self) -> bytes:
        return dumps(f"{socket.gethostname()}:{os.getpid()}" if self._name is None else self._name).encode()

    def _wait_in_line(self, idempotency_key: str, deadline: float, wait: float) -> Op[Response | None]:
        """Returns None if the nodes or the map's mode do not support waiting writes."""
        call = self._creation(deadline)
        call.kind, call.waits_until = _WAITING_WRITE, monotonic() + wait
        response = yield from self._keys._write(self._key, call, self._core.write_with_key(call, idempotency_key))
        return None if response.status == 400 or response.needs_upgrade else response

    def _creation(self, deadline: float) -> Call:
        return self._keys._write_call("PUT", self._key, ttl_parameters(self._ttl), deadline, None, "absent",
                                      self._value(), f"Content-Type: {TEXT_TYPE}\r\n")

    def _create(self, idempotency_key: str, deadline: float) -> Op[Response]:
        call = self._creation(deadline)
        return self._keys._write(self._key, call, self._core.write_with_key(call, idempotency_key))

    def _delete(self, revision: Revision) -> Op[Response]:
        return self._keys._change("DELETE", self._key, "", None, None, revision)

    def _withdraw(self, idempotency_key: str, acknowledge: Callable[[], None]) -> Op[None]:
        """Repeating an attempt reveals its revision, and keeps it from being applied later."""
        try:
            response = yield from self._create(idempotency_key, self._core.deadline(None))
        finally:
            acknowledge()
        if response.status < 300:
            yield from self._delete(revision_of(response))

    def _clean_up(self, call: Op[Any]) -> None:
        """Frees a lock without a holder in the background. If that fails, the lock expires."""
        def quietly() -> Op[None]:
            with contextlib.suppress(KVError):
                yield from call

        # The event loop or the interpreter may be gone.
        with contextlib.suppress(RuntimeError):
            if not self._core.is_closed:
                self._runtime.spawn(quietly())

    def _await_change(self, give_up_at: float) -> Op[None]:
        response = yield from self._keys._read(self._key, None, self._deadline(give_up_at))
        if response.status == 404:
            # This node's copy may lag.
            yield backoff(0)
            return
        ttl = check(response).header(b"kvd-ttl")
        wait = max(0.001, min(POLL_SECONDS, give_up_at - monotonic(), int(ttl[:-2]) / 1000 if ttl else math.inf))
        yield from self._core.call(self._keys._call(
            _POLL, "GET", self._key, f"&wait={math.ceil(wait * 1000)}ms", self._deadline(give_up_at) + wait,
            f'If-None-Match: "{revision_of(response)}"\r\n'))

    def _renew(self, lease: Lease, deadline: float) -> Op[None]:
        began = uptime()
        # It is repeatable, so it needs no idempotency key, and does not wait for the client's other writes.
        response = yield from self._core.call(self._keys._write_call(
            "POST", self._key, "&op=touch" + ttl_parameters(self._ttl), deadline, None, lease.revision))
        if response.status in (404, 412):
            lease.valid_until = 0
        else:
            check(response)
            lease.valid_until, lease.cluster = began + self._ttl, self._core.cluster.id

    def _maintain(self, lease: Lease) -> Op[float | None]:
        """Renews the lease if that is due. Returns the seconds until the next call, or None once it has ended."""
        # A reported loss is final. Without a report, a late renewal can still show that the lock was never lost.
        lost_at = lease.valid_until if self._on_lost else math.inf
        if self._core.is_closed:
            return None
        if not lease.valid_until or uptime() >= lost_at:
            self._report_loss(lease)
            return None
        if (delay := lease.valid_until - self._ttl * 2 / 3 - uptime()) > 0 and lease.cluster == self._core.cluster.id:
            return delay
        try:
            yield from self._renew(lease, monotonic() + min(lost_at - uptime(), self._ttl / 2))
        except ClosedError:
            return None
        except KVError as error:
            logger.warning("Could not renew the lock %r: %s", self._key, error)
            return max(0, min(self._ttl / 20, lost_at - uptime()))
        return 0

    def _report_loss(self, lease: Lease) -> None:
        def report(on_lost: Callable[[], object]) -> Op[None]:
            yield Invoke(lambda _: on_lost(), None)

        with self._core.writes.lock:
            has_ended, lease.has_ended = lease.has_ended, True
        if self._on_lost and not has_ended and lease.process is self._core.process:
            # It runs apart from the renewal, which `release` cancels.
            self._runtime.spawn(report(self._on_lost))

    @cleanup
    def release(self) -> Op[None]:
        """Releases the lock. Raises `LockLostError` if it was lost in the meantime."""
        return self._release()

    def _abandon(self) -> None:
        """Releases the lock for an operation that is cancelled, and can no longer perform effects."""
        if (lease := self._lease) and lease.process is self._core.process:
            lease.cancel_renewal()
            self._clean_up(self._delete(lease.revision))

    def _release(self) -> Op[None]:
        with self._core.writes.lock:
            lease = self._held()
            lease.has_ended = True
            if not self._lost.pop(_caller(), None):
                self._lease = None
                if lease.holder() is _caller():
                    self._outsiders[_caller()] = None
        pid = os.getpid()
        try:
            lease.cancel_renewal()
            response = yield from self._delete(lease.revision)
        except BaseException as error:
            if pid == os.getpid() and not isinstance(error, KVError):
                self._clean_up(self._delete(lease.revision))
            raise
        if response.status in (404, 412):
            raise LockLostError(f"The lock {self._key!r} expired or was removed before it was released.")
        check(response)


def _keep(lock: LockOperations | None, lease: Lease) -> Op[None]:
    """Renews a lease for as long as somebody can still release it."""
    assert lock
    reference, key = weakref.ref(lock), lock._key
    while lock := reference():
        if (delay := (yield from lock._maintain(lease))) is None:
            return
        if not lease.needs_no_reference:
            lock = None
        yield Sleep(min(delay, MAX_SLEEP))
    if not lease.has_ended:
        logger.warning("The lock %r was dropped without a release, and will expire.", key)
