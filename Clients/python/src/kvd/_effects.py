"""The interface between the I/O-free core and the two runtimes.

Every call is written once, as a generator that yields effects and receives their results. A runtime performs the
effects, with blocking sockets or with asyncio.
"""

import functools
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from ._cluster import Address
from ._http import Subscription

if TYPE_CHECKING:
    from ._blocking import Stream

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
P = ParamSpec("P")

# Limits of a group, the requests that are pipelined on one connection. A node executes 128 at once. The bytes fit into
# socket buffers, so that sending cannot block while responses are unread.
GROUP_REQUESTS = 128
GROUP_BYTES = 64 << 10
# Connections that one lane uses at once, and idle connections per address. Further requests queue up.
MAX_CONNECTIONS = 64
# Seconds for which an idle connection is reused. Proxies commonly close them after 30 or 60.
MAX_IDLE = 25.0
# While a connection that may be silent for more than LONG_SILENCE seconds is silent, its node is probed on another
# connection, at this interval. The probe has as many seconds to connect, and again to get a response.
LONG_SILENCE = 5.0
PROBE_INTERVAL = 1.0


@dataclass(slots=True, eq=False)
class Request:
    """Sends a request. The result is a `Response` or a `Failure`."""

    address: Address
    data: bytes
    # Requests of a lane share a limit on connections. Long polls have none.
    lane: str | None
    # Whether it may be pipelined with others of its lane. Responses come in order, so requests that wait may not.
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
    """Waits for bytes of an event stream. The result is `bytes` or a `Failure`."""

    subscription: Subscription
    silence: float
    deadline: float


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
class Emit(Generic[T_co]):
    """Passes an item to the consumer of an iterator."""

    item: T_co


Effect = Request | Read | Sleep | Invoke | Parallel
Op = Generator[Effect, Any, T]
Items = Generator[Effect | Emit[T], Any, None]


class Runtime(Protocol):
    def run(self, operation: Op[Any]) -> Any: ...

    def iterate(self, items: Items[Any]) -> Any: ...

    def spawn(self, operation: Op[None]) -> Callable[[], object]:
        """Runs an operation in the background, and returns a function that cancels it."""


class Blocking:
    """Marks a class whose operations block."""


class Asynchronous:
    """Marks a class whose operations are coroutine functions."""

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name in dir(cls):
            if function := getattr(getattr(cls, name, None), "operation", None):
                setattr(cls, name, _coroutine_method(function))


def _coroutine_method(function: Callable[..., Op[Any]]) -> Any:
    @functools.wraps(function)
    async def method(self: Any, *args: Any, **kwargs: Any) -> Any:
        return await self._runtime.run(function(self, *args, **kwargs))

    return method


class Operation(Protocol[P, T_co]):
    """The type of a method that returns its result or a coroutine, depending on the class."""

    @overload
    def __get__(self, instance: Blocking, owner: Any, /) -> Callable[P, T_co]: ...
    @overload
    def __get__(self, instance: Asynchronous, owner: Any, /) -> Callable[P, Coroutine[Any, Any, T_co]]: ...


class Iteration(Protocol[P, T]):
    """The type of a method that returns an iterator or an asynchronous one, depending on the class."""

    @overload
    def __get__(self, instance: Blocking, owner: Any, /) -> Callable[P, "Stream[T]"]: ...
    @overload
    def __get__(self, instance: Asynchronous, owner: Any, /) -> Callable[P, AsyncGenerator[T, None]]: ...


def operation(function: Callable[Concatenate[Any, P], Op[T]]) -> Operation[P, T]:
    """Turns a generator method into a public method of both APIs."""
    @functools.wraps(function)
    def method(self: Any, *args: Any, **kwargs: Any) -> Any:
        return self._runtime.run(function(self, *args, **kwargs))

    setattr(method, "operation", function)
    return cast("Operation[P, T]", method)


def iteration(function: Callable[Concatenate[Any, P], Items[T]]) -> Iteration[P, T]:
    """Turns a generator method that emits items into a public method of both APIs."""
    @functools.wraps(function)
    def method(self: Any, *args: Any, **kwargs: Any) -> Any:
        return self._runtime.iterate(function(self, *args, **kwargs))

    return cast("Iteration[P, T]", method)


def probe(address: Address, now: float) -> Request | None:
    """Returns a request that shows whether the node is alive, unless another one has just been sent."""
    if now < address.probed_at + PROBE_INTERVAL:
        return None
    address.probed_at = now
    data = f"GET /livez HTTP/1.1\r\n{address.headers}\r\n".encode()
    return Request(address, data, "probe", False, PROBE_INTERVAL, now + 2 * PROBE_INTERVAL)


def group_size(requests: Sequence[Request]) -> int:
    """Returns how many of a lane's first requests form the next group."""
    size = 0
    for count, request in enumerate(requests):
        size += len(request.data)
        if count and (size > GROUP_BYTES or count == GROUP_REQUESTS or not request.is_grouped):
            return count
    return len(requests)
