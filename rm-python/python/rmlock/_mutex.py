"""Exclusive locks with the interfaces of `threading` and `asyncio`.

Only atomic operations on containers are used, because a fork could leave a mutex locked.
"""

from __future__ import annotations

import _thread
import contextlib
import os
from typing import TYPE_CHECKING, Any

from ._decorate import F, decorate
from ._errors import InvalidArgument, Timeout, UsageError
from ._wait import current_task

if TYPE_CHECKING:
    from ._native import Guard, Request, RwLock, Seconds


class _Hold:
    """A guard, the thread or task that acquired it, and the number of acquisitions."""

    def __init__(self, guard: Guard, owner: object) -> None:
        self.guard, self.owner, self.count = guard, owner, 1


# A lock stays held when its object is garbage collected.
_kept: set[_Hold] = set()
# The holds of reentrant locks, by handle and owner.
_owned: dict[tuple[RwLock, object], _Hold] = {}


class _Mutex:
    def __init__(self, lock: RwLock, label: str | None = None) -> None:
        self._lock, self._label = lock, label
        # There are several holds only if the older ones were lost.
        self._holds: list[_Hold] = []

    @property
    def name(self) -> bytes:
        return self._lock.name

    @property
    def guard(self) -> Guard:
        """The current guard, which has the fencing token. Raises `UsageError` if there is none."""
        return self._require("use the guard of").guard

    def release(self) -> None:
        """Releases the lock. Raises `Lost` if the lock was lost while it was held."""
        self._leave(None)

    def __call__(self, function: F, /) -> F:
        """Returns a function that holds the lock during each call of `function`."""
        return decorate(function, lambda: self)

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self._lock, self._label)

    def __repr__(self) -> str:
        state = "locked" if self._hold() else "unlocked"
        return f"<{state} rmlock.{type(self).__name__} object {self.name!r} at {id(self):#x}>"

    def _caller(self) -> object:
        return _thread.get_ident()

    def _owner(self) -> object:
        return os.getpid(), self._caller()

    def _request(self, blocking: bool, timeout: Seconds | None) -> Request:
        if timeout == -1:
            timeout = None
        if not blocking and timeout is not None:
            raise InvalidArgument("a call with blocking=False cannot have a timeout")
        if isinstance(timeout, int | float) and timeout > _thread.TIMEOUT_MAX:
            raise OverflowError("the timeout is too large: omit it to wait indefinitely")
        return self._lock.write(timeout=timeout if blocking else 0, label=self._label)

    def _hold(self) -> _Hold | None:
        """Returns the caller's hold, or else the oldest one, which any caller may release."""
        holds = self._holds.copy()
        if len(holds) > 1:
            holds = [it for it in holds if it.owner == self._owner()] or holds
        return holds[0] if holds else None

    def _require(self, verb: str) -> _Hold:
        if hold := self._hold():
            return hold
        raise UsageError(f"cannot {verb} {self.name!r}, which the caller has not acquired")

    def _reenter(self, blocking: bool, timeout: Seconds | None) -> bool:
        return False

    def _add(self, guard: Guard) -> bool:
        hold = _Hold(guard, self._owner())
        _kept.add(hold)
        self._holds.append(hold)
        return True

    def _remove(self) -> Guard | None:
        while True:
            hold = self._require("release")
            # Another thread may have released this hold.
            with contextlib.suppress(ValueError):
                self._holds.remove(hold)
                _kept.discard(hold)
                return hold.guard

    def _leave(self, kind: object) -> None:
        if guard := self._remove():
            guard.__exit__(kind, None, None)


class _Reentrant(_Mutex):
    """All objects for one name and client share their holds."""

    def _hold(self) -> _Hold | None:
        return _owned.get((self._lock, self._owner()))

    def _reenter(self, blocking: bool, timeout: Seconds | None) -> bool:
        if hold := self._hold():
            self._request(blocking, timeout)._copy()  # This validates the arguments.
            hold.guard.check()
            hold.count += 1
        return hold is not None

    def _add(self, guard: Guard) -> bool:
        owner = self._owner()
        _owned[self._lock, owner] = _Hold(guard, owner)
        return True

    def _remove(self) -> Guard | None:
        hold = self._require("release")
        hold.count -= 1
        return None if hold.count else _owned.pop((self._lock, hold.owner)).guard


class _ForThreads(_Mutex):
    def acquire(self, blocking: bool = True, timeout: Seconds | None = -1) -> bool:
        """Returns `False` if the lock stays busy. Raises `Unavailable` without a server."""
        try:
            if self._reenter(blocking, timeout):
                return True
            return self._add(self._request(blocking, timeout).acquire())
        except Timeout:
            return False

    def locked(self) -> bool:
        """Returns `True` if any client holds the lock. This may ask the server."""
        hold = self._hold()
        return bool(hold and hold.guard.is_valid()) or self._lock.writer() is not None

    def __enter__(self) -> Guard:
        self.acquire()
        return self.guard

    def __exit__(self, kind: object, error: object, traceback: object, /) -> None:
        self._leave(kind)


class _ForTasks(_Mutex):
    async def acquire(self, blocking: bool = True, timeout: Seconds | None = -1) -> bool:
        """Returns `False` if the lock stays busy. Raises `Unavailable` without a server."""
        try:
            if self._reenter(blocking, timeout):
                return True
            return self._add(await self._request(blocking, timeout).acquire_async())
        except Timeout:
            return False

    def locked(self) -> bool:
        """Returns `True` if `release` would succeed. This does not ask the server."""
        hold = self._hold()
        return hold is not None and hold.guard.is_valid()

    async def __aenter__(self) -> Guard:
        await self.acquire()
        return self.guard

    async def __aexit__(self, kind: object, error: object, traceback: object, /) -> None:
        self._leave(kind)

    def _caller(self) -> object:
        try:
            return current_task()
        except UsageError:
            return None


class Lock(_ForThreads):
    """An exclusive lock like `threading.Lock`. Any thread can release it."""

    def _at_fork_reinit(self) -> None:
        while self._hold():
            self._leave(BaseException)


class RLock(_Reentrant, _ForThreads):
    """An exclusive lock like `threading.RLock`. Only the thread that holds it can release it."""

    # `threading.Condition` calls these methods.
    def _is_owned(self) -> bool:
        return self._hold() is not None

    def _recursion_count(self) -> int:
        hold = self._hold()
        return hold.count if hold else 0

    def _release_save(self) -> int:
        hold = self._require("release")
        count, hold.count = hold.count, 1
        self.release()
        return count

    def _acquire_restore(self, count: int) -> None:
        self.acquire()
        self._require("restore").count = count


class AsyncLock(_ForTasks):
    """An exclusive lock like `asyncio.Lock`. Any task can release it."""


class AsyncRLock(_Reentrant, _ForTasks):
    """An exclusive lock that the task that holds it can acquire again."""
