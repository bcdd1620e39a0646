"""The methods of the native classes that can wait.

They are written in Python, so that a waiting thread has no native frames on its stack. They are
added to the native classes, because wrapper objects would slow down a cached acquisition.
"""

from ._errors import UsageError
from ._native import Client, Guard, Request
from ._wait import wait, wait_async


def connect(self: Client) -> None:
    """Connects now instead of at the first request, to detect a wrong address early."""
    wait(self._connect())


async def connect_async(self: Client) -> None:
    """Like `connect`, for asyncio."""
    await wait_async(self._connect())


def close(self: Client, timeout: float = 1.0) -> bool:
    """Rejects further requests, waits up to `timeout` seconds for the holders, and disconnects.

    Returns `False` if it could not finish in time. Guards that were not released stay valid.
    """
    return wait(self._close(timeout))


async def close_async(self: Client, timeout: float = 1.0) -> bool:
    """Like `close`, for asyncio."""
    return await wait_async(self._close(timeout))


def enter_client(self: Client) -> Client:
    self.connect()
    return self


def exit_client(self: Client, *exception: object) -> None:
    self.close()


async def enter_client_async(self: Client) -> Client:
    await self.connect_async()
    return self


async def exit_client_async(self: Client, *exception: object) -> None:
    await self.close_async()


def acquire(self: Request) -> Guard:
    """Waits for the lock and returns its guard, which you must keep and release."""
    return self._try_cached() or wait(self._start())


async def acquire_async(self: Request) -> Guard:
    """Like `acquire`, for asyncio. Cancellation withdraws the request."""
    return self._try_cached() or await wait_async(self._start())


def enter_request(self: Request) -> Guard:
    try:
        return self._enter() or self._entered(wait(self._start()))
    except UsageError:
        raise  # The request's guard belongs to another `with` statement.
    except BaseException:
        # A signal handler can raise an exception after the grant.
        self.__exit__(BaseException, None, None)
        raise


async def enter_request_async(self: Request) -> Guard:
    try:
        return self._enter() or self._entered(await wait_async(self._start()))
    except UsageError:
        raise
    except BaseException:
        self.__exit__(BaseException, None, None)
        raise


async def exit_request_async(
    self: Request, kind: object, error: object, traceback: object, /
) -> None:
    # Nothing is awaited, so a cancellation cannot prevent the release.
    self.__exit__(kind, error, traceback)


def wait_lost(self: Guard, timeout: float | None = None) -> bool:
    """Returns `True` when the lock is lost, or `False` after a release or `timeout` seconds."""
    return wait(self._lost(timeout))


async def wait_lost_async(self: Guard, timeout: float | None = None) -> bool:
    """Like `wait_lost`, for asyncio."""
    return await wait_async(self._lost(timeout))


def install() -> None:
    """Adds the methods to their classes."""
    _add(Client, connect=connect, connect_async=connect_async, close=close, close_async=close_async)
    _add(Client, __enter__=enter_client, __exit__=exit_client)
    _add(Client, __aenter__=enter_client_async, __aexit__=exit_client_async)
    _add(Request, acquire=acquire, acquire_async=acquire_async, __enter__=enter_request)
    _add(Request, __aenter__=enter_request_async, __aexit__=exit_request_async)
    _add(Guard, wait_lost=wait_lost, wait_lost_async=wait_lost_async)


def _add(cls: type, **methods: object) -> None:
    for name, method in methods.items():
        setattr(cls, name, method)
