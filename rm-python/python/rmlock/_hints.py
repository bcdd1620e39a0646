"""Errors that say what to write instead of the idioms of other lock libraries."""

from typing import NoReturn

from ._client import Client
from ._native import Guard, Handle, Request

_REQUEST = "lock.write(), lock.read(), semaphore.permit() or lock.request(mode)"
_RUST = "unlike the Rust API, rmlock has no {}"

_HINTS: dict[type, dict[str, str]] = {
    Client: {
        "byte_range": _RUST.format("byte ranges: lock fixed blocks with lock_all"),
        "counter": _RUST.format("counters: guard.fence is a number that only rises"),
        "election leader_election": "use client.role(name).campaign(label)",
        "dlm_lock": 'use client.typed_lock(name, "dlm").request("EX")',
        "add_listener": "use guard.wait_lost(), and the logger `rmlock`",
    },
    Handle: {
        "acquire release": f"call acquire() on {_REQUEST}, or use client.lock(name)",
        "locked is_locked": "use lock.writer(), or client.lock(name).locked()",
        "holders contenders": "use lock.writer(), or the attribute `holders` of a Timeout",
        "value set_value": _RUST.format("lock values: publish text with write(label=...)"),
    },
    Request: {
        "release": "call release() on the guard that acquire() returns, or use client.lock(name)",
        "locked": "use lock.writer(), or client.lock(name).locked()",
    },
    Guard: {
        "value set_value": _RUST.format("lock values: publish text with write(label=...)"),
        "on_lost add_listener add_done_callback": "call wait_lost() in a thread or task",
        "on_wanted is_wanted wanted": _RUST.format("`wanted`: release the lock between steps"),
        "extend renew reacquire": "the client renews its lease by itself",
    },
}


class _Missing:
    """An attribute that does not exist. A `__getattr__` method would slow down all others."""

    def __init__(self, name: str, hint: str) -> None:
        self._name, self._hint = name, hint

    def __get__(self, instance: object, owner: type) -> NoReturn:
        raise AttributeError(f"{owner.__name__} has no attribute '{self._name}': {self._hint}")


def _needs_request(self: Handle, *arguments: object) -> NoReturn:
    raise TypeError(f"{type(self).__name__} has several modes: use {_REQUEST}")


def install() -> None:
    for cls, hints in _HINTS.items():
        for names, hint in hints.items():
            for name in names.split():
                setattr(cls, name, _Missing(name, hint))
    for name in ("__enter__", "__exit__", "__aenter__", "__aexit__"):
        setattr(Handle, name, _needs_request)
