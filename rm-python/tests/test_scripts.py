"""Plain scripts in a bare interpreter exit, and leave their lock in the documented state."""

import contextlib
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from subprocess import STDOUT, Popen
from typing import Any

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, python, rmctl, rmd, running

Holder = Callable[..., Any]

PRELUDE = """
import signal, sys, time, rmlock
# A shell starts its background jobs with this signal ignored.
signal.signal(signal.SIGINT, signal.default_int_handler)
client, name = rmlock.Client(sys.argv[1]), sys.argv[2]
"""
FORMS = {
    "block": "with client.rw_lock(name).write() as guard: ",
    "unreleased": "lock = client.lock(name); lock.acquire(); guard = lock.guard; ",
}


@pytest.fixture(params=FORMS)
def holder(request: pytest.FixtureRequest, bare: Path, address: str, name: str) -> Holder:
    """A function that starts a script, which runs `work` under the lock."""

    @contextlib.contextmanager
    def start(work: str, server: str = address) -> Iterator[Popen[str]]:
        code = f"{PRELUDE}{FORMS[request.param]}print('holding'); {work}"
        with python(code, server, name, interpreter=bare) as child:
            assert child.stdout.readline() == "holding\n"
            yield child

    return start


def test_long_hold(holder: Holder, other: rmlock.RwLock) -> None:
    with holder("time.sleep(3); guard.check()") as child:
        assert child.wait(DEADLINE) == 0
        assert finish(child) == ""
    assert is_granted(other.write)


def test_server_restart(holder: Holder, folder: str, name: str) -> None:
    flags = ("--lease", "5m", "--data-dir", folder)
    work = "input(); client.lock('probe').acquire(); print('back'); input(); guard.check()"
    with rmd(*flags) as first, holder(work, first.address) as child:
        first.kill()
        first.wait()
        assert first.address in child.stdout.readline()

        with rmd(*flags, listen=first.address), rmlock.Client(first.address) as client:
            print(file=child.stdin, flush=True)
            assert "back\n" in child.stdout
            assert not is_granted(client.rw_lock(name).write)

            print(file=child.stdin, flush=True)
            assert child.wait(DEADLINE) == 0
            assert is_granted(client.rw_lock(name).write)


def test_lost_lock(holder: Holder, address: str, name: str, other: rmlock.RwLock) -> None:
    with holder("input(); guard.check()") as child:
        rmctl(address, "release", "--force", "--now", "--reason", "test", name)
        assert name in child.stdout.readline()

        print(file=child.stdin, flush=True)
        assert child.wait(DEADLINE) == 1
        assert "rmlock.Lost" in child.stdout.read()
    assert is_granted(other.write, DEADLINE)


def test_exception(holder: Holder, other: rmlock.RwLock) -> None:
    with holder("raise KeyError") as child:
        assert child.wait(DEADLINE) == 1
        assert child.stdout.read().endswith("KeyError\n")
    assert is_granted(other.write)


def test_ctrl_c(holder: Holder, other: rmlock.RwLock) -> None:
    # Python can miss a signal that arrives just before a long blocking call.
    with holder("[time.sleep(0.1) for _ in range(600)]") as child:
        child.send_signal(signal.SIGINT)
        assert child.wait(DEADLINE) == -signal.SIGINT
    assert is_granted(other.write)


def test_background_thread_imports_nothing(
    bare: Path, address: str, name: str, tmp_path: Path
) -> None:
    code = """
sys.addaudithook(lambda event, details: event == "import" and print("imported", details[0]))
with client.lock(name), client.lock(name): pass
"""
    (tmp_path / "job.py").write_text(PRELUDE + code)
    with running(bare, "-u", tmp_path / "job.py", address, name, stderr=STDOUT) as child:
        assert child.stdout.readline().startswith("possible deadlock")
        assert "job.py" in child.stdout.readline()
        assert "with client.lock(name)" in child.stdout.readline()
