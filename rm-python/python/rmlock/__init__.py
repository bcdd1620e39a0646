"""Distributed read-write locks and semaphores, for threads, green threads and asyncio.

Example::

    client = rmlock.Client("127.0.0.1:7600")
    with client.rw_lock("snapshots/42").write(timeout=5) as guard:
        store.delete(42, token=guard.fence)

A grant can be lost before the caller receives it, for example while the process is paused. The
request then joins the queue again, or raises `Unavailable` if its timeout has expired.

Each waiting thread or green thread uses one file descriptor, and the tasks of an event loop share
one. If no descriptor is free, the waiter polls every 50 ms.

Under eventlet, a forked child must call `eventlet.hubs.use_hub()`. Otherwise it shares an epoll
instance with its parent, which can then miss events and notice a grant up to 1 s late.

`Client.close` fails waiting and later requests. If it returns `False`, the guards stay valid.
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
