"""A normal exit frees the held locks, but only when no code can work under them."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, python

Script = Callable[..., Any]

HOLD = "client.lock(lock.name).acquire()\n"
GEVENT = "from gevent import monkey; monkey.patch_all()"
EVENTLET = "import eventlet; eventlet.monkey_patch()"


@pytest.mark.parametrize(
    "code",
    [
        "[client.rlock(lock.name).acquire() for _ in range(2)]",
        "import asyncio; asyncio.run(client.async_lock(lock.name).acquire())",
        "client.lock_all(write=[lock.name]).__enter__()",
        f"{HOLD}client.close(0)\nwith client: pass",
        f"import atexit\n@atexit.register\ndef hold(): {HOLD}",
        f"{HOLD}import gevent; gevent.get_hub().threadpool.apply(int)",
    ],
    ids=["nested", "task", "group", "reopened", "handler", "idle-pool"],
)
def test_exit_frees_the_lock(script: Script, other: rmlock.RwLock, code: str) -> None:
    with script(code) as child:
        finish(child)
    assert is_granted(other.write, DEADLINE)


def test_exit_frees_a_tooz_lock(address: str, name: str, other: rmlock.RwLock) -> None:
    code = f"""
        from tooz import coordination
        coordinator = coordination.get_coordinator("rm://{address}", b"test")
        coordinator.start()
        coordinator.get_lock(b"{name}").acquire()
    """
    with python(code) as child:
        finish(child)
    assert is_granted(other.write, DEADLINE)


@pytest.mark.parametrize("patch", [GEVENT, EVENTLET], ids=["gevent", "eventlet"])
@pytest.mark.parametrize("first", ["pass", "import rmlock"])
def test_patched_script_exits_after_a_warning(
    script: Script, other: rmlock.RwLock, first: str, patch: str
) -> None:
    code = f"{HOLD}import select; select.select([sys.stdin], [], [])"
    with script(code, settings="lease=600", before=f"{first}; {patch}") as child:
        assert any("instead of 600s" in line for line in child.stdout)
        child.stdin.write("\n")
        assert finish(child) == ""
    assert is_granted(other.write, DEADLINE)


@pytest.mark.parametrize(
    "statement",
    ["atexit.register(work)", "job = type('Job', (), {'__del__': staticmethod(work)})()"],
    ids=["handler", "destructor"],
)
def test_cleanup_runs_under_the_lock(
    bare: Path, address: str, name: str, other: rmlock.RwLock, statement: str
) -> None:
    code = f"""
        import atexit, os
        def work(read=os.read, write=os.write):
            write(1, b"working\\n")
            read(0, 1)
        {statement}
        import rmlock
        rmlock.Client({address!r}).lock({name!r}).acquire()
    """
    with python(code, interpreter=bare) as child:
        assert child.stdout.readline() == "working\n"
        assert not is_granted(other.write)
        assert finish(child) == ""
    assert is_granted(other.write)


@pytest.mark.parametrize("patch", ["", GEVENT, EVENTLET], ids=["native", "gevent", "eventlet"])
def test_daemon_thread_keeps_the_lock(script: Script, other: rmlock.RwLock, patch: str) -> None:
    code = f"{HOLD}threading.Thread(target=time.sleep, args=[600], daemon=True).start()"
    with script(code, before=patch) as child:
        finish(child)
    assert not is_granted(other.write, 0.1)


def test_low_level_thread_keeps_the_lock(script: Script, other: rmlock.RwLock) -> None:
    code = f"""
        import _thread
        started = threading.Event()
        _thread.start_new_thread(lambda: (started.set(), time.sleep(600)), ())
        started.wait()
        {HOLD}
    """
    with script(code) as child:
        finish(child)
    assert not is_granted(other.write, 0.1)


def test_last_exit_handler_can_stop_a_daemon_thread(script: Script, other: rmlock.RwLock) -> None:
    code = f"""
        stop = threading.Event()
        worker = threading.Thread(target=stop.wait, daemon=True)
        worker.start()
        {HOLD}
    """
    handler = "import atexit; atexit.register(lambda: (stop.set(), worker.join()))"
    with script(code, before=handler) as child:
        finish(child)
    assert is_granted(other.write, DEADLINE)


def test_lock_stays_without_reclaim_on_exit(script: Script, other: rmlock.RwLock) -> None:
    with script(HOLD, settings="reclaim_on_exit=False") as child:
        finish(child)
    assert not is_granted(other.write, 0.1)


def test_forked_child_frees_only_its_own_lock(script: Script, other: rmlock.RwLock) -> None:
    code = f"""
        {HOLD}
        second = client.lock(lock.name + b"/second")
        if os.fork() == 0:
            second.acquire()
            sys.exit()
        os.wait()
        print(second.acquire(blocking=False))
        sys.stdin.read()
    """
    with script(code, before="import warnings; warnings.simplefilter('ignore')") as parent:
        assert parent.stdout.readline() == "True\n"
        assert not is_granted(other.write)
