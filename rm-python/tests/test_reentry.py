"""The tasks that can reenter their thread's `rlock`. Each Python links its tasks differently."""

from collections.abc import Callable
from pathlib import Path

import pytest

from processes import finish, python

Run = Callable[[str], str]

PRELUDE = """
import asyncio, rmlock
lock = rmlock.Client.local().rlock("a")

async def enters():
    is_acquired = lock.acquire(blocking=False)
    if is_acquired:
        lock.release()
    return is_acquired

async def start_holder():
    async def hold():
        with lock:
            await asyncio.Event().wait()
    task = asyncio.create_task(hold())
    await asyncio.sleep(0)
    return task

async def main():
"""


@pytest.fixture
def run(bare: Path) -> Run:
    """A function that returns the output of the body of a coroutine."""

    def output(body: str) -> str:
        with python(f"{PRELUDE}{body.rstrip()}\nasyncio.run(main())", interpreter=bare) as child:
            return finish(child)

    return output


def test_unrelated_task_is_refused(run: Run) -> None:
    body = """
        holder = await start_holder()
        assert not lock.acquire(blocking=False) and not lock.acquire(timeout=0)
        for timeout in (-1, 5):
            try:
                lock.acquire(timeout=timeout)
            except rmlock.UsageError as error:
                print(error)
    """
    assert run(body).count("async with") == 2


def test_tasks_that_the_holder_starts_can_reenter(run: Run) -> None:
    body = """
        with lock:
            child = await start_holder()
            print(await enters(), *await asyncio.gather(enters()))
    """
    assert run(body) == "True True"


def test_older_task_can_reenter_only_if_the_holder_awaits_it(run: Run) -> None:
    body = """
        for wait in (
            lambda task: task,
            lambda task: asyncio.wait_for(task, 20),
            lambda task: asyncio.wait([task]),
            asyncio.gather,
            asyncio.shield,
        ):
            unrelated, awaited = asyncio.create_task(enters()), asyncio.create_task(enters())
            with lock:
                await wait(awaited)
            print(unrelated.result(), awaited.result())
    """
    assert run(body).splitlines() == ["False True"] * 5


def test_child_of_an_earlier_hold_is_refused(run: Run) -> None:
    body = """
        with lock:
            child = asyncio.create_task(enters())
        with lock:
            await asyncio.sleep(0)
        print(child.result())
    """
    assert run(body) == "False"


def test_child_that_outlasts_the_hold_excludes_its_parent(run: Run) -> None:
    body = """
        with lock:
            child = await start_holder()
        print(await enters())
    """
    assert run(body) == "False"


def test_hold_of_an_ended_task_excludes_no_task_and_covers_none(run: Run) -> None:
    body = """
        async def acquire():
            lock.acquire()
        await (ended := asyncio.create_task(acquire()))
        print(await enters())
        holder = await start_holder()
        print(await enters())
    """
    assert run(body).split() == ["True", "False"]


def test_any_task_of_the_thread_can_release(run: Run) -> None:
    body = """
        async def release():
            lock.release()
        unrelated = asyncio.create_task(release())
        lock.acquire()
        await asyncio.sleep(0)
        print(lock.locked())
    """
    assert run(body) == "False"


def test_hold_around_the_event_loop_covers_its_tasks(run: Run) -> None:
    body = """
        def work():
            with lock:
                print(asyncio.run(enters()))
        await asyncio.to_thread(work)
    """
    assert run(body) == "True"
