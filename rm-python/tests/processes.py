"""Servers and child processes for the tests and the benchmark. `rmd` must be on the PATH."""

import contextlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import time

import rmlock

# How long to wait for an event that must happen, in seconds.
DEADLINE = 20


@contextlib.contextmanager
def running(*command, **options):
    """Starts a process with pipes, and kills its process group afterward."""
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    with subprocess.Popen(command, process_group=0, **pipes | options) as process:
        try:
            yield process
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def rmd(*flags, listen="127.0.0.1:0"):
    with tempfile.TemporaryDirectory() as folder:
        if "--creditor" not in flags and "--data-dir" not in flags:
            flags += ("--data-dir", folder)
        flags += ("--wait-if-empty=false",)
        with running("rmd", "--json", "--log", "error", "--listen", listen, *flags) as server:
            server.address = json.loads(server.stdout.readline())["address"]
            yield server


def rmctl(address, *arguments):
    command = ["rmctl", "--json", "--endpoints", address, *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout


def python(code, *arguments, interpreter=sys.executable):
    """Starts a script. Its standard error is merged into its output."""
    command = [interpreter, "-u", "-c", textwrap.dedent(code), *arguments]
    return running(*command, stderr=subprocess.STDOUT)


def finish(process):
    """Waits for a process to succeed, and returns the rest of its output."""
    process.stdin.close()
    output = process.stdout.read()
    assert process.wait() == 0, output
    return output.strip()


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


def until(condition):
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, "the condition did not become true"
        time.sleep(0.01)


def is_granted(make_request, timeout=0):
    try:
        with make_request(timeout=timeout):
            return True
    except rmlock.Timeout:
        return False
