from collections.abc import Callable, Sequence
from datetime import timedelta
from types import GenericAlias
from typing import Any, Generic, NoReturn, TypeAlias, TypeVar, final

from _typeshed import StrPath
from typing_extensions import Self, disjoint_base

from ._connections import Recipe
from ._methods import Writer
from ._reentry import TaskHold

__all__ = [
    "VERSION",
    "Connector",
    "Guard",
    "Handle",
    "Mutex",
    "Notifier",
    "Operation",
    "PathLock",
    "Request",
    "RwLock",
    "Semaphore",
    "Tls",
    "TypedLock",
    "capture_events",
    "connectors",
    "disconnect_and_exit",
    "disconnect_now",
    "has_seen_loss",
    "release_after_finalization",
    "take_events",
    "take_self_waits",
]

_T = TypeVar("_T")
_F = TypeVar("_F", bound=Callable[..., Any])

Seconds: TypeAlias = float | timedelta

VERSION: str

@final
class Tls:
    """The PEM files for TLS. `ca` verifies the server, and `cert` and `key` identify the client."""
    def __new__(
        cls,
        ca: StrPath,
        cert: StrPath | None = None,
        key: StrPath | None = None,
        server_name: str | None = None,
    ) -> Tls: ...
    def __getnewargs__(self) -> tuple[Any, ...]: ...

@final
class Connector:
    def __new__(
        cls,
        recipe: Recipe,
        learns_types: bool,
        endpoints: Sequence[str],
        name: str | None,
        tls: Tls | None,
        insecure: bool,
        cache: bool | None,
        lease: Seconds | None,
        connect_timeout: Seconds,
        reclaim_on_exit: bool,
    ) -> Connector: ...
    @staticmethod
    def local(recipe: Recipe, types: list[tuple[int, str, list[tuple[str, int]]]]) -> Connector: ...
    def rw_lock(self, name: str | bytes) -> RwLock: ...
    def path_lock(self, name: str | bytes) -> PathLock: ...
    def typed_lock(self, name: str | bytes, kind: str) -> TypedLock: ...
    def semaphore(self, name: str | bytes, units: int) -> Semaphore: ...
    def is_connected(self) -> bool: ...
    def is_caching(self) -> bool: ...
    def endpoints(self) -> list[str]: ...
    def reopen(self) -> None: ...
    def connect(self) -> Operation[bool]: ...
    def close(self, other: Connector, timeout: Seconds) -> Operation[bool]: ...
    def prepare_exit(self) -> Operation[bool]: ...

@disjoint_base
class Handle:
    """The base class of all locks. Handles can be compared, hashed and pickled."""
    @property
    def name(self) -> bytes: ...
    @property
    def _recipe(self) -> Recipe: ...
    def __copy__(self) -> Self: ...
    def __deepcopy__(self, memo: object) -> Self: ...

@final
class RwLock(Handle):
    """A named lock that admits many readers or one writer. It is not reentrant."""
    def read(self, *, timeout: Seconds | None = None, label: str | None = None) -> Request:
        """Returns a request for shared access, for use in `with` or `async with`."""
    def write(self, *, timeout: Seconds | None = None, label: str | None = None) -> Request:
        """Returns a request for exclusive access, for use in `with` or `async with`."""
    def upgradable_read(
        self, *, timeout: Seconds | None = None, label: str | None = None
    ) -> Request:
        """Returns a request for shared access whose guard can be upgraded."""
    def writer(self) -> Writer | None:
        """Returns the current holder of the write lock. The answer may be out of date."""
    async def writer_async(self) -> Writer | None: ...
    def writer_changed(self, known: Writer | None, timeout: Seconds | None = None) -> Writer | None:
        """Waits until the writer differs from `known`. Returns `known` after `timeout` seconds."""
    async def writer_changed_async(
        self, known: Writer | None, timeout: Seconds | None = None
    ) -> Writer | None: ...
    def _writer(
        self, waits: bool, known: int | None, timeout: Seconds | None
    ) -> Operation[tuple[str, str, int] | bool | None]: ...
    def _prefetch(self, writes: bool) -> None: ...
    def _is_held(self) -> Operation[bool]: ...

@final
class Semaphore(Handle):
    """A named counting semaphore."""
    @property
    def units(self) -> int: ...
    def permit(
        self, units: int = 1, *, timeout: Seconds | None = None, label: str | None = None
    ) -> Request:
        """Returns a request for `units` units, for use in `with` or `async with`."""

@final
class PathLock(Handle):
    """A read-write lock on a path and on everything below it."""
    def read(self, *, timeout: Seconds | None = None, label: str | None = None) -> Request:
        """Returns a request for shared access, for use in `with` or `async with`."""
    def write(self, *, timeout: Seconds | None = None, label: str | None = None) -> Request:
        """Returns a request for exclusive access, for use in `with` or `async with`."""

@final
class TypedLock(Handle):
    """A lock of a type that the server declares."""
    @property
    def type(self) -> str: ...
    def request(
        self, mode: str, *, timeout: Seconds | None = None, label: str | None = None
    ) -> Request:
        """Returns a request for `mode`, for use in `with` or `async with`."""

@final
class Request:
    """A request that has not started. Use it in `with` or `async with`, or call `acquire`."""
    def acquire(self) -> Guard:
        """Waits for the lock and returns its guard.

        If the calling statement discards the guard or only tests it, the lock stays held until the
        client is closed or the program exits.
        """
    async def acquire_async(self) -> Guard: ...
    def __enter__(self) -> Guard: ...
    def __exit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    async def __aenter__(self) -> Guard: ...
    async def __aexit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    def __call__(self, function: _F, /) -> _F:
        """Returns a function that holds the lock during each call of `function`."""
    @property
    def _timeout(self) -> float | None: ...
    def _copy(self) -> Request: ...
    def _try_cached(self, thread: int, task: int) -> Guard | None: ...
    def _start(self, thread: int, task: int) -> Operation[Guard]: ...
    def _enter(self, thread: int, task: int) -> Guard | None: ...
    def _entered(self, guard: Guard) -> Guard: ...

@final
class Guard:
    """A held lock or semaphore permit. Any thread or task can release it."""
    @property
    def fence(self) -> int:
        """The fencing token, which is higher than that of every earlier conflicting holder."""
    @property
    def mode(self) -> str | None:
        """The name of the mode, or `None` for a semaphore."""
    def release(self) -> None:
        """Releases the lock without waiting. Raises `Lost` if the lock was lost."""
    def is_valid(self) -> bool:
        """Returns `True` if the lock is still held."""
    def check(self) -> None:
        """Raises `Lost` if the lock was lost, and keeps the guard."""
    def upgrade(self, timeout: Seconds | None = None) -> None:
        """Waits for the other readers, and turns an upgradable or path guard into a writer's."""
    async def upgrade_async(self, timeout: Seconds | None = None) -> None: ...
    def convert(self, mode: str, timeout: Seconds | None = None) -> None:
        """Changes the guard of a typed lock to `mode`, and waits for conflicting holders."""
    async def convert_async(self, mode: str, timeout: Seconds | None = None) -> None: ...
    def downgrade(self, mode: str | None = None) -> None:
        """Gives an RwLock or a path read access, or a typed lock the weaker `mode`."""
    def valid_for(self) -> float:
        """Returns the seconds for which the guard stays valid if the lease is not renewed."""
    def read_again(self) -> Guard:
        """Returns another guard for this read lock immediately, even if a writer is waiting."""
    def wait_lost(self, timeout: Seconds | None = None) -> bool:
        """Returns `True` when the lock is lost, or `False` after a release or `timeout` seconds."""
    async def wait_lost_async(self, timeout: Seconds | None = None) -> bool: ...
    def __enter__(self) -> Guard: ...
    def __exit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    async def __aenter__(self) -> Guard: ...
    async def __aexit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    def _upgrade(self, thread: int, task: int, timeout: Seconds | None) -> Operation[bool]: ...
    def _convert(
        self, thread: int, task: int, mode: str, timeout: Seconds | None
    ) -> Operation[bool]: ...
    def _lost(self, timeout: Seconds | None) -> Operation[bool]: ...
    def _hold_until_close(self) -> None: ...
    def _needs_release(self) -> bool: ...
    def _released(self, timeout: Seconds | None) -> Operation[bool]: ...

@disjoint_base
class Mutex:
    def __new__(
        cls,
        key: bytes,
        handle: Handle | None,
        is_reentrant: bool,
        current_task: Callable[[], object] | None,
        context_holds: Callable[[], Sequence[Callable[[], TaskHold | None]]] | None,
    ) -> Self: ...
    def release(self) -> None:
        """Releases the lock. Raises `Lost` if the lock was lost while it was held."""
    def __exit__(self, kind: object, error: object, traceback: object, /) -> None: ...
    def _add(self, guards: Sequence[Guard], task_hold: TaskHold | None = None) -> Guard | None: ...
    def _task_holds(self) -> list[TaskHold | None]: ...
    def _has_holder(self) -> bool: ...
    def _guard(self) -> Guard | None: ...
    def _recursion_count(self) -> int: ...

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

def capture_events() -> None: ...
def connectors() -> list[Connector]: ...
def disconnect_and_exit(exit: Callable[[int], NoReturn], status: int) -> NoReturn: ...
def disconnect_now() -> None: ...
def has_seen_loss() -> bool: ...
def release_after_finalization() -> None: ...
def take_events() -> list[tuple[int, str]]: ...
def take_self_waits() -> list[tuple[int, bool, str]]: ...
