"""Idempotency keys. A session key also acknowledges the results of the client's finished writes."""

import itertools
import os
import struct
import threading
from collections.abc import Callable
from time import monotonic

from ._call import Call
from ._effects import Op, Waiters

# Unfinished writes with a session key. Further ones wait, which bounds the results that nodes keep for the client.
MAX_UNFINISHED = 4096
# The same for batches, which have a result for each of up to 256 keys.
MAX_BATCHES = 32
# Nodes before 0.4.0 are only sure to remember the last 256 results of a partition. With them, a write starts only
# if fewer than this many have started since the oldest unfinished one.
LEGACY_WINDOW = 128
# Nodes keep all results above the floor. Once a slow write holds back this many, later ones use another session.
MAX_LAG = 16384
MAX_SEQUENCE = 0xFFFF0000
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
        for _, waiters in self._front().values():
            waiters.wake_one()

    def _front(self) -> dict[object, tuple[float, Waiters]]:
        with self._lock:
            return dict(itertools.islice(self._tickets.items(), MAX_BATCHES))


class Session:
    """Only `begin` takes the lock: the child of a fork may end writes of its parent's threads."""

    def __init__(self) -> None:
        self.waiters = Waiters()
        self.batches = BatchLine()
        self._lock = threading.RLock()
        # The deadlines of the unfinished writes, by sequence number.
        self._unfinished: dict[int, float] = {}
        self._next = 1
        self._ordinary_prefix = os.urandom(12).hex()
        self._ordinary_numbers = itertools.count()
        # The name and base of each session that was left, and the sequence numbers that it may not have finished.
        self._left: list[tuple[str, int, range]] = []
        self._restart()

    def _restart(self) -> None:
        """Starts a new session. Unfinished writes keep their keys, and nothing acknowledges them."""
        self._prefix = "Idempotency-Key: kvd~" + os.urandom(6).hex()
        self._base, self._floor = self._next - 1, self._next

    def _switch(self, now: float) -> None:
        """Leaves the session to its unfinished writes. Resuming an earlier one acknowledges the results of that."""
        unfinished = [sequence for sequence, deadline in self._unfinished.copy().items() if deadline >= now]
        current = self._prefix, self._base, range(self._floor, self._next)
        for index, (prefix, base, numbers) in enumerate(self._left):
            if not any(sequence in numbers for sequence in unfinished):
                del self._left[index]
                self._prefix, self._base, self._floor = prefix, base, self._next
                break
        else:
            self._restart()
        self._left.append(current)

    def ordinary_key(self) -> str:
        """Returns the header for a write that may wait for long, or be applied after its response."""
        return f"Idempotency-Key: {self._ordinary_prefix}{next(self._ordinary_numbers)}\r\n"

    def begin(self, call: Call, writes: int, is_legacy: bool) -> int:
        """Adds the key to the call. Returns a sequence number for `end`, or 0 if the write has to wait.

        It takes a number for each of its `writes` keys. `is_legacy` is whether `LEGACY_WINDOW` applies.
        """
        with self._lock:
            unfinished = self._unfinished
            if not unfinished:
                self._floor = self._next
            elif (is_legacy or self._floor not in unfinished or self._next - self._floor > LEGACY_WINDOW) \
                    and not self._has_capacity(writes, is_legacy):
                return 0
            if self._next - self._base > MAX_SEQUENCE:
                self._restart()
            sequence = self._next
            unfinished[sequence] = call.deadline
            self._next = sequence + writes
            call.headers += f"{self._prefix}{_pack(sequence - self._base, self._floor - self._base).hex()}\r\n"
            return sequence

    def end(self, sequence: int) -> None:
        self._unfinished.pop(sequence, None)
        if self.waiters:
            self.waiters.wake_one()

    def _has_capacity(self, writes: int, is_legacy: bool) -> bool:
        unfinished, floor, now = self._unfinished, self._floor, monotonic()
        # A write is not retried after its deadline. That also removes one that a KeyboardInterrupt has left behind.
        while floor < self._next and unfinished.get(floor, 0) < now:
            unfinished.pop(floor, None)
            floor += 1
        self._floor = floor
        if is_legacy:
            return floor == self._next or self._next + writes - floor <= LEGACY_WINDOW
        if self._next - floor > MAX_LAG:
            self._switch(now)
        return len(unfinished) < MAX_UNFINISHED
