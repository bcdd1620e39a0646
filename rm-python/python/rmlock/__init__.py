"""Distributed read-write locks and semaphores, for threads, green threads and asyncio.

Example::

    client = rmlock.Client("127.0.0.1:7600")
    with client.rw_lock("snapshots/42").write(timeout=5) as guard:
        store.delete(42, token=guard.fence)
"""

from . import _exit, _methods, _native
from ._errors import (
    Error,
    Inherited,
    InvalidArgument,
    Lost,
    NotAllowed,
    Refused,
    Timeout,
    Unavailable,
    UsageError,
)
from ._native import Client, Guard, Request, RwLock, Semaphore, Tls

__all__ = [
    "Client",
    "Error",
    "Guard",
    "Inherited",
    "InvalidArgument",
    "Lost",
    "NotAllowed",
    "Refused",
    "Request",
    "RwLock",
    "Semaphore",
    "Timeout",
    "Tls",
    "Unavailable",
    "UsageError",
]
__version__ = _native.VERSION

_methods.install()
_exit.install()
