"""Nothing delays a program that stops after a loss, and its exit frees no lock that is in use."""

import signal
from collections.abc import Callable
from typing import Any

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, python, rmctl, rmd

Script = Callable[..., Any]


def test_blocked_log_handler_delays_no_wait_and_no_os_exit(
    script: Script, address: str, name: str
) -> None:
    code = f"""
        import logging
        class Blocked(logging.Handler):
            def handle(self, record):
                threading.Event().wait()
        logging.getLogger().addHandler(Blocked())
        guard = lock.write().acquire()
        print("holding")
        guard.wait_lost()
        # Each client queues a warning about its lease, even if the loss was already logged.
        for _ in range(3):
            rmlock.Client({address!r}, lease=600).connect()
        os._exit(0)
    """
    with script(code) as child:
        assert child.stdout.readline() == "holding\n"
        rmctl(address, "release", "--force", "--now", "--reason", "test", name)
        assert child.wait(DEADLINE) == 0


@pytest.mark.parametrize("patch", ["", "from gevent import monkey; monkey.patch_all()"])
@pytest.mark.parametrize("statement", ["pass", "guard = lock.write().acquire()"])
def test_no_other_thread_runs_during_os_exit(patch: str, statement: str) -> None:
    code = f"""
        {patch}
        import os, sys, threading, time, rmlock
        client = rmlock.Client(sys.argv[1], cache=True)
        lock = client.rw_lock("a")
        lock.write().acquire().release()
        {statement}
        def work():
            while True:
                time.sleep(0.001)
                if is_exiting:
                    os.write(1, b"worked")
        is_exiting = False
        threading.Thread(target=work, daemon=True).start()
        # The main thread now gives up the GIL only when it blocks.
        sys.setswitchinterval(60)
        print("ready")
        sys.stdin.read()
        is_exiting = True
        os._exit(0)
    """
    with rmd("--lease", "5m") as server, python(code, server.address) as child:
        assert child.stdout.readline() == "ready\n"
        server.send_signal(signal.SIGSTOP)
        assert finish(child) == ""


def test_interpreter_exit_does_not_wait_for_a_lost_guard(
    script: Script, address: str, name: str
) -> None:
    code = """
        import logging
        logging.disable()
        guard = lock.write().acquire()
        print("holding")
        guard.wait_lost()
        time.sleep = lambda seconds: print("slept")
    """
    with script(code) as child:
        assert child.stdout.readline() == "holding\n"
        rmctl(address, "release", "--force", "--reason", "test", name)
        assert finish(child) == ""


def test_os_exit_after_the_release_of_a_revoked_guard_returns_the_lock(
    script: Script, address: str, name: str, other: rmlock.RwLock
) -> None:
    code = """
        guard = lock.write().acquire()
        print("holding")
        while guard.is_valid():
            pass
        try:
            guard.release()
        except rmlock.Lost:
            os._exit(0)
    """
    with script(code) as child:
        assert child.stdout.readline() == "holding\n"
        rmctl(address, "release", "--force", "--reason", "test", name)
        finish(child)
    assert is_granted(other.write, DEADLINE)


def test_os_exit_does_not_free_the_lock_of_a_live_guard(
    script: Script, other: rmlock.RwLock
) -> None:
    with script("guard = lock.write().acquire(); os._exit(0)") as child:
        finish(child)
    assert not is_granted(other.write, 0.3)
