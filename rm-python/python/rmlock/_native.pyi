from types import GenericAlias
from typing import Generic, TypeVar, final

from _typeshed import StrPath

__all__ = [
    "VERSION",
    "Client",
    "Guard",
    "Notifier",
    "Operation",
    "Request",
    "RwLock",
    "Semaphore",
    "Tls",
    "clients",
    "take_warnings",
]

_T = TypeVar("_T")

VERSION: str

@final
class Tls:
    """The PEM files for TLS. `ca` verifies the server, and `cert` and `key` identify the client."""
    def __new__(
        cls,
        ca: StrPath,
        *,
        cert: StrPath | None = None,
        key: StrPath | None = None,
        server_name: str | None = None,
    ) -> Tls: ...

@final
class Client:
    """A client of a lock server, a cluster or the host's agent. It connects on first use."""
    def __new__(
        cls,
        *endpoints: str,
        name: str | None = None,
        tls: Tls | None = None,
        insecure: bool = False,
        cache: bool | None = None,
        lease: float | None = None,
        connect_timeout: float = 5.0,
        reclaim_on_exit: bool = True,
    ) -> Client: ...
    def rw_lock(self, name: str | bytes) -> RwLock:
        """Returns the read-write lock called `name`, which has 1 to 255 bytes."""
    def semaphore(self, name: str | bytes, units: int) -> Semaphore:
        """Returns the semaphore called `name` that has `units` units."""
    def is_connected(self) -> bool:
        """Returns `True` if this process currently has a session with a server."""
    def is_caching(self) -> bool:
        """Returns `True` if this process has connected and keeps released locks in its cache."""
    def connect(self) -> None:
        """Connects now instead of at the first request."""
    async def connect_async(self) -> None: ...
    def close(self, timeout: float = 1.0) -> bool:
        """Waits for the holders and disconnects. Returns `False` if it could not finish in time."""
    async def close_async(self, timeout: float = 1.0) -> bool: ...
    def __enter__(self) -> Client: ...
    def __exit__(self, *exception: object) -> None: ...
    async def __aenter__(self) -> Client: ...
    async def __aexit__(self, *exception: object) -> None: ...
    def _connect(self) -> Operation[bool]: ...
    def _close(self, timeout: float) -> Operation[bool]: ...
    def _prepare_exit(self) -> Operation[bool]: ...

@final
class RwLock:
    """A named lock that admits many readers or one writer. It is not reentrant."""
    @property
    def name(self) -> bytes: ...
    def read(self, *, timeout: float | None = None, label: str | None = None) -> Request:
        """Returns a request for shared access, for use in `with` or `async with`."""
    def write(self, *, timeout: float | None = None, label: str | None = None) -> Request:
        """Returns a request for exclusive access, for use in `with` or `async with`."""

@final
class Semaphore:
    """A named counting semaphore."""
    @property
    def name(self) -> bytes: ...
    @property
    def units(self) -> int: ...
    def permit(
        self, units: int = 1, *, timeout: float | None = None, label: str | None = None
    ) -> Request:
        """Returns a request for `units` units, for use in `with` or `async with`."""

@final
class Request:
    """A request that has not started. Use it in `with` or `async with`, or call `acquire`."""
    def acquire(self) -> Guard:
        """Waits for the lock and returns its guard, which you must keep and release."""
    async def acquire_async(self) -> Guard: ...
    def __enter__(self) -> Guard: ...
    def __exit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    async def __aenter__(self) -> Guard: ...
    async def __aexit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    def _try_cached(self) -> Guard | None: ...
    def _start(self) -> Operation[Guard]: ...
    def _enter(self) -> Guard | None: ...
    def _entered(self, guard: Guard) -> Guard: ...

@final
class Guard:
    """A held lock or semaphore permit. Any thread or task can release it."""
    @property
    def fence(self) -> int:
        """The fencing token, which is higher than that of every earlier conflicting holder."""
    def release(self) -> None:
        """Releases the lock without waiting. Raises `Lost` if the lock was lost."""
    def is_valid(self) -> bool:
        """Returns `True` if the lock is still held."""
    def valid_for(self) -> float:
        """Returns the seconds for which the guard stays valid if the lease is not renewed."""
    def read_again(self) -> Guard:
        """Returns another guard for this read lock immediately, even if a writer is waiting."""
    def wait_lost(self, timeout: float | None = None) -> bool:
        """Returns `True` when the lock is lost, or `False` after a release or `timeout` seconds."""
    async def wait_lost_async(self, timeout: float | None = None) -> bool: ...
    def __enter__(self) -> Guard: ...
    def __exit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    def _lost(self, timeout: float | None) -> Operation[bool]: ...

@final
class Notifier:
    def __new__(cls) -> Notifier: ...
    def fileno(self) -> int: ...
    def is_inherited(self) -> bool: ...
    def take(self) -> list[int]: ...

@final
class Operation(Generic[_T]):
    def poll(self, notifier: Notifier | None = None, key: int = 0) -> bool: ...
    def start_blocking(self) -> int | None: ...
    def read(self) -> int | None: ...
    def delay(self) -> float | None: ...
    def result(self) -> _T: ...
    def __enter__(self) -> None: ...
    def __exit__(self, *_exception: object) -> None: ...
    def __class_getitem__(cls, key: object) -> GenericAlias: ...

def clients() -> list[Client]: ...
def take_warnings() -> list[str]: ...
