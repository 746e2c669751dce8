"""Keeps a client's own writes from displacing the results that its retries depend on.

A node is only sure to remember the last 256 results of a partition. So a write starts only if few others have started
since the oldest unfinished write with the same target: a key, a log, or a map that may be atomic.
"""

import threading
from collections import deque
from collections.abc import Callable, Hashable
from time import monotonic

# Half of `limits.idempotencyKeys`, which leaves room for other keys of the partition.
WINDOW = 128
# Seconds between two calls of `Windows.review` for a write that waits.
REVIEW_INTERVAL = 1.0


class Ticket:
    """A position in the window of a target."""

    __slots__ = ("target", "key", "start", "end", "deadline", "is_admitted", "is_done", "wake")

    def __init__(self, target: Hashable, key: str | None, writes: int, deadline: float) -> None:
        self.target = target
        self.key = key
        self.start = 0
        self.end = writes
        self.deadline = deadline
        self.is_admitted = self.is_done = False
        self.wake: Callable[[], object] | None = None

    def on_admission(self, wake: Callable[[], object]) -> None:
        self.wake = wake
        if self.is_admitted:
            wake()

    def admit(self) -> None:
        self.is_admitted = True
        if self.wake:
            self.wake()


class Windows:
    def __init__(self) -> None:
        self._lock = threading.RLock()
        # For each target, the tickets from the oldest unfinished one on, and those of them that wait.
        self._tickets: dict[Hashable, deque[Ticket]] = {}
        self._waiting: dict[Hashable, deque[Ticket]] = {}

    def enter(self, ticket: Ticket) -> bool:
        """Returns whether the write may start. If not, the ticket is admitted later."""
        with self._lock:
            if not (tickets := self._tickets.get(ticket.target)):
                self._tickets[ticket.target] = deque((ticket,))
                return True
            ticket.start = tickets[-1].end
            ticket.end += ticket.start
            tickets.append(ticket)
            if ticket.end - tickets[0].start <= WINDOW:
                return True
            self._waiting.setdefault(ticket.target, deque()).append(ticket)
            return False

    def leave(self, ticket: Ticket) -> None:
        """The caller sets `is_done` first, since a signal can raise an exception at the start of any function."""
        with self._lock:
            tickets = self._tickets.get(ticket.target)
            if self._waiting or not tickets or tickets[0] is not ticket:
                self._advance(ticket.target)
            elif len(tickets) == 1:
                del self._tickets[ticket.target]
            else:
                tickets.popleft()
                if tickets[0].is_done:
                    self._advance(ticket.target)

    def review(self, ticket: Ticket) -> None:
        """Admits a waiting ticket if an interrupted thread should have done so."""
        with self._lock:
            self._advance(ticket.target)
            if ticket.target not in self._waiting:
                ticket.is_admitted = True

    def _advance(self, target: Hashable) -> None:
        tickets = self._tickets.get(target)
        # The deadline removes a write that a KeyboardInterrupt has kept from leaving.
        while tickets and (tickets[0].is_done or tickets[0].deadline < monotonic()):
            tickets.popleft()
        if not tickets:
            self._tickets.pop(target, None)
        if waiting := self._waiting.get(target):
            while waiting and (not tickets or waiting[0].start <= tickets[0].start
                               or waiting[0].end - tickets[0].start <= WINDOW):
                waiting[0].admit()
                waiting.popleft()
            if not waiting:
                del self._waiting[target]

    def split(self, name: str) -> None:
        """Moves the unfinished writes of a map that has turned out not to be atomic to the windows of their keys."""
        with self._lock:
            self._waiting.pop(name, None)
            tickets = self._tickets.pop(name, ())
            for ticket in tickets:
                if ticket.key is not None:
                    ticket.target, ticket.start, ticket.end = (name, ticket.key), 0, 1
                if ticket.key is None or self.enter(ticket):
                    ticket.admit()
            for ticket in tickets:
                self._advance(ticket.target)
