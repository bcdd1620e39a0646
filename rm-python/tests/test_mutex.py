"""Locks with the interfaces of `threading` and `asyncio`."""

import asyncio
import gc
import os
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, rmctl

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


def test_locked_sees_another_client(client, name, other):
    with other.write():
        assert client.lock(name).locked()
        assert not client.lock(name).acquire(blocking=False)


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


def test_release_after_a_loss_leaves_the_next_holder_alone(client, address, name, other):
    lock = client.lock(name)
    lock.acquire()
    rmctl(address, "release", "--force", "--now", "--reason", "test", name)
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(lock.acquire).result()
        with pytest.raises(rmlock.Lost):
            lock.release()
        assert not is_granted(other.write)
        pool.submit(lock.release).result()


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
