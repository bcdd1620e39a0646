"""Waiting for native operations. An exception that ends a wait also cancels the operation.

A wait must not log, because a blocked handler would delay a grant, a timeout or a loss.
"""

from __future__ import annotations

import select
import sys
import time
from types import BuiltinFunctionType
from typing import TYPE_CHECKING, Any, TypeVar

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
    """Suspends the current asyncio task."""
    with operation:
        current_task()
        if on_wait and not operation.poll():
            on_wait()
        while not operation.poll():
            # Synchronous programs should not pay for this import.
            import asyncio

            loop = asyncio.get_running_loop()
            try:
                waiters = _waiters.get(loop) or _LoopWaiters(loop)
            except OSError:
                await asyncio.sleep(_POLL_INTERVAL)
            else:
                await waiters.wait(operation, asyncio.Event())
        return operation.result()


class _LoopWaiters:
    """The waiting tasks of one event loop. They share a descriptor until the last one is done."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._notifier = Notifier()
        self._events: dict[int, asyncio.Event] = {}
        loop.add_reader(self._notifier.fileno(), self._wake)
        _waiters[loop] = self

    async def wait(self, operation: Operation[_T], woken: asyncio.Event) -> None:
        key = id(operation)
        self._events[key] = woken
        try:
            while not operation.poll(self._notifier, key):
                delay = operation.delay()
                timer = None if delay is None else self._loop.call_later(delay, woken.set)
                try:
                    await woken.wait()
                finally:
                    if timer is not None:
                        timer.cancel()
                woken.clear()
        finally:
            del self._events[key]
            # A forked child shares the loop's epoll instance with its parent.
            if not self._events and not self._notifier.is_inherited():
                del _waiters[self._loop]
                self._loop.remove_reader(self._notifier.fileno())
                # The traceback of a failed task would keep the descriptor open.
                del self._notifier

    def _wake(self) -> None:
        for key in self._notifier.take():
            if key in self._events:
                self._events[key].set()


_waiters: dict[asyncio.AbstractEventLoop, _LoopWaiters] = {}
