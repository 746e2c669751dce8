"""Turns the generator methods of the I/O-free core into the public methods of both APIs."""

import inspect
from collections.abc import AsyncGenerator, Callable, Coroutine, Iterator
from time import monotonic
from typing import TYPE_CHECKING, Any, Concatenate, ParamSpec, Protocol, TypeVar, cast, get_args, overload

from ._effects import Items, Op
from ._errors import RefusedError, UnavailableError, UnknownOutcomeError
from ._events import CallReport, Outcome, notify

if TYPE_CHECKING:
    from ._blocking import Stream

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
P = ParamSpec("P")

_OUTCOMES: list[tuple[type[BaseException], Outcome]] = [
    (RefusedError, "refused"), (UnavailableError, "unavailable"), (UnknownOutcomeError, "unknown"),
    (Exception, "error"), (BaseException, "cancelled")]


class Blocking:
    """Marks a class whose operations block."""


class Asynchronous:
    """Marks a class whose operations are coroutine functions."""

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name in dir(cls):
            if method := getattr(getattr(cls, name, None), "_asynchronous", None):
                setattr(cls, name, method)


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


def _present(method: Any, function: Callable[..., Any], result: object) -> Any:
    """Gives the method the name, documentation and parameters of the generator, and the type of its result."""
    for name in "__module__", "__name__", "__qualname__", "__doc__":
        setattr(method, name, getattr(function, name))
    result = None if result is type(None) else result
    method.__annotations__ = {**function.__annotations__, "return": result}
    method.__signature__ = inspect.signature(function).replace(return_annotation=result)
    return method


def _reported(listener: Callable[[CallReport], object], name: str, call: Op[T]) -> Op[T]:
    began = monotonic()
    outcome: Outcome = "done"
    try:
        return (yield from call)
    except BaseException as error:
        outcome = next(outcome for kind, outcome in _OUTCOMES if isinstance(error, kind))
        raise
    finally:
        notify(listener, CallReport(name, outcome, monotonic() - began))


def operation(function: Callable[Concatenate[Any, P], Op[T]], takes_turns: bool = True) -> Operation[P, T]:
    """Turns a generator method into a public method of both APIs."""
    def blocking(self: Any, *args: Any, **kwargs: Any) -> Any:
        call, listener = function(self, *args, **kwargs), self._core.on_call
        return self._runtime.run(_reported(listener, function.__name__, call) if listener else call)

    async def asynchronous(self: Any, *args: Any, **kwargs: Any) -> Any:
        runtime = self._runtime
        runtime.allowance -= 1
        if runtime.allowance < 0 and takes_turns:
            await runtime.await_turn()
        call, listener = function(self, *args, **kwargs), self._core.on_call
        return await runtime.run(_reported(listener, function.__name__, call) if listener else call)

    result = get_args(function.__annotations__["return"])[2]
    setattr(blocking, "_asynchronous", _present(asynchronous, function, result))
    return cast("Operation[P, T]", _present(blocking, function, result))


def cleanup(function: Callable[Concatenate[Any, P], Op[T]]) -> Operation[P, T]:
    """Like `operation`, for a method that handles its own cancellation. It starts at once, even in a busy client."""
    return operation(function, takes_turns=False)


def iteration(function: Callable[Concatenate[Any, P], Items[T]]) -> Iteration[P, T]:
    """Turns a generator method that emits items into a public method of both APIs."""
    def method(iterator: Any) -> Any:
        def iterate(self: Any, *args: Any, **kwargs: Any) -> Any:
            return self._runtime.iterate(function(self, *args, **kwargs))

        return _present(iterate, function, iterator)

    # The annotation is Generator[… | Emit[item], Any, None].
    item = get_args(get_args(get_args(function.__annotations__["return"])[0])[-1])[0]
    blocking = method(cast(Any, Iterator)[item])
    blocking._asynchronous = method(cast(Any, AsyncGenerator)[item, None])
    return cast("Iteration[P, T]", blocking)
