"""The rule by which the asyncio tasks of one thread share that thread's reentrant lock.

A hold covers its task, the tasks that are created during the hold, and the tasks that the holder
awaits. A hold outside any task covers the whole thread.
"""

from __future__ import annotations

import weakref
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from ._callers import is_awaited_by
from ._wait import running_task

if TYPE_CHECKING:
    import asyncio

# The holds that the current task has acquired or inherited. A release ends the reference.
context_holds: ContextVar[tuple[weakref.ref[TaskHold], ...]] = ContextVar("rmlock", default=())


class TaskHold:
    """One acquisition by the current task."""

    def __init__(self, task: asyncio.Task[Any]) -> None:
        # An abandoned task leaves its `with` block only when it is garbage collected.
        self._task = weakref.ref(task)

        unreleased = [hold for hold in context_holds.get() if hold()]
        context_holds.set((*unreleased, weakref.ref(self)))

    def has_ended(self) -> bool:
        task = self._task()
        return task is None or task.done()

    def covers_caller(self) -> bool:
        is_in_context = weakref.ref(self) in context_holds.get()
        return is_in_context or is_awaited_by(running_task(), self._task())


def new_hold() -> TaskHold | None:
    """Returns the record of an acquisition, or `None` outside a task."""
    task = running_task()
    return TaskHold(task) if task else None


def admits_caller(holds: list[TaskHold | None]) -> bool:
    """Returns `False` if the thread's `holds` belong to unrelated, unfinished tasks."""
    active = [hold for hold in holds if hold is None or not hold.has_ended()]
    return not active or any(hold is None or hold.covers_caller() for hold in active)
