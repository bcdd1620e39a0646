"""Locks with the interfaces of `threading` and `asyncio`."""

import asyncio
import gc
import os
import uuid
from collections.abc import AsyncGenerator
from concurrent.futures import ThreadPoolExecutor

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, rmctl, until

if "CI" not in os.environ:
    pytest.importorskip("test.lock_tests", reason="the interpreter has no test suite")
from test import lock_tests


@pytest.fixture(scope="class")
def connected(request, address):
    with rmlock.Client(address) as request.cls.client:
        yield
        # Some of these tests never release their lock.
        request.cls.client.close(0)


@pytest.mark.usefixtures("connected")
class TestLock(lock_tests.LockTests):
    def locktype(self):
        return self.client.lock(uuid.uuid4().hex)


@pytest.mark.usefixtures("connected")
class TestRLock(lock_tests.RLockTests):
    def locktype(self):
        return self.client.rlock(uuid.uuid4().hex)


def test_lock_stays_held_when_its_object_is_collected(name):
    client = rmlock.Client.local()
    assert client.lock(name).acquire()
    gc.collect()
    assert not is_granted(client.rw_lock(name).write)


@pytest.mark.parametrize("mode", ["read", "upgradable_read", "write"])
def test_locked_sees_another_client(client, name, other, mode):
    with getattr(other, mode)():
        assert client.lock(name).locked()
        assert not client.lock(name).acquire(blocking=False)


def test_locked_tells_a_reader_from_cached_credit(
    client: rmlock.Client, lock: rmlock.RwLock
) -> None:
    with lock.read():
        assert client.lock(lock.name).locked()
    assert not client.lock(lock.name).locked()


def test_rlock_is_reentrant_across_objects(client, name, other):
    with client.rlock(name) as outer:
        with client.rlock(name) as inner:
            assert inner is outer
        assert not is_granted(other.write)
    assert is_granted(other.write, DEADLINE)


def test_lost_rlock_cannot_be_entered_again(client, address, name):
    lock = client.rlock(name)
    lock.acquire()
    rmctl(address, "release", "--force", "--now", "--reason", "test", name)
    assert lock.guard.wait_lost(DEADLINE)
    for call in (lock.acquire, lock.release):
        with pytest.raises(rmlock.Lost):
            call()


def revoke(address: str, guard: rmlock.Guard, name: str) -> None:
    rmctl(address, "release", "--force", "--now", "--reason", "test", name)
    assert guard.wait_lost(DEADLINE)


@pytest.mark.parametrize("kind", ["lock", "rlock"])
def test_release_after_a_loss_leaves_the_next_holder_alone(client, address, name, other, kind):
    lock = getattr(client, kind)(name)
    lock.acquire()
    revoke(address, lock.guard, name)
    with ThreadPoolExecutor(1) as pool:
        assert not pool.submit(lock.acquire, timeout=0.1).result()
        second = pool.submit(lock.acquire, timeout=DEADLINE)
        with pytest.raises(rmlock.Lost):
            lock.release()
        assert second.result()
        assert not is_granted(other.write)
        pool.submit(lock.release).result()


def test_lost_lock_object_stays_busy_for_the_same_thread(
    client: rmlock.Client, address: str, name: str, other: rmlock.RwLock
) -> None:
    lock = client.lock(name)
    lock.acquire()
    revoke(address, lock.guard, name)
    assert not lock.acquire(blocking=False)
    assert lock.locked()
    assert is_granted(other.write, DEADLINE)
    with pytest.raises(rmlock.Lost):
        lock.release()


@pytest.mark.parametrize("kind", ["async_lock", "async_rlock"])
def test_next_task_waits_for_the_release_of_a_lost_hold(
    client: rmlock.Client, address: str, name: str, kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        lock = getattr(client, kind)(name)
        await lock.acquire()
        revoke(address, lock.guard, name)
        second = asyncio.create_task(lock.acquire())
        await asyncio.to_thread(until, lambda: f"'{name}' was lost, and cannot" in caplog.text)
        assert lock.locked()
        with pytest.raises(rmlock.Lost):
            lock.release()
        assert await second
        lock.release()

    asyncio.run(main())


def test_lock_is_free_after_its_guard_was_released_directly(
    client: rmlock.Client, name: str
) -> None:
    lock = client.lock(name)
    with lock as guard:
        guard.release()
        assert lock.acquire(timeout=DEADLINE)
        lock.release()


def test_hold_of_a_collected_object_can_be_released(
    client: rmlock.Client, name: str, other: rmlock.RwLock
) -> None:
    client.lock(name).acquire()
    client.lock(name).release()
    assert is_granted(other.write, DEADLINE)


def test_hold_of_another_live_object_cannot_be_released(client: rmlock.Client, name: str) -> None:
    with client.lock(name), pytest.raises(rmlock.UsageError):
        client.lock(name).release()


def test_caller_of_wait_for_owns_the_rlock(
    client: rmlock.Client, name: str, other: rmlock.RwLock
) -> None:
    async def main() -> None:
        lock = client.async_rlock(name)
        for _ in range(2):
            assert await asyncio.wait_for(lock.acquire(), DEADLINE)
        assert await lock.acquire(blocking=False)
        for _ in range(3):
            assert not is_granted(other.write)
            lock.release()

    asyncio.run(main())
    assert is_granted(other.write, DEADLINE)


def test_rlock_of_an_ended_task_can_be_released_but_not_entered(
    client: rmlock.Client, name: str, other: rmlock.RwLock
) -> None:
    async def main() -> None:
        lock = client.async_rlock(name)
        await asyncio.gather(lock.acquire())
        assert not await lock.acquire(blocking=False)
        lock.release()

    asyncio.run(main())
    assert is_granted(other.write, DEADLINE)


def test_rlock_of_a_running_task_cannot_be_released(client: rmlock.Client, name: str) -> None:
    async def release() -> None:
        client.async_rlock(name).release()

    async def main() -> None:
        async with client.async_rlock(name):
            with pytest.raises(rmlock.UsageError):
                await asyncio.create_task(release())

    asyncio.run(main())


def test_generator_that_another_task_closes_releases_its_rlock(
    client: rmlock.Client, name: str, other: rmlock.RwLock
) -> None:
    async def rows() -> AsyncGenerator[None, None]:
        async with client.async_rlock(name):
            yield

    async def main() -> None:
        generator = rows()
        await anext(generator)
        # The event loop finalizes an abandoned generator in this way.
        await asyncio.ensure_future(generator.aclose())

    asyncio.run(main())
    assert is_granted(other.write, DEADLINE)


def test_forked_child_does_not_own_the_rlock_of_its_parent(script):
    code = """
        import warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        with client.rlock(lock.name):
            if os.fork() == 0:
                print(client.rlock(lock.name).acquire(blocking=False))
                sys.exit()
            os.wait()
    """
    with script(code) as parent:
        assert finish(parent) == "False"


@pytest.mark.parametrize(("kind", "reenters"), [("async_lock", False), ("async_rlock", True)])
def test_async_lock_excludes_other_tasks(client, name, kind, reenters):
    async def main():
        lock = getattr(client, kind)(name)
        async with lock:
            assert lock.locked()
            assert not await asyncio.create_task(lock.acquire(blocking=False))
            assert await lock.acquire(blocking=False) == reenters
            if reenters:
                lock.release()
        assert not lock.locked()

    asyncio.run(main())
