"""Performs effects with asyncio."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Any, TypeVar

from ._callbacks import invoke
from ._core import Core
from ._effects import Emit, Failure, Invoke, Items, Op, Read, Request, Shield, Sleep
from ._events import logger
from ._pool import Pool, StreamHandle, finish

T = TypeVar("T")

# Calls that start in one iteration of the event loop. If a huge `gather` started all at once, their timeouts could pass
# before the loop gets to send any of them.
CALLS_PER_TURN = 512

# A forked child shares the epoll instances of its parent. Closing these pools would unregister the parent's sockets.
_inherited: list[object] = []


class AsyncRuntime:
    def __init__(self, core: Core) -> None:
        self._core = core
        self._pools: dict[asyncio.AbstractEventLoop, Pool] = {}
        # How many calls may still start before `await_turn` is due.
        self.allowance = CALLS_PER_TURN

    def after_fork(self) -> None:
        _inherited.append(self._pools)
        self._pools = {}

    @property
    def connections(self) -> int:
        return sum(pool.connections for pool in list(self._pools.values()))

    async def close(self) -> None:
        self._core.check_process()
        if self._core.jobs.close_later(self._shut_down):
            return
        try:
            await self.run(self._core.jobs.drain())
        finally:
            self._shut_down()
        # Cancelled tasks end and transports close their sockets in the next iterations.
        for _ in range(2):
            await asyncio.sleep(0)

    def _shut_down(self) -> None:
        self._core.close()
        for pool in list(self._pools.values()):
            pool.call(pool.close)

    def _pool(self) -> Pool:
        loop = asyncio.get_running_loop()
        if not (pool := self._pools.get(loop)):
            for other in list(self._pools):
                if other.is_closed():
                    self._pools.pop(other, None)
            pool = self._pools[loop] = Pool(self._core, loop)
        return pool

    def await_turn(self) -> "asyncio.Future[None]":
        self._core.check_process()
        pool = self._pool()
        if not pool.postponed:
            pool.loop.call_soon(self._start_turn, pool)
        pool.postponed.append(turn := pool.loop.create_future())
        return turn

    def _start_turn(self, pool: Pool) -> None:
        for _ in range(min(len(pool.postponed), CALLS_PER_TURN)):
            finish(pool.postponed.popleft(), None)
        if pool.postponed:
            pool.loop.call_soon(self._start_turn, pool)
        else:
            self.allowance = CALLS_PER_TURN

    async def run(self, operation: Op[Any] | Items[Any]) -> Any:
        """Performs effects until the operation emits an item or returns. Returns the `Emit` or the result."""
        pool = self._pools.get(asyncio.get_running_loop())
        # The check is a system call, and the child of a fork cannot continue a loop that has requests in flight.
        if not pool or not (pool.busy or pool.ready):
            self._core.check_process()
            pool = self._pool()
        try:
            effect = next(operation)
            while True:
                if type(effect) is Request:
                    future = pool.submit(effect)
                    try:
                        result = await future
                    except asyncio.CancelledError:
                        if not effect.is_grouped:
                            pool.abandon(future)
                        raise
                    effect = operation.send(result)
                    continue
                if isinstance(effect, Emit):
                    return effect
                try:
                    result = await self._perform(effect)
                except Exception as error:
                    effect = operation.throw(error)
                else:
                    effect = operation.send(result)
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
        pool, task = self._pool(), self._start(operation)
        return lambda: pool.call_soon(task.cancel)

    def _start(self, operation: Op[None]) -> "asyncio.Task[None]":
        def report(task: "asyncio.Task[None]") -> None:
            pool.tasks.discard(task)
            if not task.cancelled() and task.exception():
                logger.error("A background task failed.", exc_info=task.exception())

        pool = self._pool()
        pool.tasks.add(task := pool.loop.create_task(self.run(operation)))
        task.add_done_callback(report)
        return task

    async def _perform(self, effect: Any) -> Any:
        if isinstance(effect, Read):
            assert isinstance(effect.subscription, StreamHandle)
            connection = effect.subscription.connection
            if connection.pool is not self._pools.get(asyncio.get_running_loop()):
                return Failure("The stream belongs to another event loop.", False)
            return await connection.read(effect.seconds)
        if isinstance(effect, Sleep):
            return await self._sleep(effect)
        if isinstance(effect, Invoke):
            return await invoke(effect)
        if isinstance(effect, Shield):
            # Unlike awaiting the task, this does not pass a cancellation on.
            return await asyncio.wait([self._start(effect.operation)])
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
        timer = pool.loop.call_later(effect.seconds, finish, future, None)
        if effect.subscribe:
            effect.subscribe(lambda: pool.call(finish, future, None))
        try:
            await future
        finally:
            timer.cancel()
            pool.sleepers.discard(future)
