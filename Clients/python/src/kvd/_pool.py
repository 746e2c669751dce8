"""The connections of the asyncio API.

The calls of a lane that start in one iteration of the event loop form a group, which borrows a pooled connection.
"""

import asyncio
import contextlib
import itertools
import math
from collections import defaultdict, deque
from collections.abc import AsyncGenerator, Callable
from operator import itemgetter
from time import monotonic
from typing import Any

from ._cluster import TIMED_OUT, Address
from ._core import Core
from ._effects import GROUP_REQUESTS, LONG_SILENCE, MAX_IDLE, WATCH_INTERVAL, Failure, Request, group_size
from ._http import Parser, ProtocolError
from ._sockets import resolve

Call = tuple[Request, "asyncio.Future[Any]"]
_request_of = itemgetter(0)

# Deadlines are checked together, at most this often (seconds), because a timer for each call would double its cost.
TIMER_RESOLUTION = 0.01
# Calls in flight from which further ones of their kind wait for the next round.
BUSY_CALLS = 16
# Checks by which connecting may exceed its timeout. It takes several iterations of a loop that may be busy.
CONNECT_CHECKS = 16
# Unread bytes of an event stream at which the connection stops reading.
MAX_UNREAD = 1 << 20


def finish(future: "asyncio.Future[Any]", result: object) -> None:
    if not future.done():
        future.set_result(result)


class Lane:
    __slots__ = ("name", "queue", "groups")

    def __init__(self, name: object) -> None:
        self.name = name
        self.queue: deque[Call] = deque()
        self.groups = 0


class Round:
    """The pipelined calls of one kind that are in flight, at all addresses.

    If there are many, new calls wait until all have ended, or for `TIMER_RESOLUTION`. Otherwise the groups of a busy
    client would shrink, since each response lets its callers divide themselves among the owners again.
    """

    __slots__ = ("calls", "waiting", "ends_at")

    def __init__(self) -> None:
        self.calls = 0
        self.waiting: set[Lane] = set()
        self.ends_at = math.inf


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
        # The round of its group, and the size of that group.
        self.round: tuple[Round, int] | None = None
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
            name = core.server_name(address.host, address.is_configured) if core.tls else None
            for left, host in zip(reversed(range(len(hosts))), address.order(hosts)):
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
            if self.calls:
                self.active_at, self.silence = monotonic(), address.greeting_timeout(self.calls[0][0].silence)
                self.pool.check_at(self.active_at + self.silence)
            if reason := core.cluster.admit(address, host, await self.greeting):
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
        self.pool.check_at(self.active_at + (self.silence if self.silence <= LONG_SILENCE else WATCH_INTERVAL))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self.pool.buffer

    def buffer_updated(self, nbytes: int) -> None:
        self.active_at = monotonic()
        try:
            responses = self.parser.feed(self.pool.buffer[:nbytes].tobytes())
        except ProtocolError as error:
            return self.fail(str(error))
        for response in responses:
            if self.calls and self.was_sent and not self.calls[0][0].is_stream:
                if not (future := self.calls.popleft()[1]).done():
                    future.set_result(response)
            elif self.greeting:
                finish(self.greeting, response)
                self.greeting = None
            elif not self.calls:
                return self.close()
            else:
                future = self.calls.popleft()[1]
                self.is_stream = self.parser.expects_stream and response.status == 200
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
                finish(self.reader, None)
        elif responses and self.was_sent and not self.calls:
            self.pool.release(self)

    async def read(self, seconds: float) -> bytes | Failure:
        """Returns what a stream has received, or nothing after `seconds`."""
        if not (data := self.parser.take_chunks()) and self.parser.is_in_body and self.transport and not self.failure:
            self.unread = 0
            self.transport.resume_reading()
            self.reader = reader = self.pool.loop.create_future()
            timer = self.pool.loop.call_later(seconds, finish, reader, None)
            try:
                await reader
            finally:
                self.reader = None
                timer.cancel()
            data = self.parser.take_chunks()
        if not data and not self.parser.is_in_body:
            self.close("The node ended the stream.")
        return data or self.failure or b""

    def connection_lost(self, error: Exception | None) -> None:
        if self.transport:
            self.fail(str(error or "") or "The connection was closed.")

    def check(self, now: float) -> float:
        """Ends what has timed out, and returns when to check again."""
        if not self.calls:
            return math.inf
        if self.unsent and self.transport and self.transport.get_write_buffer_size() != self.unsent:
            self.unsent, self.active_at = self.transport.get_write_buffer_size(), now
        if self.connecting and now >= self.active_at + self.silence and self.late_checks < CONNECT_CHECKS:
            self.late_checks += 1
            self.active_at, self.silence = now, TIMER_RESOLUTION
        due = [request.deadline for request, _ in self.calls]
        is_watched = self.was_sent and self.silence > LONG_SILENCE
        if now >= self.active_at + self.silence or now >= max(due) \
                or is_watched and self.pool.core.monitor.is_lost(self.address, self.active_at):
            self.fail(TIMED_OUT)
            return math.inf
        if is_watched:
            due.append(now + WATCH_INTERVAL)
        for request, future in self.calls:
            if now >= request.deadline:
                finish(future, Failure(TIMED_OUT, self.was_sent))
        return min([self.active_at + self.silence, *(deadline for deadline in due if deadline > now)])

    def fail(self, reason: str) -> None:
        is_expected = self.parser.is_closing and self.was_sent
        if not self.failure and self.calls and not is_expected:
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
            finish(self.calls.popleft()[1], self.failure)
        if self.reader:
            finish(self.reader, None)
        self.pool.release(self)


class StreamHandle:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.address = connection.address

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
        # Calls that wait for their turn to start.
        self.postponed: deque[asyncio.Future[None]] = deque()
        # Without it, asyncio would allocate 256 KiB for each read.
        self.buffer = memoryview(bytearray(256 << 10))
        self._lanes: dict[object, Lane] = {}
        self.ready: set[Lane] = set()
        self._rounds: defaultdict[str | None, Round] = defaultdict(Round)
        self.busy: set[Connection] = set()
        # Whether the last flush found a single call. Otherwise the first of many calls would be sent alone.
        self._is_sequential = True
        self._idle: dict[Address, list[Connection]] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._due = math.inf
        # `asyncio.run` closes the unfinished asynchronous generators before it closes its loop.
        self._finalizer = self._close_idle_at_shutdown()
        with contextlib.suppress(StopIteration):
            self._finalizer.asend(None).send(None)

    async def _close_idle_at_shutdown(self) -> AsyncGenerator[None, None]:
        try:
            yield
        finally:
            for connection in itertools.chain(*self._idle.values()):
                connection.close()

    @property
    def connections(self) -> int:
        connections = [*self.busy, *itertools.chain(*self._idle.values())]
        return sum(not connection.failure for connection in connections)

    def call(self, function: Callable[..., object], *arguments: object) -> None:
        """Like `call_soon`, but on the loop's own thread it calls at once."""
        if asyncio._get_running_loop() is self.loop:
            function(*arguments)
        else:
            self.call_soon(function, *arguments)

    def call_soon(self, function: Callable[..., object], *arguments: object) -> None:
        """Any thread may call this, also after a fork or when the loop is closed."""
        if self.process is self.core.process:
            with contextlib.suppress(RuntimeError):
                self.loop.call_soon_threadsafe(function, *arguments)

    def submit(self, request: Request) -> "asyncio.Future[Any]":
        future: asyncio.Future[Any] = asyncio.Future(loop=self.loop)
        name = future if request.lane is None else (request.address, request.lane)
        lane = self._lanes.get(name) or self._lanes.setdefault(name, Lane(name))
        if self._is_sequential and not self.busy and not self.ready and not lane.queue:
            # Saves an iteration of the loop for a program that makes one call at a time.
            self._start(lane, [(request, future)])
        else:
            lane.queue.append((request, future))
            current = self._rounds[request.lane]
            if current.waiting or current.calls >= BUSY_CALLS:
                if not current.waiting:
                    current.ends_at = monotonic() + TIMER_RESOLUTION
                    self.check_at(current.ends_at)
                current.waiting.add(lane)
            elif lane not in self.ready:
                self._schedule(lane)
        if request.deadline < self._due:
            self.check_at(request.deadline)
        return future

    def abandon(self, future: "asyncio.Future[Any]") -> None:
        """Closes the connection of a cancelled call that has it to itself, so that the node stops waiting."""
        for connection in list(self.busy):
            if connection.calls and connection.calls[0][1] is future:
                connection.close()
        if future.done() and not future.cancelled() and getattr(future.result(), "subscription", None):
            future.result().subscription.close()

    def _schedule(self, lane: Lane) -> None:
        if not self.ready:
            self.loop.call_soon(self._flush)
        self.ready.add(lane)

    def _end_round(self, ended: Round) -> None:
        ended.ends_at = math.inf
        while ended.waiting:
            self._schedule(ended.waiting.pop())

    def _flush(self) -> None:
        lanes, self.ready = self.ready, set()
        self._is_sequential = not self.busy and sum([len(lane.queue) for lane in lanes]) <= 1
        for lane in lanes:
            queue = lane.queue
            while queue and lane.groups < self.core.cluster.connection_limit(queue[0][0].address):
                count = group_size(list(map(_request_of, itertools.islice(queue, GROUP_REQUESTS))))
                if group := [call for _ in range(count) if not (call := queue.popleft())[1].done()]:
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
        if group[0][0].is_grouped:
            connection.round = (current := self._rounds[group[0][0].lane]), len(group)
            current.calls += len(group)
        self.busy.add(connection)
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
        self.busy.discard(connection)
        lane, connection.lane = connection.lane, None
        if not lane:
            return
        lane.groups -= 1
        current = None
        if connection.round:
            (current, count), connection.round = connection.round, None
            current.calls -= count
            if not current.calls:
                self._end_round(current)
        if lane.queue and not (current and lane in current.waiting):
            self._schedule(lane)
        self._drop_if_unused(lane)
        idle = self._idle.setdefault(connection.address, [])
        # A response may arrive before a rejected body has been sent.
        is_sending = connection.unsent and connection.transport and connection.transport.get_write_buffer_size()
        is_full = idle and len(idle) >= self.core.cluster.connection_limit(connection.address)
        if connection.failure or connection.parser.is_closing or is_sending or is_full:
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
                    finish(future, Failure("All connections were busy.", False))
                else:
                    due = min(due, request.deadline)
            lane.queue = deque(call for call in lane.queue if not call[1].done())
        for name, current in list(self._rounds.items()):
            if now >= current.ends_at:
                # Its slow groups delay no further calls.
                self._end_round(self._rounds.pop(name))
            due = min(due, current.ends_at)
        for connection in list(self.busy):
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
                finish(lane.queue.popleft()[1], Failure("The client is closed.", False))
        for connection in [*self.busy, *itertools.chain(*self._idle.values())]:
            connection.close()
        for sleeper in self.sleepers:
            finish(sleeper, None)
        for task in self.tasks:
            task.cancel()
        if self._timer:
            self._timer.cancel()
        with contextlib.suppress(StopIteration):
            self._finalizer.aclose().send(None)
