"""Inspection of the code that acquires a lock object, for idioms that would strand its hold."""

from __future__ import annotations

import contextlib
import functools
import opcode
import sys
from types import FrameType
from typing import Any


def _opcodes(names: str) -> frozenset[int]:
    return frozenset(opcode.opmap[name] for name in names.split() if name in opcode.opmap)


# The instructions of CPython 3.10 to 3.14 that start a `with` statement, and those that pass the
# result of a call or an `await` on to the next instruction.
_WITH = _opcodes("SETUP_WITH BEFORE_WITH BEFORE_ASYNC_WITH LOAD_SPECIAL")
_PASS_ON = _opcodes("CACHE COPY END_SEND JUMP_BACKWARD_NO_INTERRUPT RESUME YIELD_FROM YIELD_VALUE")
_RETURN = opcode.opmap["RETURN_VALUE"]
_INSTRUCTION_BYTES = 2


def result_enters_with() -> bool:
    """Returns `True` if a `with` statement is about to enter the calling function's result.

    `acquire` returns a plain `bool`, which cannot release the lock when that statement fails.
    """
    frame = sys._getframe(1).f_back
    while frame:
        consumer = _next_opcode(frame)
        if consumer != _RETURN:
            return consumer in _WITH
        frame = frame.f_back
    return False


def _next_opcode(frame: FrameType) -> int | None:
    code = frame.f_code.co_code
    for offset in range(frame.f_lasti + _INSTRUCTION_BYTES, len(code), _INSTRUCTION_BYTES):
        if code[offset] not in _PASS_ON:
            return code[offset]
    return None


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
