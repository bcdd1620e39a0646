"""The watch of a role's leader or of a group's members."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Final, Generic, Literal, NamedTuple, TypeVar

from . import _process
from ._errors import Closed
from ._wait import wait, wait_async

if TYPE_CHECKING:
    from collections.abc import Callable

    from typing_extensions import Self

    from ._native import NumberedState, Operation, Watcher

_T = TypeVar("_T")


class Peer(NamedTuple):
    """A leader or a member. `fence` is the token of its term or its seat."""

    label: str
    fence: int


class Unknown(enum.Enum):
    """The type of `UNKNOWN`."""

    UNKNOWN = "unknown"

    def __bool__(self) -> Literal[False]:
        return False

    def __repr__(self) -> str:
        return "rmlock.UNKNOWN"

    __str__ = __repr__


UNKNOWN: Final = Unknown.UNKNOWN
"""The state of a watch while a server or the leader does not respond. It is falsy."""


class Watch(Generic[_T]):
    """An iterator that returns the current state, and then each different state.

    A state is a hint, and a brief one can be skipped. The watch starts at its first iteration. It
    ends when it is closed or garbage collected, or when its client is closed.
    """

    __module__ = "rmlock"

    def __init__(
        self, start: Callable[[], Operation[Watcher]], convert: Callable[[list[Peer]], _T]
    ) -> None:
        self._start, self._convert = start, convert
        self._watcher: Watcher | None = None
        self._is_closed = False
        self._seen = 0

    def close(self) -> None:
        """Ends the iteration, also in another thread or task."""
        self._is_closed = True
        if self._watcher:
            self._watcher.close()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> _T | Unknown:
        try:
            watcher = self._watcher or self._started(wait(self._begin()))
        except Closed:
            raise StopIteration from None
        if state := wait(watcher.next(self._seen)):
            return self._accept(state)
        raise StopIteration

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> _T | Unknown:
        try:
            watcher = self._watcher or self._started(await wait_async(self._begin()))
        except Closed:
            raise StopAsyncIteration from None
        if state := await wait_async(watcher.next(self._seen)):
            return self._accept(state)
        raise StopAsyncIteration

    def _begin(self) -> Operation[Watcher]:
        _process.start()
        return self._start()

    def _started(self, watcher: Watcher) -> Watcher:
        self._watcher = self._watcher or watcher
        if self._is_closed:
            self._watcher.close()
        return self._watcher

    def _accept(self, state: NumberedState) -> _T | Unknown:
        position, peers = state
        value = UNKNOWN if peers is None else self._convert([Peer(*peer) for peer in peers])
        self._seen = position
        return value
