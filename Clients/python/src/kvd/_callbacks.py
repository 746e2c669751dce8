"""Calls the functions of users from asyncio tasks."""

import asyncio
import inspect

from ._effects import Invoke


async def invoke(effect: Invoke) -> object:
    try:
        result = effect.function(effect.argument)
        return await result if inspect.isawaitable(result) else result
    except asyncio.CancelledError as error:
        # Python 3.10 cannot tell whether the task itself was cancelled.
        if getattr(asyncio.current_task(), "cancelling", lambda: 1)():
            raise
        raise RuntimeError("The function awaited something that was cancelled.") from error
