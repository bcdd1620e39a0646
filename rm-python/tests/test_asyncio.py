"""Locks in asyncio tasks."""

import asyncio
import math
import os

import pytest

import rmlock
from processes import DEADLINE, is_granted, rmctl, until


async def hold(request):
    async with request:
        await asyncio.sleep(0)


def test_tasks_respect_a_semaphore(address, name):
    inside, counts = set(), []

    async def work(slots):
        async with slots.permit() as guard:
            inside.add(guard)
            await asyncio.sleep(0)
            counts.append(len(inside))
            inside.remove(guard)

    async def main():
        async with rmlock.Client(address) as client:
            await asyncio.gather(*(work(client.semaphore(name, 3)) for _ in range(50)))

    asyncio.run(main())
    assert max(counts) <= 3


def test_cancellation_withdraws_the_request(lock, other):
    async def main():
        writer = asyncio.create_task(hold(lock.write()))
        await asyncio.to_thread(until, lambda: not is_granted(other.read))
        writer.cancel()
        await asyncio.wait([writer])
        assert is_granted(other.read, DEADLINE)

    with other.read():
        asyncio.run(main())


@pytest.mark.parametrize("steps", range(5))
def test_cancellation_around_the_grant_leaves_nothing_held(lock, other, steps):
    async def main():
        with lock.write():
            tasks = [asyncio.create_task(hold(lock.write())) for _ in range(5)]
            await asyncio.sleep(0)
        for _ in range(steps):
            await asyncio.sleep(0)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert is_granted(other.write, DEADLINE)

    asyncio.run(main())


def test_waiting_tasks_share_one_descriptor(lock):
    async def main():
        with lock.write():
            before = len(os.listdir("/dev/fd"))
            tasks = [asyncio.create_task(hold(lock.read())) for _ in range(200)]
            await asyncio.sleep(0)
            assert len(os.listdir("/dev/fd")) <= before + 1
        await asyncio.gather(*tasks)

    asyncio.run(main())


def test_release_ends_wait_lost_while_another_reader_remains(lock):
    async def main():
        async with lock.read() as guard:
            with guard.read_again() as nested:
                watcher = asyncio.create_task(nested.wait_lost_async())
                await asyncio.sleep(0)
            assert await asyncio.wait_for(watcher, DEADLINE) is False

    asyncio.run(main())


def test_blocking_call_finishes_the_connection_of_a_suspended_task(address, name):
    async def main():
        client = rmlock.Client(address)
        task = asyncio.create_task(client.connect_async())
        await asyncio.sleep(0)
        assert is_granted(client.rw_lock(name).write, DEADLINE)
        await task

    asyncio.run(main())


def test_timeout_covers_connecting(dead_address):
    lock = rmlock.Client(dead_address, connect_timeout=math.inf).rw_lock("a")
    with pytest.raises(rmlock.Unavailable, match=dead_address):
        asyncio.run(lock.write(timeout=0.05).acquire_async())


def test_thousands_of_readers_are_all_granted(address, name, other):
    async def main():
        async with rmlock.Client(address) as client:
            with other.write():
                lock = client.rw_lock(name)
                tasks = [asyncio.create_task(hold(lock.read())) for _ in range(5000)]
                await asyncio.sleep(0)
            await asyncio.gather(*tasks)

    asyncio.run(main())


@pytest.mark.parametrize("timeout", [None, DEADLINE])
def test_grant_that_is_lost_before_use_is_requested_again(lock, address, name, timeout):
    async def main():
        with lock.write():
            task = asyncio.create_task(lock.read(timeout=timeout).acquire_async())
            await asyncio.sleep(0)
        # The loop is blocked, so the task cannot receive its grant, which precedes this one.
        witness = lock.read().acquire()
        rmctl(address, "release", "--force", "--now", "--reason", "test", name)
        assert witness.wait_lost(DEADLINE)
        with pytest.raises(rmlock.Lost):
            witness.release()
        with await task as guard:
            assert guard.is_valid()

    asyncio.run(main())
