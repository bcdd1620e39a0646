"""The exceptions of the package."""

from collections.abc import Sequence
from typing import NamedTuple


class Holder(NamedTuple):
    """A holder or an older request that blocked a request. An unknown label or mode is empty."""

    node: str
    label: str
    mode: str


class Error(Exception):
    """The base class of this package's exceptions."""

    is_temporary: bool = False
    """Whether the same call may succeed later."""


class Timeout(Error, TimeoutError):
    """The lock was not granted in time. The message names the known blockers."""

    is_temporary = True
    name: bytes = b""
    holders: Sequence[Holder] = ()
    waited: float = 0.0
    """The time for which the request waited, in seconds."""
    ahead: int = 0
    """The number of older requests."""


class Unavailable(Error, ConnectionError):
    """No server could decide the request."""

    is_temporary = True


class Closed(Unavailable):
    """The client was closed."""

    is_temporary = False


class Lost(Error):
    """The lock was lost while it was held, so another process may have acquired it."""

    name: bytes = b""
    fence: int = 0
    reason: str = ""
    """The cause, such as `lease_expired` or `revoked`."""
    release_reason: str | None = None
    """The operator and the reason, if the lock was revoked."""


class NotAllowed(Error, PermissionError):
    """An access rule forbids the request, or the operating system forbids the connection."""


class Refused(Error):
    """The server refused the request, usually because a limit was reached."""


class InvalidArgument(Error, ValueError):
    """An address, name, duration, amount or TLS file is invalid."""


class UsageError(Error, RuntimeError):
    """A guard or request was used in the wrong state, for example after its release."""


class Inherited(Error):
    """A forked child used a guard or a waiting request of its parent."""


# Show the public names in tracebacks.
for _exception in (Error, Closed, *Error.__subclasses__()):
    _exception.__module__ = "rmlock"
