"""Shared fixtures. The server's lease outlasts each test, so an expiry cannot hide a leak."""

import os
import shutil
import socket
import subprocess
import tempfile
import textwrap
import uuid
from pathlib import Path

import pytest

import rmlock
from processes import python, rmd


@pytest.fixture(scope="session")
def address():
    with rmd("--lease", "5m") as server:
        yield server.address


@pytest.fixture(scope="session", params=["python3.10", "python3.15"])
def bare(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The oldest or the newest supported interpreter, with no package other than `rmlock`."""
    if not shutil.which(request.param) and "CI" not in os.environ:
        pytest.skip(f"{request.param} is not installed: run `.ci/install python`")

    home = tmp_path_factory.mktemp("bare")
    program = os.path.realpath(shutil.which(request.param) or request.param)
    subprocess.run([program, "-m", "venv", "--without-pip", home], check=True)
    (packages,) = home.glob("lib/*/site-packages")
    (packages / "rmlock").symlink_to(Path(rmlock.__file__).parent)

    interpreter = home / "bin/python"
    probe = "import sys; assert 'threading' not in sys.modules"
    subprocess.run([interpreter, "-c", probe], check=True)
    return interpreter


@pytest.fixture
def dead_address():
    """A port that this process owns and that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield f"127.0.0.1:{reserved.getsockname()[1]}"


@pytest.fixture
def folder():
    """A directory whose path is short enough for a Unix socket."""
    with tempfile.TemporaryDirectory() as path:
        yield path


@pytest.fixture
def name():
    return uuid.uuid4().hex


@pytest.fixture(params=[False, True], ids=["uncached", "cached"])
def client(request, address):
    with rmlock.Client(address, name="first", cache=request.param) as client:
        yield client


@pytest.fixture
def lock(client, name):
    """A lock that was used before, so that a caching client takes the fast path."""
    lock = client.rw_lock(name)
    lock.write().acquire().release()
    return lock


@pytest.fixture
def other(address, name):
    """The same lock through a second client."""
    with rmlock.Client(address, name="second") as client:
        yield client.rw_lock(name)


@pytest.fixture
def script(address, name):
    """A function that starts a script in which `client` and `lock` are defined."""

    def start(code, settings="cache=True", before=""):
        lines = [
            before,
            "import os, signal, sys, threading, time, rmlock",
            f"client = rmlock.Client({address!r}, {settings})",
            f"lock = client.rw_lock({name!r})",
            textwrap.dedent(code),
        ]
        return python("\n".join(lines))

    return start
