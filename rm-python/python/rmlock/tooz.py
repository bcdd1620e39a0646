"""A tooz driver with exclusive and shared locks. It has no groups and no leader election.

The URL is `rm://HOST:PORT`, `rm:///PATH/TO/SOCKET`, or `rm://` for the host's agent.

The URL can keep the timeouts of other drivers. `timeout` is an alias of `connect_timeout`, and
`lock_timeout` is an alias of `lease`. `membership_timeout` and `leader_timeout` have no effect.
Names longer than 255 bytes are shortened with a hash.
"""

from __future__ import annotations

import hashlib
import logging
import threading
import time
from typing import TYPE_CHECKING, Any, NamedTuple, NoReturn

import tooz
from tooz import coordination, locking

import rmlock

from . import _url
from ._methods import take
from ._wait import time_left, wait

if TYPE_CHECKING:
    from oslo_utils.netutils import SplitResult

__all__ = ["Driver", "Lock"]

_LOG = logging.getLogger(__name__)
_NAME_BYTES_MAX = 255


class _Hold(NamedTuple):
    thread: int
    is_shared: bool
    guard: rmlock.Guard


class Lock(locking.Lock):
    """A tooz lock. Threads can share one instance. After a loss, it is busy until `release`."""

    def __init__(self, driver: Driver, name: bytes) -> None:
        super().__init__(name)
        self._driver = driver
        try:
            self._key = _key(name)
        except UnicodeEncodeError as error:
            raise tooz.ToozError(f"the lock name is not valid Unicode: {error}") from error
        # Only atomic list operations are used, because a fork could leave a mutex locked.
        self._holds: list[_Hold] = []

    def acquire(
        self, blocking: bool | float = True, shared: bool = False, timeout: float | None = None
    ) -> bool:
        """Returns `False` if the lock is busy. Raises `ToozConnectionError` without a server."""
        try:
            if blocking is not True:
                timeout = float(blocking)
            guard = self._acquire_guard(shared, timeout)
        except rmlock.Timeout:
            return False
        except (rmlock.Error, ValueError, OverflowError) as error:
            raise _translate(error) from error
        if guard is None:
            return False

        self._holds.append(_Hold(threading.get_ident(), shared, guard))
        self._driver._guards.add(guard)
        return True

    def _acquire_guard(self, shared: bool, timeout: float | None) -> rmlock.Guard | None:
        """Returns `None` if a lost hold of this instance is not released within `timeout`."""
        hold = self._own_hold()
        is_reading = hold and hold.thread == threading.get_ident() and hold.is_shared
        if shared and hold and is_reading and hold.guard.is_valid():
            return hold.guard.read_again()

        lock = self._driver._started_client().rw_lock(self._key)
        make_request = lock.read if shared else lock.write
        request = make_request(timeout=timeout)
        limit, started = request._timeout, time.monotonic()
        while True:
            guard = take(request)
            lost = self._lost_guard()
            if lost is None:
                return guard

            # The previous holder's `release` could otherwise free the new hold.
            guard.__exit__(BaseException, None, None)
            if not wait(lost._released(time_left(limit, started))):
                return None
            request = make_request(timeout=time_left(limit, started))

    def _lost_guard(self) -> rmlock.Guard | None:
        """Returns a guard that was lost and has yet to be released."""
        guards = (hold.guard for hold in self._holds.copy())
        lost = (guard for guard in guards if not guard.is_valid() and guard._needs_release())
        return next(lost, None)

    def release(self) -> bool:
        """Returns `False` if the lock was not held or was lost."""
        while hold := self._own_hold():
            try:
                self._holds.remove(hold)
            except ValueError:
                continue  # Another thread has released this hold.
            return self._driver._release(hold.guard)
        return False

    def is_still_owner(self) -> bool:
        """Returns `True` if the lock is held and has not been lost."""
        hold = self._own_hold()
        return hold is not None and hold.guard.is_valid()

    def heartbeat(self) -> bool:
        """Returns `is_still_owner()`. The lease is renewed without this call."""
        return self.is_still_owner()

    @property
    def fence(self) -> int | None:
        """The fencing token, or `None` if the lock is not held. Other drivers do not have one."""
        hold = self._own_hold()
        return None if hold is None else hold.guard.fence

    def _own_hold(self) -> _Hold | None:
        """Returns the calling thread's newest hold, or else the oldest hold of any thread."""
        hold = None
        for hold in self._holds[::-1]:
            if hold.thread == threading.get_ident():
                break
        return hold


class Driver(coordination.CoordinationDriver):
    """The coordinator for `rm://` URLs. It needs no heartbeat, and stays usable after a fork."""

    CHARACTERISTICS = (
        coordination.Characteristics.DISTRIBUTED_ACROSS_THREADS,
        coordination.Characteristics.DISTRIBUTED_ACROSS_PROCESSES,
        coordination.Characteristics.DISTRIBUTED_ACROSS_HOSTS,
    )

    def __init__(self, member_id: bytes, parsed_url: SplitResult, options: dict[str, Any]) -> None:
        super().__init__(member_id, parsed_url, options)
        self._url = parsed_url
        self._options = options
        self._client: rmlock.Client | None = None
        # A tooz lock stays held when its `Lock` object is garbage collected.
        self._guards: set[rmlock.Guard] = set()

    def get_lock(self, name: bytes) -> Lock:
        """Returns the read-write lock called `name`."""
        return Lock(self, name)

    def _start(self) -> None:
        try:
            endpoints, settings = _url.arguments(self._url, self._options)
            client = rmlock.Client(*endpoints, **settings)
            client.connect()
        except (rmlock.Error, ValueError, OverflowError) as error:
            raise _translate(error) from error
        self._client = client

    def _stop(self) -> None:
        client, self._client = self._started_client(), None
        for guard in self._guards.copy():
            self._release(guard)
        client.close()

    def _started_client(self) -> rmlock.Client:
        if (client := self._client) is None:
            raise tooz.ToozError("the coordinator is not started: call start() first")
        return client

    def _release(self, guard: rmlock.Guard) -> bool:
        self._guards.discard(guard)
        try:
            guard.release()
        except rmlock.Lost as error:
            # tooz's context manager ignores the result, so the loss would go unnoticed.
            _LOG.warning("%s", error)
            return False
        except (rmlock.Inherited, rmlock.UsageError):
            return False
        return True

    def _unsupported(self, group_id: bytes, callback: object) -> NoReturn:
        raise tooz.NotImplemented("the rm driver supports only locks")

    # The base class would accept these callbacks and never call them.
    watch_join_group = watch_leave_group = watch_elected_as_leader = _unsupported
    unwatch_join_group = unwatch_leave_group = unwatch_elected_as_leader = _unsupported


def _key(name: str | bytes) -> bytes:
    """Returns the lock's name on the server. The end of an overlong name becomes a hash."""
    key = name.encode() if isinstance(name, str) else name
    if len(key) <= _NAME_BYTES_MAX:
        return key
    digest = hashlib.sha256(key).hexdigest().encode()
    return key[: _NAME_BYTES_MAX - len(digest)] + digest


def _translate(error: Exception) -> tooz.ToozError:
    if isinstance(error, rmlock.Unavailable):
        return coordination.ToozConnectionError(str(error))
    return tooz.ToozError(str(error))
