"""Idempotency keys. A session key also acknowledges the results of the client's finished writes."""

import itertools
import os
import re
import struct
import threading
from collections.abc import Callable
from time import monotonic

from ._call import Call
from ._effects import Op, Waiters

# Unfinished writes in a session. Further ones wait, which bounds the results that nodes keep for the client.
MAX_UNFINISHED = 4096
# The same for batches, which have a result for each of up to 256 keys.
MAX_BATCHES = 32
# Nodes before 0.4.0 are only sure to remember the last 256 results of a partition. With them, a write starts only
# if fewer than this many have started since the oldest unfinished one.
LEGACY_WINDOW = 128
# Nodes keep all results above the floor. Once a slow write holds back this many, later ones use another session.
MAX_LAG = 16384
# If this many spare sessions are in use, further writes wait.
MAX_SPARES = 256
MAX_SEQUENCE = 0xFFFF0000
_CONCERN = re.compile(r"&(?:w|sync)=\w+")
_pack = struct.Struct(">II").pack


class BatchLine:
    """Lets the oldest `MAX_BATCHES` batches proceed. A caller that writes in a loop cannot overtake the others."""

    def __init__(self) -> None:
        self._pid, self._lock = os.getpid(), threading.RLock()
        # The deadline and the sleeping operation of each batch, in order of arrival.
        self._tickets: dict[object, tuple[float, Waiters]] = {}

    def enter(self, ticket: object, deadline: float, is_closed: Callable[[], bool]) -> Op[bool]:
        """Returns whether the batch may proceed. In any case, `leave` must follow."""
        def is_over() -> bool:
            return len(self._tickets) <= MAX_BATCHES or ticket in self._front() or is_closed()

        with self._lock:
            self._tickets[ticket] = deadline, (waiters := Waiters())
        while not is_over() and (now := monotonic()) < deadline:
            yield from waiters.wait(min(deadline - now, 2), is_over)
            for other, (due, _) in self._front().items():
                # A KeyboardInterrupt or a stopped event loop may have left it behind.
                if due < now:
                    self.leave(other)
        return is_over()

    def leave(self, ticket: object) -> None:
        # The child of a fork finalizes the calls of its parent's threads, one of which may have held the lock.
        if self._pid != os.getpid():
            return
        with self._lock:
            self._tickets.pop(ticket, None)
            if not self._tickets:
                return
        for _, waiters in self._front().values():
            waiters.wake_one()

    def _front(self) -> dict[object, tuple[float, Waiters]]:
        with self._lock:
            return dict(itertools.islice(self._tickets.items(), MAX_BATCHES))


class Session:
    """Writes whose results one floor acknowledges."""

    def __init__(self) -> None:
        # The deadlines of the unfinished writes, by sequence number and in that order.
        self.unfinished: dict[int, float] = {}
        # Of a spare session, the scope of all its unfinished writes.
        self.scope = ""
        self.restart()

    def restart(self) -> None:
        # A write that has passed its deadline may still end, and must not remove a new one with the same number.
        self.unfinished = {}
        self.prefix = "Idempotency-Key: kvd~" + os.urandom(6).hex()
        self.floor = self.next = 1

    def advance(self) -> bool:
        """Raises the floor to the oldest unfinished write. Returns whether the session takes more writes."""
        unfinished = self.unfinished
        if not unfinished:
            if self.next > MAX_SEQUENCE:
                self.restart()
            self.floor = self.next
            return True
        floor, now = self.floor, monotonic()
        # A write is not retried after its deadline. That also removes one that a KeyboardInterrupt has left behind.
        while floor < self.next and unfinished.get(floor, 0) < now:
            unfinished.pop(floor, None)
            try:
                floor = next(iter(unfinished), self.next)
            except RuntimeError:
                # Another thread has just ended a write.
                continue
        self.floor = floor
        return self.next - floor <= MAX_LAG and self.next <= MAX_SEQUENCE


# The unfinished writes of a session, and the sequence number of one of them.
Reservation = tuple[dict[int, float], int]


class Sessions:
    """All writes share one session, unless a hanging write blocks it. Each scope then uses a spare session of its own,
    so that further hanging writes do not hold back the results of the others. A scope is a map or log with a concern.

    Only `begin` and `extend` take the lock: the child of a fork may end writes of its parent's threads.
    """

    def __init__(self) -> None:
        self.waiters = Waiters()
        self.batches = BatchLine()
        self._lock = threading.RLock()
        self._ordinary_prefix = os.urandom(12).hex()
        self._ordinary_numbers = itertools.count()
        self._shared = Session()
        self._spares: list[Session] = []

    def ordinary_key(self) -> str:
        """Returns the header for a write that may wait for long, or be applied after its response."""
        return f"Idempotency-Key: {self._ordinary_prefix}{next(self._ordinary_numbers)}\r\n"

    def begin(self, call: Call, name: str, writes: int, is_legacy: bool) -> Reservation | None:
        """Adds the key to a call on the map or log `name`. Returns None if the write has to wait.

        It takes a number for each of its `writes` keys. `is_legacy` is whether `LEGACY_WINDOW` applies.
        """
        with self._lock:
            session = self._shared
            if not session.unfinished and session.next <= MAX_SEQUENCE:
                session.floor = session.next
            # Among concurrent writes, the floor rarely moves and no limit is near.
            elif is_legacy or session.floor not in session.unfinished or session.next - session.floor > LEGACY_WINDOW:
                if not (available := self._available(call, name, writes, is_legacy)):
                    return None
                session = available
            unfinished, sequence = session.unfinished, session.next
            session.next = sequence + writes
            unfinished[sequence] = call.deadline
            call.headers += f"{session.prefix}{_pack(sequence, session.floor).hex()}\r\n"
            return unfinished, sequence

    def extend(self, reservation: Reservation, deadline: float) -> None:
        """Keeps a write unacknowledged until this later deadline, unless it ends."""
        unfinished, sequence = reservation
        with self._lock:
            if sequence in unfinished:
                unfinished[sequence] = deadline

    def end(self, reservation: Reservation) -> None:
        unfinished, sequence = reservation
        unfinished.pop(sequence, None)
        if self.waiters:
            self.waiters.wake_one()

    def _available(self, call: Call, name: str, writes: int, is_legacy: bool) -> Session | None:
        session = self._shared if self._shared.advance() else self._spare(call, name)
        if not session or not session.unfinished:
            return session
        if is_legacy and session.next + writes - session.floor > LEGACY_WINDOW:
            return None
        return session if len(session.unfinished) < MAX_UNFINISHED else None

    def _spare(self, call: Call, name: str) -> Session | None:
        scope = name + "".join(_CONCERN.findall(call.query))
        own = (each for each in self._spares if each.scope == scope and each.advance())
        idle = (each for each in self._spares if each.advance() and not each.unfinished)
        spare = next(itertools.chain(own, idle), None)
        if spare is None and len(self._spares) < MAX_SPARES:
            self._spares.append(spare := Session())
        if spare:
            spare.scope = scope
        return spare
