"""Computes a missing value once, however many callers ask for it."""

import contextlib
import math
from collections.abc import Awaitable, Callable
from typing import TypeVar

from ._call import check
from ._codec import JSON, decode
from ._effects import Invoke, Op
from ._errors import KVError, UnavailableError
from ._keys import KeyOperations
from ._lock import LockOperations
from ._methods import operation
from ._types import Duration, ttl_parameters

V = TypeVar("V")

# The locks have their own map: that of the values may be a cache, and its listings and watchers should not see them.
# With a suffix, tokens that are restricted to a prefix cover both.
LOCK_SUFFIX = ".locks"
LOCK_TTL = 10


class ComputeOperations(KeyOperations[V]):
    @operation
    def get_or_compute(self, key: str, compute: Callable[[], V | Awaitable[V]], *, ttl: Duration | None = None,
                       wait: Duration | None = None) -> Op[V]:
        """Returns the key's value. If it is missing, one caller stores the result of `compute()` while the others wait.

        If that caller fails, the next one takes over. `wait` limits the wait for other callers, and then causes an
        `UnavailableError`. With asyncio, `compute` may be a coroutine function.
        """
        core, query = self._core, ttl_parameters(ttl)
        give_up_at = math.inf if wait is None else core.deadline(wait) if wait else 0
        response = yield from self._read(key, None, core.deadline(None))
        if response.status != 404:
            return decode(self._codec, check(response).body, key)
        lock = LockOperations(KeyOperations(core, self._runtime, self.name + LOCK_SUFFIX, JSON), key, LOCK_TTL)
        if not (yield from lock._acquire(give_up_at)):
            raise UnavailableError(f"Another caller is still computing the value of {key!r}.")
        try:
            value = yield from self._compute_if_missing(key, compute, query)
        except Exception:
            with contextlib.suppress(KVError):
                yield from lock._release()
            raise
        except BaseException:
            lock._abandon()
            raise
        with contextlib.suppress(KVError):
            yield from lock._release()
        return value

    def _compute_if_missing(self, key: str, compute: Callable[[], V | Awaitable[V]], query: str) -> Op[V]:
        response = yield from self._read(key, "linearizable", self._core.deadline(None))
        if response.status != 404:
            return decode(self._codec, check(response).body, key)
        value: V = yield Invoke(lambda _: compute(), None)
        # A value that was stored during the computation may be newer, so it stays.
        response = yield from self._write(key, self._put(key, value, query, self._core.deadline(None), None, "absent"))
        if response.status != 412:
            check(response)
        return value
