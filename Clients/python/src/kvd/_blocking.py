"""Performs effects with blocking sockets, on the threads that make the calls.

A call borrows a pooled connection. While a lane is busy, further calls queue up, and the next thread to take its turn
sends all of them as one group.

Lanes and the pool use atomic operations on lists and dicts instead of a lock. A KeyboardInterrupt can strike between
any two statements, and must not leave other threads waiting.
"""

import contextlib
import contextvars
import math
import queue
import threading
import weakref
from collections.abc import Callable, Iterator, Sequence
from time import monotonic
from types import CoroutineType
from typing import Any, TypeVar

from ._cluster import TIMED_OUT, Address
from ._core import Core
from ._effects import (
    GROUP_REQUESTS, LONG_SILENCE, MAX_IDLE, WATCH_INTERVAL, Emit, Failure, Invoke, Items, Op, Read, Request, Shield,
    Sleep, group_size)
from ._events import logger
from ._flag import Flag
from ._http import ProtocolError, Response
from ._sockets import Connection, Interruption, Scope, SilenceError, open_socket

T = TypeVar("T")

# Groups of a lane in flight before calls queue up, and the seconds after which a queued call no longer waits for them.
EAGER_GROUPS = 2
QUEUE_DELAY = 0.005
# Seconds after which a call that found all connections busy looks again, in case it has missed its wakeup.
FULL_LANE_DELAY = 0.1
MAX_UNUSED_LANES = 1024


class Cancelled(BaseException):
    """Unwinds an operation whose scope was cancelled."""


class Call:
    __slots__ = ("request", "result", "wakeup", "_claims")

    def __init__(self, request: Request) -> None:
        self.request = request
        self.result: Response | Failure | None = None
        self.wakeup: queue.SimpleQueue[None] | None = None
        self._claims: list[Request] = []

    def claim(self, leader: "Call") -> bool:
        """Returns whether the thread of `leader` is responsible for this call. The first to ask is."""
        self._claims.append(leader.request)
        return self._claims[0] is leader.request

    def finish(self, result: Response | Failure) -> None:
        self.result = result
        if self.wakeup:
            self.wakeup.put(None)


class Lane:
    __slots__ = ("queue", "leaders")

    def __init__(self) -> None:
        # An ordered set.
        self.queue: dict[Call, None] = {}
        # The calls whose threads are exchanging a group.
        self.leaders: set[Call] = set()

    def await_turn(self, call: Call, group: list[Call], limit: int) -> None:
        """Waits until another thread has finished the call, or this one has to send `group`, or the deadline."""
        wakeup = call.wakeup = queue.SimpleQueue()
        self.queue[call] = None
        delay = QUEUE_DELAY
        while call.result is None and (remaining := call.request.deadline - monotonic()) > 0:
            with contextlib.suppress(queue.Empty):
                wakeup.get(timeout=min(delay, remaining))
            delay = FULL_LANE_DELAY
            now = monotonic()
            # An interrupted leader may not have removed itself.
            self.leaders.difference_update([other for other in self.leaders.copy() if other.request.deadline < now])
            if len(self.leaders) < limit and now < call.request.deadline and call.claim(call):
                self.leaders.add(call)
                self.queue.pop(call, None)
                candidates = [call, *list(self.queue)[:GROUP_REQUESTS]]
                group += candidates[:group_size([other.request for other in candidates])]
                for other in group:
                    self.queue.pop(other, None)
                group[:] = [other for other in group if other.claim(call)]
                return

    def leave(self, call: Call, group: list[Call]) -> None:
        for other in group:
            if other.result is None and other.claim(call):
                other.finish(Failure("The thread that sent the request was interrupted.", True))
        self.leaders.discard(call)
        if self.queue:
            self.queue.pop(call, None)
            for other in list(self.queue)[:1] if group else ():
                if other.wakeup:
                    other.wakeup.put(None)


class BlockingRuntime:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._reset()

    def _reset(self) -> None:
        self._lanes: dict[tuple[Address, str], Lane] = {}
        self._idle: dict[Address, list[Connection]] = {}
        # Has all connections.
        self._root = Scope()
        self._scopes: weakref.WeakSet[Scope] = weakref.WeakSet()
        self._swept_at = monotonic()

    def after_fork(self) -> None:
        for connection in list(self._root.connections):
            connection.close()
        self._reset()

    @property
    def connections(self) -> int:
        with self._root.lock:
            return sum(connection.socket.fileno() >= 0 for connection in self._root.connections)

    def close(self) -> None:
        self._core.check_process()
        if not self._core.jobs.close_later(self._shut_down):
            try:
                self.run(self._core.jobs.drain())
            finally:
                self._shut_down()

    def _shut_down(self) -> None:
        self._core.close()
        self._root.cancel()
        self._close_idle(math.inf)
        with self._root.lock:
            for scope in list(self._scopes):
                scope.cancel()

    def scope(self) -> Scope:
        self._core.check_process()
        with self._root.lock:
            self._scopes.add(scope := Scope())
        return scope

    # Operations

    def run(self, operation: Op[Any] | Items[Any], scope: Scope | None = None) -> Any:
        """Performs effects until the operation emits an item or returns. Returns the `Emit` or the result."""
        self._core.check_process()
        try:
            effect = next(operation)
            while not isinstance(effect, Emit):
                if scope and scope.cancelled.is_set() and not self._core.is_closed and not isinstance(effect, Shield):
                    raise Cancelled
                if isinstance(effect, Request):
                    effect = operation.send(self._request(effect, scope))
                    continue
                try:
                    result = self._perform(effect, scope)
                except Exception as error:
                    effect = operation.throw(error)
                else:
                    effect = operation.send(result)
            return effect
        except StopIteration as end:
            return end.value
        except BaseException as error:
            operation.close()
            if isinstance(error, Interruption):
                raise error.args[0] from None
            raise

    def iterate(self, items: Items[T]) -> "Stream[T]":
        return Stream(self, items)

    def spawn(self, operation: Op[None], done: Callable[[BaseException | None], None] | None = None
              ) -> Callable[[], None]:
        def work() -> None:
            error = None
            try:
                self.run(operation, scope)
            except Cancelled:
                pass
            except BaseException as caught:
                error = caught
            if done:
                done(error)
            elif error:
                logger.error("A background task failed.", exc_info=error)

        def cancel() -> None:
            # After a fork, the scope's connections are the parent's.
            if process is self._core.process:
                scope.cancel()

        scope, process = self.scope(), self._core.process
        threading.Thread(target=work, name="kvd", daemon=True).start()
        return cancel

    def _perform(self, effect: Any, scope: Scope | None) -> Any:
        if isinstance(effect, Read):
            return self._read(effect, scope)
        if isinstance(effect, Sleep) and effect.subscribe:
            effect.subscribe((woken := Flag()).set)
            return woken.wait(effect.seconds)
        if isinstance(effect, Sleep):
            return (scope or self._root).cancelled.wait(effect.seconds)
        if isinstance(effect, Invoke):
            if isinstance(result := effect.function(effect.argument), CoroutineType):
                result.close()
                raise TypeError("A blocking client cannot call a coroutine function. Use AsyncClient.")
            return result
        if isinstance(effect, Shield):
            return contextvars.copy_context().run(self.run, effect.operation)
        ended: queue.SimpleQueue[BaseException | None] = queue.SimpleQueue()
        with contextlib.ExitStack() as stack:
            for operation in effect.operations:
                stack.callback(self.spawn(operation, ended.put))
            if error := ended.get():
                raise error

    # Lanes

    def _request(self, request: Request, scope: Scope | None) -> Response | Failure | None:
        call = Call(request)
        if request.lane is None:
            self._exchange([call], scope)
            return call.result
        name = request.address, request.lane
        lane = self._lanes.get(name) or self._add_lane(name)
        group: list[Call] = []
        limit = self._core.cluster.connection_limit(request.address) if lane.leaders or lane.queue else 1
        try:
            # A race with another thread can only add a group.
            if not lane.queue and len(lane.leaders) < (EAGER_GROUPS if request.is_grouped else limit):
                group.append(call)
                lane.leaders.add(call)
            else:
                lane.await_turn(call, group, limit)
            if group:
                self._exchange(group, scope if len(group) == 1 else None)
            result = call.result or Failure(TIMED_OUT, not call.claim(call))
            lane.leave(call, group)
            return result
        except BaseException:
            # Unlike `finally`, this also covers an interruption of the `leave` above.
            lane.leave(call, group)
            raise

    def _add_lane(self, name: tuple[Address, str]) -> Lane:
        if len(self._lanes) >= MAX_UNUSED_LANES:
            self._lanes = {other: lane for other, lane in self._lanes.copy().items() if lane.queue or lane.leaders}
        return self._lanes.setdefault(name, Lane())

    # Connections

    def _exchange(self, group: Sequence[Call], scope: Scope | None) -> None:
        """Sends a group and finishes its calls. It gives up at the deadline of the first, which is this thread's."""
        first = group[0].request
        data, silence = first.data, first.silence
        if len(group) > 1:
            data = b"".join([call.request.data for call in group])
            silence = max(call.request.silence for call in group)
        began = monotonic()
        connection = None
        count = 0
        try:
            connection = self._borrow(first.address, began) or self._connect(first.address, silence, first.deadline)
            if scope:
                scope.add(connection)
            connection.parser.expects_stream = first.is_stream
            connection.send(data, silence, first.deadline)
            while count < len(group):
                for response in (connection.receive(silence, first.deadline) if silence <= LONG_SILENCE
                                 else self._receive_watching(connection, silence, first.deadline)):
                    if count == len(group):
                        raise ProtocolError("A response arrived without a request.")
                    group[count].finish(response)
                    count += 1
            if connection.parser.expects_stream and response.status == 200:
                response.subscription, connection = connection, None
            else:
                # From here on another thread may have the connection, so an interruption must not close it.
                finished, connection = connection, None
                if not self._give_back(finished, scope):
                    finished.close()
        except OSError as error:
            Interruption.check(error)
            reason = str(error) or type(error).__name__
            was_expected = connection and connection.parser.is_closing or (scope or self._root).cancelled.is_set()
            if not was_expected:
                self._core.cluster.fail(first.address, began, reason)
            for call in group[count:]:
                call.finish(Failure(reason, connection is not None))
        finally:
            if connection:
                connection.close()

    def _receive_watching(self, connection: Connection, silence: float, deadline: float) -> list[Response]:
        began = monotonic()
        deadline = min(deadline, began + silence)
        while True:
            try:
                return connection.receive(WATCH_INTERVAL, deadline)
            except SilenceError:
                if monotonic() >= deadline or self._core.monitor.is_lost(connection.address, began):
                    raise

    def _read(self, effect: Read, scope: Scope | None) -> bytes | Failure:
        connection = effect.subscription
        assert isinstance(connection, Connection)
        try:
            if connection.process is not self._core.process:
                return Failure("The process has forked.", False)
            while not (data := connection.parser.take_chunks()):
                if not connection.parser.is_in_body:
                    raise ProtocolError("The node ended the stream.")
                connection.receive(effect.seconds, math.inf)
            return data
        except SilenceError:
            return b""
        except OSError as error:
            Interruption.check(error)
            return Failure(str(error), not (scope or self._root).cancelled.is_set())

    def _borrow(self, address: Address, now: float) -> Connection | None:
        idle = self._idle.get(address)
        while idle:
            try:
                connection = idle.pop()
            except IndexError:
                break
            if connection.is_usable(now):
                return connection
            connection.close()
        return None

    def _close_idle(self, before: float) -> None:
        for address, idle in self._idle.copy().items():
            with contextlib.suppress(IndexError):
                while idle[0].idle_since < before:
                    idle.pop(0).close()
            if not idle and address is not self._core.cluster.current:
                self._idle.pop(address, None)

    def _give_back(self, connection: Connection, scope: Scope | None) -> bool:
        if scope:
            scope.discard(connection)
        if connection.parser.is_closing or self._core.is_closed or scope and scope.cancelled.is_set():
            return False
        idle = self._idle.get(connection.address) or self._idle.setdefault(connection.address, [])
        if idle and len(idle) >= self._core.cluster.connection_limit(connection.address):
            return False
        connection.idle_since = now = monotonic()
        idle.append(connection)
        if now > self._swept_at + MAX_IDLE:
            self._swept_at = now
            self._close_idle(now - MAX_IDLE)
        return True

    def _connect(self, address: Address, silence: float, deadline: float) -> Connection:
        core = self._core
        if core.is_closed:
            raise ProtocolError("The client is closed.")
        sock, host = open_socket(address, deadline)
        connection = Connection(sock, address, core.process)
        try:
            self._root.add(connection)
            if core.tls:
                connection.start_tls(core.tls, core.server_name(address.host, address.is_configured), deadline)
            connection.send(address.greeting, address.connect_timeout, deadline)
            while not (responses := connection.receive(address.greeting_timeout(silence), deadline)):
                pass
            if reason := core.cluster.admit(address, host, responses[0]):
                raise ProtocolError(reason)
        except BaseException:
            connection.close()
            raise
        connection.generation = address.generation
        return connection


class Stream(Iterator[T]):
    """An iterator of the blocking API. Any thread may close it."""

    def __init__(self, runtime: BlockingRuntime, items: Items[T]) -> None:
        self._runtime = runtime
        self._items = items
        self._process = runtime._core.process
        self._scope = runtime.scope()
        self._is_closed = False

    def __next__(self) -> T:
        if self._process is not self._runtime._core.process:
            self._process, self._scope = self._runtime._core.process, self._runtime.scope()
        try:
            emitted: Emit[T] | None = self._runtime.run(self._items, self._scope)
        except Cancelled:
            emitted = None
        except ValueError:
            # "generator already executing": another thread is closing it right now.
            if not self._is_closed:
                raise
            emitted = None
        if emitted is None:
            raise StopIteration
        return emitted.item

    def close(self) -> None:
        """Ends the iteration, also if another thread is waiting for the next item."""
        self._is_closed = True
        if self._process is self._runtime._core.process:
            self._scope.cancel()
        # If the generator is running, its thread closes it.
        with contextlib.suppress(ValueError):
            self._items.close()

    def __enter__(self) -> "Stream[T]":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
