"""Exclusive locks with the interfaces of `threading` and `asyncio`."""

from __future__ import annotations

import _thread
import itertools
from typing import TYPE_CHECKING, Any, ClassVar

from ._decorate import F, decorate
from ._errors import InvalidArgument, Timeout, UsageError
from ._native import Mutex
from ._wait import current_task

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._native import Guard, Request, RwLock, Seconds

_serials = itertools.count()


def unique_key() -> bytes:
    """Returns the key of an object that shares its holds with no other."""
    return b"%d" % next(_serials)


def _task_or_none() -> object:
    try:
        return current_task()
    except UsageError:
        return None


class _NamedMutex(Mutex):
    _IS_REENTRANT: ClassVar[bool] = False

    def __new__(cls, lock: RwLock, label: str | None = None) -> Self:
        is_async = issubclass(cls, _ForTasks)
        # All reentrant objects for one name and client share their holds.
        shared = b"%b%d%b" % (lock._recipe.token, is_async, lock.name)
        key = shared if cls._IS_REENTRANT else unique_key()
        return super().__new__(cls, key, cls._IS_REENTRANT, _task_or_none if is_async else None)

    def __init__(self, lock: RwLock, label: str | None = None) -> None:
        self._lock, self._label = lock, label

    @property
    def name(self) -> bytes:
        return self._lock.name

    @property
    def guard(self) -> Guard:
        """The current guard, which has the fencing token. Raises `UsageError` if there is none."""
        if guard := self._guard():
            return guard
        raise UsageError(f"the caller has not acquired {self.name!r}")

    def __call__(self, function: F, /) -> F:
        """Returns a function that holds the lock during each call of `function`."""
        return decorate(function, lambda: self)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._lock, self._label)

    def __repr__(self) -> str:
        state = "locked" if self._guard() else "unlocked"
        return f"<{state} rmlock.{type(self).__name__} object {self.name!r} at {id(self):#x}>"

    def _request(self, blocking: bool, timeout: Seconds | None) -> Request:
        if timeout == -1:
            timeout = None
        if not blocking and timeout is not None:
            raise InvalidArgument("a call with blocking=False cannot have a timeout")
        if isinstance(timeout, int | float) and timeout > _thread.TIMEOUT_MAX:
            raise OverflowError("the timeout is too large: omit it to wait indefinitely")
        return self._lock.write(timeout=timeout if blocking else 0, label=self._label)._copy()

    def _own_guard(self) -> Guard | None:
        """Returns the guard with which the caller can acquire again."""
        guard = self._guard() if self._IS_REENTRANT else None
        if guard:
            guard.check()
        return guard

    def _undo(self, count: int) -> None:
        """Restores the caller's count, because a signal handler can raise after the grant."""
        if self._recursion_count() > count:
            self.__exit__(BaseException, None, None)

    def _is_valid(self) -> bool:
        guard = self._guard()
        return guard is not None and guard.is_valid()


class _ForThreads(_NamedMutex):
    def acquire(self, blocking: bool = True, timeout: Seconds | None = -1) -> bool:
        """Returns `False` if the lock stays busy. Raises `Unavailable` without a server."""
        request, count = self._request(blocking, timeout), self._recursion_count()
        try:
            self._add([self._own_guard() or request.acquire()])
        except Timeout:
            return False
        except BaseException:
            self._undo(count)
            raise
        return True

    def locked(self) -> bool:
        """Returns `True` if any client holds the lock. This may ask the server."""
        return self._is_valid() or self._lock.writer() is not None

    def __enter__(self) -> Guard:
        count = self._recursion_count()
        try:
            self.acquire()
            return self.guard
        except BaseException:
            self._undo(count)
            raise


class _ForTasks(_NamedMutex):
    async def acquire(self, blocking: bool = True, timeout: Seconds | None = -1) -> bool:
        """Returns `False` if the lock stays busy. Raises `Unavailable` without a server."""
        request = self._request(blocking, timeout)
        try:
            self._add([self._own_guard() or await request.acquire_async()])
        except Timeout:
            return False
        return True

    def locked(self) -> bool:
        """Returns `True` if `release` would succeed. This does not ask the server."""
        return self._is_valid()

    async def __aenter__(self) -> Guard:
        await self.acquire()
        return self.guard

    async def __aexit__(self, kind: object, error: object, traceback: object, /) -> None:
        self.__exit__(kind, error, traceback)


class Lock(_ForThreads):
    """An exclusive lock like `threading.Lock`. Any thread can release it."""

    def _at_fork_reinit(self) -> None:
        while self._guard():
            self.__exit__(BaseException, None, None)


class RLock(_ForThreads):
    """An exclusive lock like `threading.RLock`. Only the thread that holds it can release it."""

    _IS_REENTRANT = True

    # `threading.Condition` calls these methods.
    def _is_owned(self) -> bool:
        return self._guard() is not None

    def _release_save(self) -> int:
        count = self._recursion_count()
        for _ in range(max(count, 1)):
            self.release()
        return count

    def _acquire_restore(self, count: int) -> None:
        for _ in range(count):
            self.acquire()


class AsyncLock(_ForTasks):
    """An exclusive lock like `asyncio.Lock`. Any task can release it."""


class AsyncRLock(_ForTasks):
    """An exclusive lock that the task that holds it can acquire again."""

    _IS_REENTRANT = True
