"""If the guard of `acquire()` is collected, the lock stays held until the client is closed."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, python, until

# `test_locks.py` checks this warning.
pytestmark = pytest.mark.filterwarnings("ignore:the guard for .* is held until:ResourceWarning")

Script = Callable[..., Any]
Kind = Callable[..., rmlock.Request | rmlock.GroupRequest]

KINDS: dict[str, Kind] = {
    "write": lambda client, name, **rest: client.rw_lock(name).write(**rest),
    "upgradable": lambda client, name, **rest: client.rw_lock(name).upgradable_read(**rest),
    "permit": lambda client, name, **rest: client.semaphore(name, 1).permit(**rest),
    "path": lambda client, name, **rest: client.path_lock(name).write(**rest),
    "typed": lambda client, name, **rest: client.typed_lock(name, "dlm").request("EX", **rest),
    "group": lambda client, name, **rest: client.lock_all(write=[name, name * 2], **rest),
}


@pytest.mark.parametrize(
    "statement",
    [
        "request.acquire()",
        "guard = request.acquire(); del guard",
        "all([request.acquire()])",
        "await asyncio.gather(request.acquire_async())",
        "await asyncio.to_thread(request.acquire)",
        "await asyncio.wait_for(request.acquire_async(), 60)",
    ],
)
def test_each_statement_holds(bare: Path, statement: str) -> None:
    code = f"""
        import asyncio, gc, logging, rmlock
        logging.disable()
        client = rmlock.Client.local()
        request = client.rw_lock("a").write()

        async def main():
            {statement}

        asyncio.run(main())
        gc.collect()
        print(client.lock("a").locked())
    """
    with python(code, interpreter=bare) as child:
        assert finish(child) == "True"


def test_interrupted_acquire_holds_nothing(bare: Path) -> None:
    # The release and the interruption arrive in each order, a few iterations of the loop apart.
    code = """
        import asyncio, gc, itertools, rmlock
        client = rmlock.Client.local()
        lock = client.rw_lock("a")

        async def race(timeout, release_at, cancel_at):
            holder = lock.write().acquire()
            task = asyncio.ensure_future(asyncio.wait_for(lock.write().acquire_async(), timeout))
            for step in range(8):
                if step == release_at:
                    holder.release()
                if step == cancel_at:
                    task.cancel()
                await asyncio.sleep(0)
            try:
                (await task).release()
                return "granted"
            except (asyncio.CancelledError, asyncio.TimeoutError):
                return "interrupted"

        outcomes = set()
        for case in itertools.product([60, 1e-9], range(8), range(1, 9)):
            outcomes.add(asyncio.run(race(*case)))
            gc.collect()
            assert not client.lock("a").locked(), case
        print(*sorted(outcomes))
    """
    with python(code, interpreter=bare) as child:
        assert finish(child) == "granted interrupted"


@pytest.mark.parametrize("is_async", [False, True], ids=["sync", "async"])
@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_lock_is_held_until_close(
    client: rmlock.Client, address: str, name: str, kind: Kind, is_async: bool
) -> None:
    async def main() -> None:
        if is_async:
            await kind(client, name).acquire_async()
        else:
            kind(client, name).acquire()

    kind(client, name).acquire().release()
    asyncio.run(main())

    with rmlock.Client(address) as second:
        assert not is_granted(lambda timeout: kind(second, name, timeout=timeout))
        assert client.close(DEADLINE)
        assert is_granted(lambda timeout: kind(second, name, timeout=timeout), DEADLINE)


def test_lock_outlives_its_client_object(script: Script, other: rmlock.RwLock) -> None:
    code = "lock.write().acquire(); del lock, client; gc.collect(); print('held'); sys.stdin.read()"
    with script(code, before="import gc, logging; logging.disable()") as child:
        assert child.stdout.readline() == "held\n"
        assert not is_granted(other.write)
        assert finish(child) == ""
    assert is_granted(other.write, DEADLINE)


def test_closing_another_client_releases_nothing(
    lock: rmlock.RwLock, other: rmlock.RwLock, address: str
) -> None:
    lock.write().acquire()
    with rmlock.Client(address):
        pass
    assert not is_granted(other.write)


def test_close_does_not_pass_the_lock_to_its_own_waiter(
    client: rmlock.Client, lock: rmlock.RwLock, other: rmlock.RwLock
) -> None:
    lock.read().acquire()
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(lock.write().acquire)
        until(lambda: not is_granted(other.read))

        assert client.close(DEADLINE)
        assert isinstance(waiter.exception(), rmlock.Closed)


def test_close_keeps_a_guard_that_native_code_has_stored(
    client: rmlock.Client, lock: rmlock.RwLock
) -> None:
    guards: list[rmlock.Guard] = []
    guards.extend(map(rmlock.Request.acquire, [lock.write()]))

    assert not client.close(0)
    guards[0].release()


def test_forked_child_does_not_release_the_lock(script: Script, other: rmlock.RwLock) -> None:
    code = """
        lock.write().acquire()
        if os.fork() == 0:
            client.close()
            sys.exit()
        print(os.wait()[1])
        sys.stdin.read()
    """
    before = "import logging, warnings; logging.disable(); warnings.simplefilter('ignore')"
    with script(code, before=before) as parent:
        assert parent.stdout.readline() == "0\n"
        assert not is_granted(other.write)
