"""Losses, outages and mistakes are visible with Python's default settings."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Any

import pytest

import rmlock
from processes import DEADLINE, finish, python, rmd, until


@pytest.mark.parametrize(
    ("code", "text"),
    [
        ("guard = lock.write().acquire(); del guard", "garbage collected"),
        ("lock.write()", "never used"),
    ],
)
def test_statement_that_protects_nothing_is_reported(script, code, text):
    with script(code) as child:
        output = finish(child)
    assert output.startswith("<string>:5:")
    assert text in output


def test_outage_and_loss_are_logged_without_a_call(caplog):
    with rmd("--lease", "2s") as server:
        guard = rmlock.Client(server.address).rw_lock("a").write().acquire()
    until(lambda: all(it in caplog.text for it in ("reconnecting", "jeopardy", "lease ran out")))
    with pytest.raises(rmlock.Lost):
        guard.release()


def test_lease_above_that_of_the_server_is_logged(address, caplog):
    with rmlock.Client(address, lease=600):
        until(lambda: "instead of 600s" in caplog.text)


@pytest.mark.parametrize(
    "request_",
    [
        "client.rw_lock(lock.name).write(label='outer')",
        "client.semaphore(lock.name, 3).permit(2, label='outer')",
        "client.path_lock(lock.name).write(label='outer')",
        "client.typed_lock(lock.name, 'dlm').request('EX', label='outer')",
    ],
)
def test_thread_that_waits_for_itself_is_reported(script, request_):
    with script(f"with {request_}, {request_}: pass") as child:
        line = child.stdout.readline()
    assert "possible deadlock" in line
    assert "outer" in line.partition("holds")[2]


@pytest.mark.parametrize("keyword", ["with", "async with"])
def test_task_is_advised_to_use_async_with(script: Callable[..., Any], keyword: str) -> None:
    code = f"""
        import asyncio
        async def main():
            {keyword} lock.write(), lock.write(): pass
        asyncio.run(main())
    """
    with script(code) as child:
        line = child.stdout.readline()
    assert "`async with`" in line
    assert "client.rlock" not in line


def test_only_the_task_that_holds_the_lock_is_reported(caplog):
    async def main():
        client = rmlock.Client.local()
        own, foreign = client.rw_lock("own"), client.rw_lock("foreign")
        async with foreign.write(), own.write():
            waiter = asyncio.create_task(foreign.write().acquire_async())
            await asyncio.sleep(0)
            while "possible deadlock" not in caplog.text:
                with contextlib.suppress(rmlock.Timeout):
                    await own.write(timeout=2).acquire_async()
            waiter.cancel()

    asyncio.run(main())
    assert "'own'" in caplog.text
    assert "foreign" not in caplog.text.partition("\n")[0]


def test_worker_that_ends_with_os_exit_disconnects(script, other):
    with script("lock.write().acquire().release(); os._exit(0)") as child:
        assert finish(child) == ""
    other.write(timeout=DEADLINE).acquire().release()


def test_closed_descriptors_cause_no_panic():
    code = """
        import os, sys, rmlock
        client = rmlock.Client(sys.argv[1])
        client.connect()
        os.closerange(3, 1024)
        sys.stdin.read()
    """
    with rmd("--lease", "2s") as server, python(code, server.address) as child:
        while "closed the file descriptors" not in (line := child.stdout.readline()):
            assert line
            assert "panicked" not in line
