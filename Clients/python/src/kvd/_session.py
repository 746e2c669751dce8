"""Idempotency keys. A session key also acknowledges the results of the client's finished writes."""

import itertools
import os
import struct
import threading
from time import monotonic

from ._call import Call
from ._effects import Waiters

# Unfinished writes with a session key. Further ones wait, which bounds the results that nodes keep for the client.
MAX_UNFINISHED = 4096
# Nodes before 0.4.0 are only sure to remember the last 256 results of a partition. With them, a write starts only
# if fewer than this many have started since the oldest unfinished one.
LEGACY_WINDOW = 128
# Seconds for which nodes keep a result that is not acknowledged.
RETENTION = 30.0
# Seconds after which a write that holds back the floor counts as stuck.
STUCK_TIME = 1.0
MAX_SEQUENCE = 0xFFFF0000
_pack = struct.Struct(">II").pack


class Session:
    """Only `begin` takes the lock: the child of a fork may end writes of its parent's threads."""

    def __init__(self) -> None:
        self.waiters = Waiters()
        self._lock = threading.RLock()
        # The deadlines of the unfinished writes, by sequence number.
        self._unfinished: dict[int, float] = {}
        self._next = 1
        self._ordinary_prefix = os.urandom(12).hex()
        self._ordinary_numbers = itertools.count()
        self._restart()

    def _restart(self) -> None:
        """Starts a new session. Unfinished writes keep their keys, and nothing acknowledges them."""
        self._prefix = "Idempotency-Key: kvd~" + os.urandom(6).hex()
        self._base, self._floor, self._advanced_at = self._next - 1, self._next, monotonic()

    def ordinary_key(self) -> str:
        """Returns the header for a write that may wait for long, or be applied after its response."""
        return f"Idempotency-Key: {self._ordinary_prefix}{next(self._ordinary_numbers)}\r\n"

    def begin(self, call: Call, legacy_writes: int) -> int:
        """Adds the key to the call. Returns a sequence number for `end`, or 0 if the write has to wait.

        `legacy_writes` is the number of its keys if `LEGACY_WINDOW` applies, and otherwise 0.
        """
        with self._lock:
            unfinished = self._unfinished
            if not unfinished:
                self._floor = self._next
            elif (legacy_writes or self._floor not in unfinished or self._next - self._floor > LEGACY_WINDOW) \
                    and not self._has_capacity(legacy_writes):
                return 0
            if self._next - self._base > MAX_SEQUENCE:
                self._restart()
            sequence = self._next
            unfinished[sequence] = call.deadline
            self._next = sequence + (legacy_writes or 1)
            call.headers += f"{self._prefix}{_pack(sequence - self._base, self._floor - self._base).hex()}\r\n"
            return sequence

    def end(self, sequence: int) -> None:
        self._unfinished.pop(sequence, None)
        if self.waiters:
            self.waiters.wake_one()

    def _has_capacity(self, legacy_writes: int) -> bool:
        unfinished, floor, now = self._unfinished, self._floor, monotonic()
        # A write is not retried after its deadline. That also removes one that a KeyboardInterrupt has left behind.
        while floor < self._next and unfinished.get(floor, 0) < now:
            unfinished.pop(floor, None)
            floor += 1
        if floor != self._floor:
            self._floor, self._advanced_at = floor, now
        if legacy_writes:
            return floor == self._next or self._next + legacy_writes - floor <= LEGACY_WINDOW
        if now > self._advanced_at + STUCK_TIME and self._next - floor > MAX_UNFINISHED \
                and unfinished.get(floor, 0) > now + RETENTION:
            # Otherwise nodes would keep all later results until that write's deadline.
            self._restart()
        return len(unfinished) < MAX_UNFINISHED
