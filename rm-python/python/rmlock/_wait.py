"""Waiting for native operations. An exception that ends a wait also cancels the operation.

A wait must not log, because a blocked handler would delay a grant, a timeout or a loss.
"""

from __future__ import annotations

import os
import select
import sys
import time
import weakref
from types import BuiltinFunctionType
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

from ._errors import UsageError
from ._native import Notifier, Operation

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable

_T = TypeVar("_T")

# How often to poll an operation while the process has no free descriptor, in seconds.
_POLL_INTERVAL = 0.05
# The longest uninterrupted wait under eventlet, in seconds. A forked child shares eventlet's epoll
# instance, and removes the parent's registration when its copy of the green thread stops waiting.
_EVENTLET_WAIT_MAX = 1.0


def wait(operation: Operation[_T], on_wait: Callable[[], None] | None = None) -> _T:
    """Blocks the thread, or only the green thread if gevent or eventlet has patched `select`.

    Calls `on_wait` once, unless the operation finishes immediately.
    """
    with operation:
        # The request is sent first, so that the setup below overlaps with the round trip.
        is_native = isinstance(getattr(select, "poll", None), BuiltinFunctionType)
        socket = operation.start_blocking() if is_native else None
        if on_wait and not operation.poll():
            on_wait()
        while not operation.poll():
            if not _wait_notified(operation, socket):
                time.sleep(_POLL_INTERVAL)
        return operation.result()


def _wait_notified(operation: Operation[_T], socket: int | None) -> bool:
    """Waits for the operation to finish. Returns `False` if no descriptor is available."""
    try:
        notifier = Notifier()
    except OSError:
        return False
    try:
        while not operation.poll(notifier):
            _wait_readable(notifier.fileno(), socket, operation.delay())
            if socket is not None:
                socket = operation.read()
            if operation.poll(notifier):
                break
            notifier.take()
        return True
    finally:
        # A traceback that refers to this frame would keep the descriptor open.
        del notifier


def _wait_readable(descriptor: int, socket: int | None, seconds: float | None) -> None:
    # eventlet removes `poll`. An unpatched `select` rejects descriptors above 1023.
    if hasattr(select, "poll"):
        poller = select.poll()
        poller.register(descriptor, select.POLLIN)
        if socket is not None:
            poller.register(socket, select.POLLIN)
        poller.poll(None if seconds is None else seconds * 1000)
    else:
        if seconds is None or seconds > _EVENTLET_WAIT_MAX:
            seconds = _EVENTLET_WAIT_MAX
        select.select([descriptor], [], [], seconds)


def time_left(timeout: float | None, started: float) -> float | None:
    """Returns the rest of a `timeout` that began at the monotonic time `started`."""
    return timeout and max(0.0, timeout - (time.monotonic() - started))


def current_task() -> asyncio.Task[Any] | None:
    """Returns the current task. Fails outside asyncio, even if the call would not have to wait."""
    try:
        task: asyncio.Task[Any] | None = sys.modules["asyncio"].current_task()
    except (KeyError, RuntimeError):
        raise UsageError(
            "the async methods need asyncio: under trio, call acquire() in trio.to_thread.run_sync"
        ) from None
    return task


def running_task() -> asyncio.Task[Any] | None:
    """Returns the current task, or `None` outside asyncio."""
    # Another thread may be importing the module.
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    return current_task() if running_loop and running_loop() else None


async def wait_async(operation: Operation[_T], on_wait: Callable[[], None] | None = None) -> _T:
    """Suspends the current asyncio task. The operation ends if the event loop is closed."""
    with operation:
        current_task()
        if on_wait and not operation.poll():
            on_wait()
        if not operation.poll():
            # Synchronous programs should not pay for this import.
            import asyncio

            loop = asyncio.get_running_loop()
            waiters = _waiters.get(id(loop)) or _LoopWaiters(loop)
            await waiters.wait(operation, asyncio.Event())
        return operation.result()


def end_waits_of_closed_loops() -> None:
    """Ends the waits that `_Reader` has missed.

    A traceback can keep a reader alive, and a loop has no reader while no descriptor is available.
    """
    for reference in _waiters.valuerefs():
        if waiters := reference():
            waiters.end_if_closed()


class _Wait(NamedTuple):
    operation: Operation[Any]
    woken: asyncio.Event
    task: asyncio.Task[Any] | None


class _LoopWaiters:
    """The waiting tasks of one event loop. They share a descriptor until the last one is done."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._notifier: Notifier | None = None
        self._waits: dict[int, _Wait] = {}
        _waiters[id(loop)] = self

    async def wait(self, operation: Operation[_T], woken: asyncio.Event) -> None:
        key = id(operation)
        self._waits[key] = _Wait(operation, woken, current_task())
        try:
            while not operation.poll(self._listen(), key):
                delay = operation.delay() if self._notifier else _POLL_INTERVAL
                timer = None if delay is None else self._loop.call_later(delay, woken.set)
                try:
                    await woken.wait()
                finally:
                    if timer is not None:
                        timer.cancel()
                woken.clear()
        finally:
            self._waits.pop(key, None)
            if not self._waits:
                self._stop_listening()

    def _listen(self) -> Notifier | None:
        """Returns the notifier that the loop watches, or `None` if no descriptor is available."""
        if self._notifier is None:
            try:
                self._notifier = Notifier()
                self._loop.add_reader(self._notifier.fileno(), _Reader(self))
            except OSError:
                self._notifier = None
        return self._notifier

    def _stop_listening(self) -> None:
        _waiters.pop(id(self._loop), None)
        # A forked child shares the loop's epoll instance with its parent.
        if self._notifier and not self._notifier.is_inherited():
            self._loop.remove_reader(self._notifier.fileno())
            # The traceback of a failed task would keep the descriptor open.
            self._notifier = None

    def wake(self) -> None:
        for key in self._notifier.take() if self._notifier else ():
            if key in self._waits:
                self._waits[key].woken.set()

    def end_if_closed(self) -> None:
        """Ends the waits if the loop is closed, because their tasks can never resume."""
        if not self._waits or not self._loop.is_closed():
            return
        # Only one thread can remove the entry, and a forked child has none.
        if _waiters.pop(id(self._loop), None) is None:
            return

        # The requests end first, because the application's cleanup can block.
        waits = self._waits.copy().values()
        for each in waits:
            each.operation.__exit__()

        # Garbage collection would also close these coroutines. They release the locks that they
        # hold while they wait, such as the first locks of a group.
        for task in (each.task for each in waits if each.task):
            coroutine: Any = task.get_coro()
            try:
                coroutine.close()
            except BaseException as error:
                message = "a task that waited for a lock failed when its event loop was closed"
                self._loop.call_exception_handler({"message": message, "exception": error})


class _Reader:
    """The callback for a notifier. An event loop drops its callbacks when it is closed."""

    def __init__(self, waiters: _LoopWaiters) -> None:
        self._waiters = waiters

    def __call__(self) -> None:
        self._waiters.wake()

    def __del__(self) -> None:
        self._waiters.end_if_closed()


# The waiters by the ID of their loop. A strong reference would keep an abandoned loop alive.
_waiters: weakref.WeakValueDictionary[int, _LoopWaiters] = weakref.WeakValueDictionary()
os.register_at_fork(after_in_child=_waiters.clear)
