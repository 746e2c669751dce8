"""Keeps track of the jobs that a client's workers are serving, so that closing the client can finish them first."""

from collections.abc import Callable
from contextvars import ContextVar
from time import monotonic

from ._effects import Op, Waiters

# Seconds after which a node gives a job to another worker (`limits.jobTimeout`).
DRAIN_TIME = 10.0
# Lanes for requests that wait for workers. With several, one slow type of request does not delay all others.
WORKER_LANES = 4
MAX_KNOWN_TYPES = 4096

# The jobs of the client whose handler is running in this thread or task.
serving: ContextVar["Jobs | None"] = ContextVar("serving", default=None)


class Jobs:
    def __init__(self) -> None:
        self.is_draining = False
        self._running: set[object] = set()
        self._waiters = Waiters()
        self._after_last: Callable[[], object] | None = None
        self._lanes: dict[tuple[str, str], str] = {}

    def lane(self, name: str, type: str) -> str:
        """Returns the lane of a request for a worker. Those of handlers must not queue behind the ones they serve."""
        if len(self._lanes) >= MAX_KNOWN_TYPES:
            self._lanes = {}
        lane = self._lanes.setdefault((name, type), f"worker {len(self._lanes) % WORKER_LANES}")
        return lane + " nested" if serving.get() is self else lane

    def run(self, job: Op[None]) -> Op[None]:
        """The job counts as running from this call on, although its operation may start later."""
        def run() -> Op[None]:
            try:
                serving.set(self)
                yield from job
            finally:
                self._end(token)

        self._running.add(token := object())
        return run()

    def _end(self, token: object) -> None:
        self._running.discard(token)
        if not self._running:
            self._waiters.wake_all()
            if self._after_last:
                self._after_last()

    def close_later(self, close: Callable[[], object]) -> bool:
        """A handler cannot wait for itself. If one is calling, returns True, and the last job calls `close`."""
        if serving.get() is self and self._running:
            self.is_draining, self._after_last = True, close
        return self._after_last is not None and serving.get() is self

    def drain(self) -> Op[None]:
        """Stops the workers, and waits for their jobs."""
        self.is_draining, deadline = True, monotonic() + DRAIN_TIME
        while self._running and (remaining := deadline - monotonic()) > 0:
            yield from self._waiters.wait(remaining, lambda: not self._running)
