"""A request ends when its event loop is closed, without a garbage collection."""

import asyncio
import contextlib
import gc
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, python, until

Script = Callable[..., Any]
Kind = Callable[[rmlock.Client, str], Any]


@contextlib.asynccontextmanager
async def wrapped(request: rmlock.GroupRequest) -> AsyncIterator[None]:
    async with request:
        yield


KINDS: dict[str, Kind] = {
    "write": lambda client, name: client.rw_lock(name).write(),
    "timeout": lambda client, name: client.rw_lock(name).write(timeout=600),
    "lock": lambda client, name: client.async_lock(name),
    "rlock": lambda client, name: client.async_rlock(name),
    "permit": lambda client, name: client.semaphore(name, 1).permit(),
    "path": lambda client, name: client.path_lock(name).write(),
    "typed": lambda client, name: client.typed_lock(name, "dlm").request("EX"),
    "group": lambda client, name: client.lock_all(write=["first", name]),
    "generator": lambda client, name: wrapped(client.lock_all(write=["first", name])),
}


@pytest.fixture(autouse=True)
def no_collection() -> Iterator[None]:
    gc.disable()
    yield
    gc.enable()


def start(coroutine: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
    """Runs `coroutine` in a new loop until it waits, and leaves that loop stopped."""
    loop = asyncio.new_event_loop()
    task = loop.create_task(coroutine)
    loop.run_until_complete(asyncio.sleep(0))
    assert not task.done()
    return task


async def hold(*requests: Any) -> None:
    async with contextlib.AsyncExitStack() as stack:
        for request in requests:
            await stack.enter_async_context(request)


@pytest.mark.parametrize("was_granted", [False, True], ids=["waiting", "granted"])
@pytest.mark.parametrize("kind", KINDS)
def test_request_ends_with_its_loop(kind: str, was_granted: bool) -> None:
    # A local client grants the request during the release.
    client = rmlock.Client.local()
    blocker = KINDS[kind if kind in ("permit", "path", "typed") else "write"]
    with blocker(client, "second") as guard:
        task = start(hold(KINDS[kind](client, "second")))
        if was_granted:
            guard.release()
        task.get_loop().close()

    # The next request would wait behind a remaining one, and for each lock of a group.
    asyncio.run(asyncio.wait_for(hold(KINDS[kind](client, "second")), DEADLINE))


def test_conversion_ends_with_its_loop(lock: rmlock.RwLock, other: rmlock.RwLock) -> None:
    with other.read(), lock.upgradable_read() as guard:
        mode, task = guard.mode, start(guard.upgrade_async())
        until(lambda: not is_granted(other.read))

        task.get_loop().close()
        assert is_granted(other.read, DEADLINE)
        assert guard.mode == mode


def test_waiting_task_releases_its_other_locks() -> None:
    client = rmlock.Client.local()
    with client.lock("inner"):
        task = start(hold(client.async_rlock("outer"), client.async_lock("inner")))
        task.get_loop().close()
        assert is_granted(client.rw_lock("outer").write)


def test_request_can_be_used_in_the_next_loop() -> None:
    lock = rmlock.Client.local().rw_lock("a")
    request = lock.write()
    with lock.write():
        task = start(hold(request))
        task.get_loop().close()
    asyncio.run(hold(request))


def test_failing_cleanup_is_reported_and_delays_no_other_task(
    caplog: pytest.LogCaptureFixture,
) -> None:
    client = rmlock.Client.local()

    async def fail() -> None:
        try:
            await hold(client.async_lock("busy"))
        finally:
            raise KeyError("cleanup")

    with client.lock("busy"):
        loop = start(fail()).get_loop()
        second = loop.create_task(hold(client.lock_all(write=["a", "busy"])))
        loop.run_until_complete(asyncio.sleep(0))
        loop.close()

    assert not second.done()
    assert is_granted(client.rw_lock("a").write)
    assert "KeyError: 'cleanup'" in caplog.text


def test_stopped_loop_can_resume_its_request() -> None:
    lock = rmlock.Client.local().rw_lock("a")
    with lock.write():
        task = start(hold(lock.write()))
        asyncio.new_event_loop().close()
    with contextlib.closing(task.get_loop()) as loop:
        loop.run_until_complete(task)


@pytest.mark.parametrize("obstacle", ["pass", "exhaust()"], ids=["plain", "no-descriptor"])
def test_idle_worker_blocks_no_other_host(
    bare: Path, address: str, name: str, other: rmlock.RwLock, obstacle: str
) -> None:
    code = f"""
        import asyncio, contextlib, gc, logging, os, resource, sys, rmlock
        def exhaust():
            resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
            with contextlib.suppress(OSError):
                while True:
                    os.dup(0)
        gc.disable()
        logging.disable()
        client, loop = rmlock.Client({address!r}), asyncio.new_event_loop()
        client.connect()
        {obstacle}
        task = loop.create_task(client.rw_lock({name!r}).write().acquire_async())
        loop.run_until_complete(asyncio.sleep(0))
        input()
        loop.close()
        sys.stdin.read()
    """
    with other.read(), python(code, interpreter=bare) as child:
        until(lambda: not is_granted(other.read))
        print(file=child.stdin, flush=True)
        assert is_granted(other.read, DEADLINE)
        assert finish(child) == ""


def test_forked_child_runs_no_cleanup_of_its_parent(script: Script) -> None:
    code = """
        async def wait():
            try:
                await lock.write().acquire_async()
            finally:
                print("cleanup")
        loop = asyncio.new_event_loop()
        with lock.write():
            task = loop.create_task(wait())
            loop.run_until_complete(asyncio.sleep(0))
            if os.fork() == 0:
                loop.close()
            else:
                os.wait()
            os._exit(0)
    """
    with script(code, before="import asyncio, warnings; warnings.simplefilter('ignore')") as child:
        assert finish(child) == ""
