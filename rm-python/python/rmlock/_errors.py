"""The exceptions of the package."""


class Error(Exception):
    """The base class of this package's exceptions."""


class Timeout(Error, TimeoutError):
    """The lock was not granted in time. The message names the known blockers."""


class Unavailable(Error, ConnectionError):
    """No server could decide the request, or the client is closed."""


class Lost(Error):
    """The lock was lost while it was held, so another process may have acquired it."""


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
for _exception in (Error, *Error.__subclasses__()):
    _exception.__module__ = "rmlock"
