"""The public classes of the blocking API and of the asyncio API."""

import inspect
import os
import ssl
import weakref
from collections.abc import Callable, Iterable
from typing import Any, TypeVar, overload

from ._asyncio import AsyncRuntime
from ._atomic import AtomicOperations
from ._blocking import BlockingRuntime
from ._cluster import Cluster
from ._codec import JSON, Codec
from ._compute import ComputeOperations
from ._core import Core
from ._events import CallReport, Event, Metrics
from ._handlers import HandlerOperations
from ._listing import ListingOperations
from ._lock import LockOperations, keeping_cancellation
from ._log import LogOperations
from ._methods import Asynchronous, Blocking
from ._queue import JobOperations, QueueOperations
from ._types import Duration
from ._watch import WatchOperations

V = TypeVar("V")


class Lock(LockOperations, Blocking):
    """A lock that is renewed while it is held. It is not reentrant."""

    def __enter__(self) -> "Lock":
        self.acquire()
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        with keeping_cancellation(error):
            self.release()


class AsyncLock(LockOperations, Asynchronous):
    """`Lock` for asyncio."""

    async def __aenter__(self) -> "AsyncLock":
        await self.acquire()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        with keeping_cancellation(error):
            await self.release()


class MapOperations(AtomicOperations[V], ListingOperations[V], WatchOperations[V], HandlerOperations[V],
                    ComputeOperations[V]):
    """What the maps of both APIs have in common."""


class Map(MapOperations[V], Blocking):
    """A namespace of keys. Get one from `Client.map`."""

    def lock(self, key: str, *, ttl: Duration = 30, holder: str | None = None,
             on_lost: Callable[[], object] | None = None) -> Lock:
        """Returns a lock that is stored in `key`. If its holder fails, it is free again after `ttl`.

        `holder` is the name that others can read; by default it is HOST:PID. `on_lost()` is called in the background
        if the key was removed or replaced, or if no renewal has succeeded for `ttl`.
        """
        return Lock(self, key, ttl, holder, on_lost)


class AsyncMap(MapOperations[V], Asynchronous):
    """`Map` for asyncio."""

    def lock(self, key: str, *, ttl: Duration = 30, holder: str | None = None,
             on_lost: Callable[[], object] | None = None) -> AsyncLock:
        """Returns a lock that is stored in `key`. If its holder fails, it is free again after `ttl`.

        `holder` is the name that others can read; by default it is HOST:PID. `on_lost()` is called in the background
        if the key was removed or replaced, or if no renewal has succeeded for `ttl`.
        """
        return AsyncLock(self, key, ttl, holder, on_lost)


class Job(JobOperations[V], Blocking):
    """A job that was taken from a `Queue`. It returns there unless `done` is called in time."""


class AsyncJob(JobOperations[V], Asynchronous):
    """`Job` for asyncio."""


class Queue(QueueOperations[V, Job[V]], Blocking):
    """A consumer group, which delivers each message of a log to one worker at a time. Get one from `Log.queue`."""


class AsyncQueue(QueueOperations[V, AsyncJob[V]], Asynchronous):
    """`Queue` for asyncio."""


class Log(LogOperations[V], Blocking):
    """An ordered log. Get one from `Client.log`."""

    def queue(self, group: str) -> Queue[V]:
        """Returns the queue of a consumer group. Call its `create` before the first `take`."""
        return Queue(self, group, Job)


class AsyncLog(LogOperations[V], Asynchronous):
    """`Log` for asyncio."""

    def queue(self, group: str) -> AsyncQueue[V]:
        """Returns the queue of a consumer group. Call its `create` before the first `take`."""
        return AsyncQueue(self, group, AsyncJob)


class BaseClient:
    _runtime: BlockingRuntime | AsyncRuntime
    _runtime_type: type[BlockingRuntime] | type[AsyncRuntime]

    def __init__(self, nodes: str | Iterable[str] = "localhost:3000", *, timeout: Duration = 10,
                 token: str | None = None, tls: ssl.SSLContext | bool = False, server_name: str | None = None,
                 discover: bool = True, follow_new_cluster: bool = True, idempotent: bool = True,
                 on_event: Callable[[Event], object] | None = None,
                 on_call: Callable[[CallReport], object] | None = None) -> None:
        """Creates a client. It connects on the first call.

        Args:
            nodes: HTTP addresses or URLs of nodes or of a load balancer, as a list or separated by commas.
            timeout: The default time limit of a call, including its retries.
            token: The access token, if the nodes require one.
            tls: True to trust the system's authorities, or a context. Addresses with https:// imply True.
            server_name: The name that certificates must match. By default it is the address's host.
            discover: Whether to use other members of the cluster: as owners of keys, and when `nodes` fail.
            follow_new_cluster: Whether to continue with a new cluster of the same name once the old one is gone.
            idempotent: Whether writes have idempotency keys. Without, a write whose response is lost is not retried.
            on_event: Gets an `Event` when an address starts or stops working, or the cluster changes.
            on_call: Gets a `CallReport` for each call. Both functions may run on any thread, and must not block.
        """
        if inspect.iscoroutinefunction(on_event) or inspect.iscoroutinefunction(on_call):
            raise TypeError("on_event and on_call must not be coroutine functions.")
        cluster = Cluster(nodes, token, discover, follow_new_cluster, on_event)
        if not isinstance(tls, (ssl.SSLContext, bool)):
            raise TypeError("tls must be a bool or an ssl.SSLContext.")
        if tls is True or not tls and cluster.first.is_https:
            tls = ssl.create_default_context()
        self._core = Core(cluster, timeout, tls or None, server_name, idempotent, on_call)
        self._runtime = self._runtime_type(self._core)
        self._core.attach(self._runtime)
        _cores.add(self._core)

    def metrics(self) -> Metrics:
        """Returns the client's counters. It sends no request."""
        self._core.check_process()
        return Metrics(self._core.requests, self._core.retries, self._runtime.connections)

    def __repr__(self) -> str:
        return f"<kvd.{type(self).__name__} {self._core.cluster.current.name}>"


class Client(BaseClient):
    """A blocking client. Threads can share it, and a forked child can continue to use it."""

    _runtime: BlockingRuntime
    _runtime_type = BlockingRuntime

    @overload
    def map(self, name: str = "default") -> Map[Any]: ...
    @overload
    def map(self, name: str, codec: Codec[V]) -> Map[V]: ...

    def map(self, name: str = "default", codec: Codec[Any] = JSON) -> Map[Any]:
        """Returns a map, which needs no setup. Its values are JSON unless another codec is given."""
        return Map(self._core, self._runtime, name, codec)

    @overload
    def log(self, name: str) -> Log[Any]: ...
    @overload
    def log(self, name: str, codec: Codec[V]) -> Log[V]: ...

    def log(self, name: str, codec: Codec[Any] = JSON) -> Log[Any]:
        """Returns a log, which needs no setup. Its messages are JSON unless another codec is given."""
        return Log(self._core, self._runtime, name, codec)

    def close(self) -> None:
        """Waits up to 10 s for running handlers, and closes all connections.

        Pending calls fail; iterators, workers, replicas and lock renewals end.
        """
        self._runtime.close()

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class AsyncClient(BaseClient):
    """`Client` for asyncio. It has separate connections for each event loop that uses it."""

    _runtime: AsyncRuntime
    _runtime_type = AsyncRuntime

    @overload
    def map(self, name: str = "default") -> AsyncMap[Any]: ...
    @overload
    def map(self, name: str, codec: Codec[V]) -> AsyncMap[V]: ...

    def map(self, name: str = "default", codec: Codec[Any] = JSON) -> AsyncMap[Any]:
        """Returns a map, which needs no setup. Its values are JSON unless another codec is given."""
        return AsyncMap(self._core, self._runtime, name, codec)

    @overload
    def log(self, name: str) -> AsyncLog[Any]: ...
    @overload
    def log(self, name: str, codec: Codec[V]) -> AsyncLog[V]: ...

    def log(self, name: str, codec: Codec[Any] = JSON) -> AsyncLog[Any]:
        """Returns a log, which needs no setup. Its messages are JSON unless another codec is given."""
        return AsyncLog(self._core, self._runtime, name, codec)

    async def close(self) -> None:
        """Waits up to 10 s for running handlers, and closes all connections.

        Pending calls fail; iterators, workers, replicas and lock renewals end.
        """
        await self._runtime.close()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


_cores: weakref.WeakSet[Core] = weakref.WeakSet()


def _after_fork() -> None:
    for core in list(_cores):
        core.after_fork()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
