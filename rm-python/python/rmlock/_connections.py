"""The connections of a client, and the recipe from which another process recreates them."""

from __future__ import annotations

import functools
import os
import weakref
from typing import TYPE_CHECKING, Any

from ._errors import InvalidArgument
from ._native import Connector

if TYPE_CHECKING:
    from _typeshed import StrPath

    from ._native import Handle

# Maximum number of unpickled clients that a process keeps connected between their uses.
_RESTORED_MAX = 64


class Recipe:
    """The arguments of a client's connectors. Copies of the client share the `token`."""

    def __init__(self, arguments: tuple[Any, ...] | None, token: bytes | None = None) -> None:
        self.arguments = arguments
        self.token = token or os.urandom(16)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Recipe) and self.token == other.token

    def __hash__(self) -> int:
        return hash(self.token)

    def __reduce__(self) -> tuple[Any, ...]:
        if self.arguments is None:
            raise TypeError("a local client cannot leave its process: connect to a server instead")
        return Recipe, (self.arguments, self.token)

    def has_client(self) -> bool:
        """Returns `False` if all copies of the client were garbage collected."""
        return self.token in _alive

    def handle(self, method: str, *arguments: object) -> Handle:
        """Recreates the handle that a method of the client has returned."""
        connections = _restore(self)
        connector = connections.typed if method == "typed_lock" else connections.main
        handle: Handle = getattr(connector, method)(*arguments)
        return handle


class Connections:
    """A client's two connectors. Only `typed` asks for the server's lock types as it connects."""

    def __init__(self, recipe: Recipe, lock_types: StrPath | None = None) -> None:
        self.recipe = recipe
        if recipe.arguments is None:
            types = [] if lock_types is None else _read_types(lock_types)
            self.main = self.typed = Connector.local(recipe, types)
        else:
            self.main = Connector(recipe, False, *recipe.arguments)
            self.typed = Connector(recipe, True, *recipe.arguments)
        # One element for each `with` statement that is using the client.
        self.users: list[None] = []
        _alive[recipe.token] = self

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (self.recipe,)

    def __deepcopy__(self, memo: object) -> Connections:
        return self


_alive: weakref.WeakValueDictionary[bytes, Connections] = weakref.WeakValueDictionary()


def _restore(recipe: Recipe) -> Connections:
    return _alive.get(recipe.token) or _create(recipe)


@functools.lru_cache(_RESTORED_MAX)
def _create(recipe: Recipe) -> Connections:
    """Keeps the result, so that a pool's worker does not connect for each task."""
    return Connections(recipe)


def _read_types(path: StrPath) -> list[tuple[int, str, list[tuple[str, int]]]]:
    """Reads a file in the format of `rmd --lock-types`."""
    try:
        import tomllib
    except ImportError:
        raise InvalidArgument("lock_types needs Python 3.11 or later") from None

    def table(modes: list[dict[str, Any]]) -> list[tuple[str, int]]:
        bits = {mode["name"]: 1 << index for index, mode in enumerate(modes)}
        return [(it["name"], sum({bits[name] for name in it["conflicts"]})) for it in modes]

    try:
        with open(path, "rb") as file:
            types = tomllib.load(file)["lock-type"]
        return [(it["id"], it["name"], table(it["modes"])) for it in types]
    except (OSError, KeyError, TypeError, ValueError) as error:
        hint = "check the file with `rmd --lock-types`"
        raise InvalidArgument(f"cannot read lock types from {path}: {error!r}; {hint}") from error
