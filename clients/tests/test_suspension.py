"""A hold's deadline counts the time during which the machine is suspended.

A test cannot suspend the machine. Each participant gets a private `/proc/uptime` instead, which the
test advances. The participant's monotonic clock and timers then lag behind, as after a suspension.
"""

import os
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from conftest import COMMANDS, OVER_HTTP, Deployment
from processes import DEADLINE, finish, running

# No timer of this lease expires during a test.
pytestmark = pytest.mark.parametrize("lease", ["5m"])

UNSHARE = ["unshare", "--map-root-user", "--mount"]


@pytest.fixture
def uptime(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Path]:
    """A file without a length, like the kernel's, or else a regular file.

    The name of a thread is such a file, and this process can write it.
    """
    done = threading.Event()
    thread = threading.Thread(target=done.wait)
    thread.start()

    is_regular = getattr(request, "param", None) == "regular"
    name = Path(f"/proc/{os.getpid()}/task/{thread.native_id}/comm")
    path = tmp_path / "uptime" if is_regular else name
    path.write_text("1000.00 0.00")
    yield path

    done.set()
    thread.join()


@pytest.fixture(params=OVER_HTTP)
def holder(request: pytest.FixtureRequest, deployment: Deployment, uptime: Path) -> Iterator[Any]:
    """A participant that holds a lock, and only waits for its loss or for input."""
    if subprocess.run([*UNSHARE, "true"], check=False).returncode != 0:
        pytest.skip("this machine does not allow user namespaces")

    mount = ["sh", "-c", 'mount --bind "$0" /proc/uptime && exec "$@"', uptime]
    hold = [*COMMANDS[request.param], "hold", deployment.apis[0], "a", "lease_ms=300000"]
    with running(*UNSHARE, *mount, *hold) as participant:
        assert participant.stdout.readline().startswith("held")
        yield participant


def suspend(uptime: Path, seconds: int) -> None:
    # The participant must never read an empty file.
    with uptime.open("r+") as file:
        file.write(f"{1000 + seconds}.00 0.00")


def test_suspension_beyond_the_deadline_ends_the_hold(holder: Any, uptime: Path) -> None:
    suspend(uptime, 400)
    holder.wait(DEADLINE)
    assert holder.stdout.read() == "lost\n"


def test_hold_survives_a_shorter_suspension(holder: Any, uptime: Path) -> None:
    suspend(uptime, 100)
    with pytest.raises(subprocess.TimeoutExpired):
        holder.wait(1.5)

    holder.stdin.write("\n")
    assert finish(holder) == "released"


@pytest.mark.parametrize("uptime", ["regular"], indirect=True)
def test_file_that_could_block_is_not_read(holder: Any, uptime: Path) -> None:
    suspend(uptime, 400)
    holder.stdin.write("\n")
    assert finish(holder) == "released"
