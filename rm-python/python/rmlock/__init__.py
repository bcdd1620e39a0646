"""Distributed locks, semaphores, leaders and shards, for threads, green threads and asyncio.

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

from . import _hints, _methods, _native, _process
from ._client import Client
from ._errors import (
    Closed,
    Error,
    Holder,
    Inherited,
    InvalidArgument,
    Lost,
    NotAllowed,
    Refused,
    Timeout,
    Unavailable,
    UsageError,
)
from ._group import GroupRequest, Guards
from ._methods import PathFence, Writer
from ._mutex import AsyncLock, AsyncRLock, Lock, RLock
from ._native import Guard, PathLock, Request, RwLock, Semaphore, Tls, TypedLock
from ._roles import Campaign, Group, Member, Role
from ._terms import Shard, Term
from ._watch import UNKNOWN, Peer, Unknown, Watch

__all__ = [
    "UNKNOWN",
    "AsyncLock",
    "AsyncRLock",
    "Campaign",
    "Client",
    "Closed",
    "Error",
    "Group",
    "GroupRequest",
    "Guard",
    "Guards",
    "Holder",
    "Inherited",
    "InvalidArgument",
    "Lock",
    "Lost",
    "Member",
    "NotAllowed",
    "PathFence",
    "PathLock",
    "Peer",
    "RLock",
    "Refused",
    "Request",
    "Role",
    "RwLock",
    "Semaphore",
    "Shard",
    "Term",
    "Timeout",
    "Tls",
    "TypedLock",
    "Unavailable",
    "Unknown",
    "UsageError",
    "Watch",
    "Writer",
]
__version__ = _native.VERSION

_methods.install()
_hints.install()
_process.install()
