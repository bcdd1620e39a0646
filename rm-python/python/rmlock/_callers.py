"""Inspection of the code that acquires a lock, for idioms that would strand or drop its hold."""

from __future__ import annotations

import contextlib
import functools
import sys
from types import FrameType
from typing import Any

from ._bytecode import Use, call_site
from ._wait import running_task

# `CO_GENERATOR` and `CO_COROUTINE` of the module `inspect`, which is slow to import.
_RESUMABLE_FLAGS = 0x20 | 0x80


def use_of_result() -> Use:
    """Returns what the application will do with the result of the function that calls this one.

    The search follows `return` statements. It ends at the outermost coroutine of a task, because
    the frames of the event loop do not receive the task's result.
    """
    callee = sys._getframe(1)
    while frame := callee.f_back:
        use, is_await, _ = call_site(frame)
        if is_await != bool(callee.f_code.co_flags & _RESUMABLE_FLAGS):
            break
        if use is not Use.RETURNS:
            return use
        callee = frame
    return _use_after_wait_for(callee) if sys.version_info < (3, 12) else Use.OTHER


def _use_after_wait_for(outermost: FrameType) -> Use:
    """Continues the search in the task that has passed the current task to `asyncio.wait_for`."""
    task: Any = running_task()
    if not task or getattr(task.get_coro(), "cr_frame", None) is not outermost:
        return Use.OTHER

    caller: Any = caller_of_wait_for(task)
    coroutine: Any = None if caller is task else caller.get_coro()
    frames = []
    while frame := getattr(coroutine, "cr_frame", None):
        frames.append(frame)
        coroutine = coroutine.cr_await

    # The innermost frame must be that of `wait_for`, which returns the result later.
    if not frames or frames.pop().f_code.co_name != "wait_for":
        return Use.OTHER
    uses = (call_site(frame).use for frame in reversed(frames))
    return next((use for use in uses if use is not Use.RETURNS), Use.OTHER)


def caller_of_wait_for(task: Any) -> object:
    """Returns the task that waits for `task` in `asyncio.wait_for`, or else `task`.

    Before Python 3.12, `wait_for` runs its argument in a new task. That task's callback completes a
    future, whose callback resumes the caller. No public interface exposes this chain.
    """
    release_waiter = getattr(sys.modules["asyncio"].tasks, "_release_waiter", None)
    for callback in _callbacks(task):
        if isinstance(callback, functools.partial) and callback.func is release_waiter:
            for resume in _callbacks(callback.args[0]):
                return getattr(resume, "__self__", task)
    return task


def is_awaited_by(task: object, waiter: object) -> bool:
    """Returns `True` if `waiter` is `task`, or waits for it through any number of futures."""
    pending = [task]
    visited = set()
    while pending:
        future = pending.pop()
        if future is waiter:
            return True

        if id(future) not in visited:
            visited.add(id(future))
            for callback in _callbacks(future):
                pending += _futures_woken_by(callback)
    return False


def _futures_woken_by(callback: object) -> list[object]:
    """Reads the callbacks of `await`, `TaskGroup`, `wait_for`, `wait`, `gather` and `shield`."""
    target = getattr(callback, "__self__", None)
    candidates = [target, getattr(target, "_parent_task", None)]
    if isinstance(callback, functools.partial):
        candidates += callback.args

    for cell in getattr(callback, "__closure__", None) or ():
        # A cell is empty if its variable is unbound.
        with contextlib.suppress(ValueError):
            candidates.append(cell.cell_contents)
    return list(filter(sys.modules["asyncio"].isfuture, candidates))


def _callbacks(future: object) -> list[object]:
    return [callback for callback, _context in getattr(future, "_callbacks", None) or ()]
