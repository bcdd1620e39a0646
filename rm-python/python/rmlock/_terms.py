"""The ownership of a role or a shard."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ._wait import wait, wait_async

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._native import Ownership, Seconds


class Term:
    """The ownership of a role. It lasts until `release()` or the exit.

    Work until the term is revoked, and pass `fence` to the storage that you write to. Any thread or
    task can use a term. A `with` statement releases it.
    """

    __module__ = "rmlock"

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership
        ownership.hold_until_close()

    @property
    def fence(self) -> int:
        """The fencing token, which is higher than that of each earlier owner."""
        return self._ownership.fence

    def is_valid(self) -> bool:
        """Returns `True` if the lock is still held."""
        return self._ownership.is_valid()

    def valid_for(self) -> float:
        """Returns the seconds for which the lock stays held if the lease is not renewed."""
        return self._ownership.valid_for()

    def is_revoked(self) -> bool:
        """Returns `True` if the owner should finish its work and call `release`.

        Unless the lock was lost, it stays held until then, so the owner can still flush.
        """
        return self._ownership.is_revoked()

    def wait_revoked(self, timeout: Seconds | None = None) -> bool:
        """Returns `True` after a revocation or a release, or `False` after `timeout` seconds."""
        return wait(self._ownership.revoked(timeout))

    async def wait_revoked_async(self, timeout: Seconds | None = None) -> bool:
        """Like `wait_revoked`, for asyncio."""
        return await wait_async(self._ownership.revoked(timeout))

    def release(self) -> None:
        """Releases the lock without waiting. This never fails, and can be repeated."""
        self._ownership.release()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.release()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exception: object) -> None:
        self.release()

    def __repr__(self) -> str:
        return f"<rmlock.Term, {self._describe()}>"

    def _describe(self) -> str:
        return f"{'held' if self.is_valid() else 'not held'}, fence={self.fence}"


class Shard(Term):
    """The ownership of one shard of a group."""

    __module__ = "rmlock"

    @property
    def index(self) -> int:
        """The shard's number, which is less than the group's number of shards."""
        return self._ownership.index or 0

    def __repr__(self) -> str:
        return f"<rmlock.Shard {self.index}, {self._describe()}>"
