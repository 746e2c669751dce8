"""The interface between the I/O-free core and the two runtimes.

Every call is written once, as a generator that yields effects and receives their results. A runtime performs the
effects, with blocking sockets or with asyncio.
"""

import random
from collections import deque
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar

from ._cluster import Address
from ._http import Subscription

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)

# Limits of a group, the requests that are pipelined on one connection. A node executes 128 at once. The bytes fit into
# socket buffers, so that sending cannot block while responses are unread.
GROUP_REQUESTS = 128
GROUP_BYTES = 64 << 10
# Seconds for which an idle connection is reused. Proxies commonly close them after 30 or 60.
MAX_IDLE = 25.0
# While a connection that may be silent for more than LONG_SILENCE seconds is silent, the runtime asks the monitor
# about its node at this interval.
LONG_SILENCE = 2.5
WATCH_INTERVAL = 0.25
MAX_BACKOFF = 0.5


@dataclass(slots=True, eq=False)
class Request:
    """Sends a request. The result is a `Response` or a `Failure`."""

    address: Address
    data: bytes
    # As in `Kind`.
    lane: str | None
    is_grouped: bool
    # Seconds without a received byte after which the node counts as failed.
    silence: float
    deadline: float
    is_stream: bool = False


@dataclass(slots=True)
class Failure:
    reason: str
    was_sent: bool


@dataclass(slots=True)
class Read:
    """Waits for bytes of an event stream. The result is `bytes`, which is empty after `seconds`, or a `Failure`.

    Its `was_sent` is false if the stream was ended by the client.
    """

    subscription: Subscription
    seconds: float


@dataclass(slots=True)
class Sleep:
    seconds: float
    # Gets a function that ends the sleep early, and that any thread may call.
    subscribe: Callable[[Callable[[], object]], None] | None = None


@dataclass(slots=True)
class Invoke:
    """Calls a user's function, and with asyncio awaits its result if that is awaitable."""

    function: Callable[[Any], Any]
    argument: Any


@dataclass(slots=True)
class Parallel:
    """Runs operations concurrently until the first one ends."""

    operations: Sequence["Op[None]"]


@dataclass(slots=True)
class Shield:
    """Runs an operation to its end, also if the one that waits for it is cancelled."""

    operation: "Op[None]"


@dataclass(slots=True)
class Emit(Generic[T_co]):
    """Passes an item to the consumer of an iterator."""

    item: T_co


Effect = Request | Read | Sleep | Invoke | Parallel | Shield
Op = Generator[Effect, Any, T]
Items = Generator[Effect | Emit[T], Any, None]


class Runtime(Protocol):
    def run(self, operation: Op[Any]) -> Any: ...

    def iterate(self, items: Items[Any]) -> Any: ...

    def spawn(self, operation: Op[None]) -> Callable[[], object]:
        """Runs an operation in the background, and returns a function that cancels it."""

    def after_fork(self) -> None:
        """Drops the connections of the parent."""


class Waiters(deque[Callable[[], Callable[[], object]]]):
    """Operations that sleep until another one wakes them. Any thread may use it."""

    def wait(self, seconds: float, is_over: Callable[[], bool] = lambda: False) -> Op[None]:
        """`is_over` is asked once the operation can be woken, so that it cannot miss its wakeup."""
        def subscribe(wake: Callable[[], object]) -> None:
            subscription.append(wake)
            self.append(subscription.pop)
            if is_over():
                wake()

        subscription: list[Callable[[], object]] = []
        try:
            yield Sleep(seconds, subscribe)
        finally:
            subscription.clear()

    def wake_one(self) -> None:
        while self:
            try:
                wake = self.popleft()()
            except IndexError:
                # That operation has stopped waiting.
                continue
            wake()
            return

    def wake_all(self) -> None:
        for _ in range(len(self)):
            self.wake_one()


def backoff(attempt: int, limit: float = MAX_BACKOFF) -> Sleep:
    return Sleep(max(0, min(limit, min(MAX_BACKOFF, 0.01 * 2 ** min(attempt, 10)) * random.uniform(0.5, 1))))


def group_size(requests: Sequence[Request]) -> int:
    """Returns how many of a lane's first requests form the next group."""
    size = 0
    for count, request in enumerate(requests):
        size += len(request.data)
        if count and (size > GROUP_BYTES or count == GROUP_REQUESTS or not request.is_grouped):
            return count
    return len(requests)
