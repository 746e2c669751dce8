"""Performs effects with asyncio.

The calls of a lane that start in one iteration of the event loop form a group, which borrows a pooled connection.
"""

import asyncio
import contextlib
import itertools
import math
from collections import deque
from collections.abc import AsyncGenerator, Callable
from time import monotonic
from typing import Any, TypeVar

from ._callbacks import invoke
from ._cluster import TIMED_OUT, Address, logger
from ._core import Core
from ._effects import (
    GROUP_REQUESTS, LONG_SILENCE, MAX_CONNECTIONS, MAX_IDLE, PROBE_INTERVAL, Emit, Failure, Invoke, Items, Op, Read,
    Request, Sleep, group_size, probe)
from ._http import Parser, ProtocolError
from ._sockets import resolve

T = TypeVar("T")
Call = tuple[Request, "asyncio.Future[Any]"]

# Deadlines are checked together, at most this often (seconds), because a timer for each call would double its cost.
TIMER_RESOLUTION = 0.01
# Checks by which connecting may exceed its timeout. It takes several iterations of a loop that may be busy.
CONNECT_CHECKS = 16
# Unread bytes of an event stream at which the connection stops reading.
MAX_UNREAD = 1 << 20

# A forked child shares the epoll instances of its parent. Closing these pools would unregister the parent's sockets.
_inherited: list[object] = []


def _finish(future: "asyncio.Future[Any]", result: object) -> None:
    if not future.done():
        future.set_result(result)


class Lane:
    __slots__ = ("name", "queue", "groups")

    def __init__(self, name: object) -> None:
        self.name = name
        self.queue: deque[Call] = deque()
        self.groups = 0


class Connection(asyncio.BufferedProtocol):
    """Exchanges one group at a time. Responses are matched by order, so a cancelled call keeps its place."""

    def __init__(self, pool: "Pool", address: Address) -> None:
        self.pool = pool
        self.address = address
        self.generation = address.generation
        self.parser = Parser()
        self.transport: asyncio.Transport | None = None
        self.calls: deque[Call] = deque()
        self.lane: Lane | None = None
        self.connecting: asyncio.Task[None] | None = None
        self.greeting: asyncio.Future[Any] | None = None
        self.reader: asyncio.Future[None] | None = None
        self.failure: Failure | None = None
        self.is_stream = False
        self.was_sent = False
        self.began = self.active_at = self.silence = 0.0
        self.unsent = self.unread = self.late_checks = 0

    async def connect(self) -> None:
        loop, core, address = self.pool.loop, self.pool.core, self.address
        try:
            # The loop's own getaddrinfo would wait for the default executor, which the application may keep busy.
            hosts = await asyncio.wrap_future(resolve(address))
            # After a failure, starts with another of the name's addresses.
            start = address.failures % len(hosts)
            name = core.server_name(address.host, address.is_configured) if core.tls else None
            for left, host in zip(reversed(range(len(hosts))), hosts[start:] + hosts[:start]):
                self.active_at, self.silence = monotonic(), address.connect_timeout
                self.pool.check_at(self.active_at + self.silence)
                try:
                    transport, _ = await loop.create_connection(
                        lambda: self, host, address.port, ssl=core.tls, server_hostname=name)
                    break
                except OSError:
                    if not left:
                        raise
            self.transport, self.greeting = transport, loop.create_future()
            transport.write(address.greeting)
            if reason := core.cluster.admit(address, await self.greeting):
                raise ProtocolError(reason)
        except Exception as error:
            self.connecting = None
            self.fail(str(error) or type(error).__name__)
        else:
            self.connecting, self.generation = None, address.generation
            self.calls = deque(call for call in self.calls if not call[1].done())
            self.send()

    def send(self) -> None:
        if not self.calls:
            return self.pool.release(self)
        assert self.transport
        self.was_sent = True
        self.active_at = monotonic()
        first = self.calls[0][0]
        data, self.silence, self.parser.expects_stream = first.data, first.silence, first.is_stream
        if len(self.calls) > 1:
            data = b"".join([request.data for request, _ in self.calls])
            self.silence = max([request.silence for request, _ in self.calls])
        self.transport.write(data)
        self.unsent = self.transport.get_write_buffer_size()
        self.pool.check_at(self.active_at + min(self.silence, PROBE_INTERVAL))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.pool.buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.active_at = monotonic()
        try:
            responses = self.parser.feed(self.pool.buffer[:nbytes].tobytes())
        except ProtocolError as error:
            return self.fail(str(error))
        for response in responses:
            if self.greeting:
                _finish(self.greeting, response)
                self.greeting = None
            elif not self.calls:
                return self.close()
            else:
                request, future = self.calls.popleft()
                self.is_stream = request.is_stream and self.parser.expects_stream and response.status == 200
                if self.is_stream:
                    response.subscription = StreamHandle(self)
                if not future.done():
                    future.set_result(response)
                elif self.is_stream:
                    return self.close()
        if self.is_stream and self.transport:
            self.unread += nbytes
            if self.unread > MAX_UNREAD:
                self.transport.pause_reading()
            if self.reader:
                _finish(self.reader, None)
        elif responses and self.was_sent and not self.calls:
            self.pool.release(self)

    async def read(self, silence: float, deadline: float) -> bytes | Failure:
        self.began = monotonic()
        while not (data := self.parser.take_chunks()):
            if monotonic() >= deadline:
                self.close(TIMED_OUT)
            if not self.parser.is_in_body:
                self.fail("The node ended the stream.")
            if self.failure or not self.transport:
                return self.failure or Failure("The connection was closed.", True)
            self.unread = 0
            self.transport.resume_reading()
            self.active_at = monotonic()
            self.silence = min(silence, deadline - self.active_at)
            self.pool.check_at(self.active_at + min(self.silence, PROBE_INTERVAL))
            self.reader = self.pool.loop.create_future()
            try:
                await self.reader
            finally:
                self.reader = None
        return data

    def connection_lost(self, error: Exception | None) -> None:
        if self.transport:
            self.fail(str(error or "") or "The connection was closed.")

    def check(self, now: float) -> float:
        """Ends what has timed out, and returns when to check again."""
        if not self.calls and not self.reader:
            return math.inf
        if self.unsent and self.transport and self.transport.get_write_buffer_size() != self.unsent:
            self.unsent, self.active_at = self.transport.get_write_buffer_size(), now
        if self.connecting and now >= self.active_at + self.silence and self.late_checks < CONNECT_CHECKS:
            self.late_checks += 1
            self.active_at, self.silence = now, TIMER_RESOLUTION
        due = [request.deadline for request, _ in self.calls]
        needs_probes = self.was_sent and self.silence > LONG_SILENCE
        if now >= self.active_at + self.silence or due and now >= max(due) \
                or needs_probes and self.address.probe_failed_at > self.active_at + PROBE_INTERVAL:
            self.fail(TIMED_OUT)
            return math.inf
        if needs_probes:
            if now >= self.active_at + PROBE_INTERVAL:
                self.pool.probe(self.address, now)
            due.append(now + PROBE_INTERVAL)
        for request, future in self.calls:
            if now >= request.deadline:
                _finish(future, Failure(TIMED_OUT, self.was_sent))
        return min([self.active_at + self.silence, *(deadline for deadline in due if deadline > now)])

    def fail(self, reason: str) -> None:
        is_expected = self.parser.is_closing and self.was_sent
        if not self.failure and (self.calls and not is_expected or self.is_stream):
            self.pool.core.cluster.fail(self.address, self.began, reason)
        self.close(reason)

    def close(self, reason: str = "The connection was closed.") -> None:
        if self.failure or self.pool.process is not self.pool.core.process or self.pool.loop.is_closed():
            return
        self.failure = Failure(reason, self.was_sent)
        if self.connecting:
            self.connecting.cancel()
        if self.transport:
            self.transport.abort()
        while self.calls:
            _finish(self.calls.popleft()[1], self.failure)
        if self.reader:
            _finish(self.reader, None)
        self.pool.release(self)


class StreamHandle:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def close(self) -> None:
        """The garbage collector may call this at any moment, on any thread."""
        self.connection.pool.call_soon(self.connection.close)


class Pool:
    """The connections and tasks of one client on one event loop."""

    def __init__(self, core: Core, loop: asyncio.AbstractEventLoop) -> None:
        self.core = core
        self.loop = loop
        self.process = core.process
        self.tasks: set[asyncio.Task[None]] = set()
        self.sleepers: set[asyncio.Future[None]] = set()
        # Without it, asyncio would allocate 256 KiB for each read.
        self.buffer = memoryview(bytearray(256 << 10))
        self._lanes: dict[object, Lane] = {}
        self._ready: set[Lane] = set()
        self._busy: set[Connection] = set()
        self._idle: dict[Address, list[Connection]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._due = math.inf

    def call_soon(self, function: Callable[..., object], *arguments: object) -> None:
        """Any thread may call this, also after a fork or when the loop is closed."""
        if self.process is self.core.process:
            with contextlib.suppress(RuntimeError):
                self.loop.call_soon_threadsafe(function, *arguments)

    def submit(self, request: Request) -> "asyncio.Future[Any]":
        future = self.loop.create_future()
        name = future if request.lane is None else (request.address, request.lane)
        lane = self._lanes.get(name) or self._lanes.setdefault(name, Lane(name))
        if not self._busy and not self._ready and not lane.queue:
            # Saves an iteration of the loop for a program that makes one call at a time.
            self._start(lane, [(request, future)])
        else:
            lane.queue.append((request, future))
            if lane not in self._ready:
                self._schedule(lane)
        if request.deadline < self._due:
            self.check_at(request.deadline)
        return future

    def probe(self, address: Address, now: float) -> None:
        def finish(future: "asyncio.Future[Any]") -> None:
            if isinstance(future.result(), Failure) and not self.core.is_closed:
                address.probe_failed_at = monotonic()
                self.check_at(address.probe_failed_at)

        if request := probe(address, now):
            self.submit(request).add_done_callback(finish)

    def abandon(self, future: "asyncio.Future[Any]") -> None:
        """Closes the connection of a cancelled call that has it to itself, so that the node stops waiting."""
        for connection in list(self._busy):
            if connection.calls and connection.calls[0][1] is future:
                connection.close()
        if future.done() and not future.cancelled() and getattr(future.result(), "subscription", None):
            future.result().subscription.close()

    def _schedule(self, lane: Lane) -> None:
        if not self._ready:
            self.loop.call_soon(self._flush)
        self._ready.add(lane)

    def _flush(self) -> None:
        lanes, self._ready = self._ready, set()
        for lane in lanes:
            queue = lane.queue
            while queue and lane.groups < MAX_CONNECTIONS:
                count = group_size([request for request, _ in itertools.islice(queue, GROUP_REQUESTS)])
                if group := [call for call in [queue.popleft() for _ in range(count)] if not call[1].done()]:
                    self._start(lane, group)
            self._drop_if_unused(lane)

    def _drop_if_unused(self, lane: Lane) -> None:
        if not lane.queue and not lane.groups and self._lanes.get(lane.name) is lane:
            del self._lanes[lane.name]

    def _start(self, lane: Lane, group: list[Call]) -> None:
        address, now = group[0][0].address, monotonic()
        connection = self._borrow(address, now) or Connection(self, address)
        connection.calls.extend(group)
        connection.lane, connection.began = lane, now
        lane.groups += 1
        self._busy.add(connection)
        if connection.transport:
            connection.send()
        else:
            # Only the deadlines bound the name lookup.
            connection.active_at, connection.silence = now, math.inf
            connection.connecting = self.loop.create_task(connection.connect())

    def _borrow(self, address: Address, now: float) -> Connection | None:
        idle = self._idle.get(address)
        while idle:
            connection = idle.pop()
            if not connection.failure and connection.generation == address.generation \
                    and now < connection.active_at + MAX_IDLE:
                return connection
            connection.close()
        return None

    def release(self, connection: Connection) -> None:
        self._busy.discard(connection)
        lane, connection.lane = connection.lane, None
        if not lane:
            return
        lane.groups -= 1
        if lane.queue:
            self._schedule(lane)
        self._drop_if_unused(lane)
        idle = self._idle.setdefault(connection.address, [])
        # A response may arrive before a rejected body has been sent.
        is_sending = connection.unsent and connection.transport and connection.transport.get_write_buffer_size()
        if connection.failure or connection.parser.is_closing or is_sending or len(idle) >= MAX_CONNECTIONS:
            connection.close()
        else:
            idle.append(connection)

    def check_at(self, due: float) -> None:
        if due < self._due:
            if self._timer:
                self._timer.cancel()
            self._due = due
            self._timer = self.loop.call_later(max(0, due - monotonic()), self._check)

    def _check(self) -> None:
        now = monotonic()
        self._due = due = math.inf
        for lane in self._lanes.values():
            for request, future in lane.queue:
                if now >= request.deadline:
                    _finish(future, Failure("All connections were busy.", False))
                else:
                    due = min(due, request.deadline)
            lane.queue = deque(call for call in lane.queue if not call[1].done())
        for connection in list(self._busy):
            due = min(due, connection.check(now))
        for address, idle in list(self._idle.items()):
            while idle and now >= idle[0].active_at + MAX_IDLE:
                idle.pop(0).close()
            if idle:
                due = min(due, idle[0].active_at + MAX_IDLE)
            else:
                del self._idle[address]
        self.check_at(max(due, now + TIMER_RESOLUTION))

    def close(self) -> None:
        for lane in self._lanes.values():
            while lane.queue:
                _finish(lane.queue.popleft()[1], Failure("The client is closed.", False))
        for connection in [*self._busy, *itertools.chain(*self._idle.values())]:
            connection.close()
        for sleeper in self.sleepers:
            _finish(sleeper, None)
        for task in self.tasks:
            task.cancel()
        if self._timer:
            self._timer.cancel()


class AsyncRuntime:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._pools: dict[asyncio.AbstractEventLoop, Pool] = {}

    def after_fork(self) -> None:
        _inherited.append(self._pools)
        self._pools = {}

    async def close(self) -> None:
        self._core.check_process()
        self._core.is_closed = True
        own = self._pools.pop(asyncio.get_running_loop(), None)
        for pool in list(self._pools.values()):
            pool.call_soon(pool.close)
        if own:
            own.close()
            # The transports close their sockets in the next iteration.
            await asyncio.sleep(0)

    def _pool(self) -> Pool:
        loop = asyncio.get_running_loop()
        if not (pool := self._pools.get(loop)):
            for other in list(self._pools):
                if other.is_closed():
                    self._pools.pop(other, None)
            pool = self._pools[loop] = Pool(self._core, loop)
        return pool

    async def run(self, operation: Op[Any] | Items[Any]) -> Any:
        """Performs effects until the operation emits an item or returns. Returns the `Emit` or the result."""
        self._core.check_process()
        try:
            effect = next(operation)
            while not isinstance(effect, Emit):
                if isinstance(effect, Request):
                    future = (pool := self._pool()).submit(effect)
                    try:
                        result = await future
                    except asyncio.CancelledError:
                        if not effect.is_grouped:
                            pool.abandon(future)
                        raise
                    effect = operation.send(result)
                    continue
                try:
                    result = await self._perform(effect)
                except Exception as error:
                    effect = operation.throw(error)
                else:
                    effect = operation.send(result)
            return effect
        except StopIteration as end:
            return end.value
        except BaseException:
            operation.close()
            raise

    async def iterate(self, items: Items[T]) -> AsyncGenerator[T, None]:
        try:
            while emitted := await self.run(items):
                yield emitted.item
        finally:
            items.close()

    def spawn(self, operation: Op[None]) -> Callable[[], object]:
        def report(task: "asyncio.Task[None]") -> None:
            pool.tasks.discard(task)
            if not task.cancelled() and task.exception():
                logger.error("A background task failed.", exc_info=task.exception())

        pool = self._pool()
        pool.tasks.add(task := pool.loop.create_task(self.run(operation)))
        task.add_done_callback(report)
        return lambda: pool.call_soon(task.cancel)

    async def _perform(self, effect: Any) -> Any:
        if isinstance(effect, Read):
            assert isinstance(effect.subscription, StreamHandle)
            connection = effect.subscription.connection
            if connection.pool is not self._pools.get(asyncio.get_running_loop()):
                return Failure("The stream belongs to another event loop.", True)
            return await connection.read(effect.silence, effect.deadline)
        if isinstance(effect, Sleep):
            return await self._sleep(effect)
        if isinstance(effect, Invoke):
            return await invoke(effect)
        tasks = [asyncio.ensure_future(self.run(operation)) for operation in effect.operations]
        try:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            return done.pop().result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _sleep(self, effect: Sleep) -> None:
        """Ends early if the client is closed."""
        if self._core.is_closed:
            return
        pool = self._pool()
        pool.sleepers.add(future := pool.loop.create_future())
        timer = pool.loop.call_later(effect.seconds, _finish, future, None)
        if effect.subscribe:
            effect.subscribe(lambda: pool.call_soon(_finish, future, None))
        try:
            await future
        finally:
            timer.cancel()
            pool.sleepers.discard(future)
