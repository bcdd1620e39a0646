"""Waiters close their file descriptors, and work when none is available."""

import pytest

from processes import DEADLINE, finish, is_granted

EXHAUST = """
import contextlib, resource
def exhaust():
    resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
    with contextlib.suppress(OSError):
        while True:
            os.dup(0)
"""


def test_killed_greenlet_closes_its_descriptor(script):
    code = """
        with lock.write():
            before = len(os.listdir("/dev/fd"))
            # The native thread may not have closed the descriptor of the first wait yet.
            waiters = [gevent.spawn(lock.write().acquire) for _ in range(11)]
            while len(os.listdir("/dev/fd")) < before + 10:
                gevent.sleep(0)
            gevent.killall(waiters)
            assert len(os.listdir("/dev/fd")) <= before
    """
    with script(code, before="import gevent.monkey; gevent.monkey.patch_all()") as child:
        finish(child)


def test_canceled_task_closes_its_descriptor(script):
    code = """
        async def main():
            before = len(os.listdir("/dev/fd"))
            task = asyncio.create_task(lock.write().acquire_async())
            await asyncio.sleep(0)
            task.cancel()
            await asyncio.wait([task])
            assert len(os.listdir("/dev/fd")) <= before
        with lock.write():
            asyncio.run(main())
    """
    with script(code, before="import asyncio") as child:
        finish(child)


@pytest.mark.parametrize("call", ["guard.wait_lost(0.1)", "await guard.wait_lost_async(0.1)"])
def test_wait_needs_no_descriptor(script, call):
    code = f"""
        import asyncio
        async def main():
            with lock.write() as guard:
                exhaust()
                print({call})
        asyncio.run(main())
    """
    with script(code, before=EXHAUST) as child:
        assert finish(child) == "False"


def test_exit_returns_the_cache_without_a_descriptor(script, other):
    with script("lock.write().acquire().release(); exhaust()", before=EXHAUST) as child:
        assert finish(child) == ""
    assert is_granted(other.write, DEADLINE)
