"""Locks and requests as decorators."""

import functools
from collections.abc import AsyncIterator, Callable, Generator
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])


def decorate(function: F, context: Callable[[], Any]) -> F:
    """Returns a function that runs `function` within a new `context()`.

    A coroutine or generator holds the lock while its body runs, not just while it is created.
    """
    import inspect

    if not callable(function) or isinstance(function, type | classmethod | staticmethod):
        raise TypeError("a lock can decorate only a function: put it directly above `def`")
    kinds = (inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction)
    if any(is_kind(inspect.unwrap(function)) and not is_kind(function) for is_kind in kinds):
        raise TypeError("the body would run unlocked: put the lock directly above `def`")
    is_async = inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function)
    if not hasattr(context(), "__aenter__" if is_async else "__enter__"):
        names = "async_lock or async_rlock" if is_async else "lock or rlock"
        raise TypeError(f"decorate this function with the client's {names}")

    def call(*args: Any, **kwargs: Any) -> Any:
        with context():
            result = function(*args, **kwargs)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError("the coroutine would run unlocked: put the lock directly above `def`")
        return result

    def generate(*args: Any, **kwargs: Any) -> Generator[Any, Any, Any]:
        with context():
            return (yield from function(*args, **kwargs))

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        async with context():
            return await function(*args, **kwargs)

    async def generate_async(*args: Any, **kwargs: Any) -> AsyncIterator[Any]:
        async with context():
            inner = function(*args, **kwargs)
            step = inner.asend(None)
            while True:
                try:
                    item = await step
                except StopAsyncIteration:
                    return
                try:
                    step = inner.asend((yield item))
                except BaseException as error:
                    step = inner.athrow(error)

    wrapper: Callable[..., Any]
    if is_async:
        wrapper = generate_async if inspect.isasyncgenfunction(function) else call_async
    else:
        wrapper = generate if inspect.isgeneratorfunction(function) else call
    return cast(F, functools.wraps(function)(wrapper))
