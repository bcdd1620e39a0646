"""Roles, which have one leader at a time, and groups, whose members share shards."""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING

from . import _log, _process
from ._errors import UsageError
from ._native import check_role_arguments
from ._terms import Shard, Term
from ._wait import wait, wait_async
from ._watch import Peer, Watch

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._connections import Connections
    from ._native import Membership, Operation, Ownership


class _Named:
    """A handle to a role or group. It survives a fork, and can be pickled."""

    def __init__(self, connections: Connections, name: str) -> None:
        check_role_arguments(name, "", 0)
        self._connections = connections
        self.name = name

    def __repr__(self) -> str:
        return f"<rmlock.{type(self).__name__} {self.name!r}>"


class Role(_Named):
    """A role that one process has at a time. It is the write lock of the same name."""

    __module__ = "rmlock"

    def campaign(self, label: str = "") -> Campaign:
        """Returns a request for the role, for use in `with` or `async with`.

        Watchers receive `label`, which has at most 100 bytes.
        """
        check_role_arguments(self.name, label, 0)
        return Campaign(self, label)

    def watch(self) -> Watch[Peer | None]:
        """Returns an iterator over the leader: a `Peer`, `None` for a vacancy, or `UNKNOWN`."""
        start = functools.partial(self._connections.main.watch_role, self.name)
        return Watch(start, lambda peers: peers[0] if peers else None)


class Campaign:
    """A request for a role that has not started. Use it in `with`, or call `acquire`.

    The request waits through outages, and raises `Closed` when the client is closed.
    """

    __module__ = "rmlock"

    def __init__(self, role: Role, label: str) -> None:
        self._role, self._label = role, label
        self._was_used = False
        self._is_in_block = False
        self._ownership: Ownership | None = None

    def acquire(self) -> Term:
        """Waits until this client is the leader."""
        return Term(wait(self._start()))

    async def acquire_async(self) -> Term:
        """Like `acquire`, for asyncio. Cancellation withdraws the request."""
        return Term(await wait_async(self._start()))

    def __enter__(self) -> Term:
        self._begin_block()
        try:
            return self._entered(wait(self._start()))
        except BaseException:
            self.__exit__()
            raise

    async def __aenter__(self) -> Term:
        self._begin_block()
        try:
            return self._entered(await wait_async(self._start()))
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *exception: object) -> None:
        if self._ownership:
            self._ownership.release()
        self._ownership, self._is_in_block = None, False

    async def __aexit__(self, *exception: object) -> None:
        self.__exit__()

    def _begin_block(self) -> None:
        if self._is_in_block:
            raise UsageError("another `with` statement is using this campaign: create a new one")
        self._is_in_block = True

    def _entered(self, ownership: Ownership) -> Term:
        self._ownership = ownership
        return Term(ownership)

    def _start(self) -> Operation[Ownership]:
        self._was_used = True
        _process.start()
        return self._role._connections.main.campaign(self._role.name, self._label)

    def __del__(self) -> None:
        if not self._was_used:
            _log.unused_request(self._role.name)


class Group(_Named):
    """The live members of a service, which can divide shards among themselves."""

    __module__ = "rmlock"

    def join(self, label: str = "", *, shards: int = 0) -> Member:
        """Returns a membership, which lasts for a `with` or `async with` block.

        Watchers receive `label`, which has at most 100 bytes. All members must pass the same number
        of `shards`, from 0 to 4,096.
        """
        check_role_arguments(self.name, label, shards)
        return Member(self, label, shards)

    def watch(self) -> Watch[list[Peer]]:
        """Returns an iterator over the list of members, which is `UNKNOWN` during an outage."""
        return Watch(functools.partial(self._connections.main.watch_group, self.name), list)


class Member:
    """A membership in a group, and an iterator over the shards that it gains.

    Keep iterating, even in a group without shards. The iteration ends when the block is left or the
    client is closed. That revokes the shards, which their owners must then release. The iteration
    raises `Refused` if the group has another number of shards.
    """

    __module__ = "rmlock"

    def __init__(self, group: Group, label: str, shards: int) -> None:
        self._group, self._label, self._shards = group, label, shards
        self._was_used = False
        self._membership: Membership | None = None

    def status(self) -> str:
        """Returns `joining`, `joined`, `group_full`, `unreachable`, `suspended` or `ended`."""
        return self._joined().status()

    def __enter__(self) -> Self:
        self._membership = wait(self._start())
        return self

    async def __aenter__(self) -> Self:
        self._membership = await wait_async(self._start())
        return self

    def __exit__(self, *exception: object) -> None:
        self._joined().close()

    async def __aexit__(self, *exception: object) -> None:
        self.__exit__()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Shard:
        if ownership := wait(self._joined().next()):
            return Shard(ownership)
        raise StopIteration

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Shard:
        if ownership := await wait_async(self._joined().next()):
            return Shard(ownership)
        raise StopAsyncIteration

    def _start(self) -> Operation[Membership]:
        if self._was_used:
            raise UsageError("a member can join only once: call join() again")
        self._was_used = True
        _process.start()
        return self._group._connections.main.join(self._group.name, self._label, self._shards)

    def _joined(self) -> Membership:
        if self._membership is None:
            raise UsageError("the member has not joined: use `with group.join(...) as member:`")
        return self._membership

    def __del__(self) -> None:
        if not self._was_used:
            _log.unused_request(self._group.name)
