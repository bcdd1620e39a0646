"""A server, two agents and the participants in each language. Run the tests with `clients/check`.

A participant takes a command, an address, a lock name and settings of the form KEY=VALUE:

    once      takes the lock, prints "held FENCE" and releases it
    hold      does the same, but waits for a loss or a line of input before the release
    watch     takes the lock, prints "held FENCE", and polls the loss signal without ever yielding.
              It then prints the last time at which the signal showed no loss
    overstay  takes the lock, prints "held FENCE", then "ended" after a loss, and waits for input
    timed     makes a request, prints its milliseconds, and waits for a line of input
    exit      takes the lock with `release_on_exit`, and exits without a release
    many      takes `count` locks, prints "held COUNT", waits for a line of input, releases them all
              and prints "kept COUNT"
    queue     (Go) makes `count` requests, which hold the lock in turn, and prints "served COUNT"
    writer    queries the writer three times, and prints "FENCE LABEL" or "none" each time
    follow    prints "FENCE LABEL" or "none" for each writer
    contend   takes the lock forever. While it holds the lock, it prints
              "held MODE FENCE NOW VALID_FOR", and "end NOW" before the release
    replicate (Rust, Python) is a member of a group with 12 shards, and a candidate for the role of
              the same name, until its input ends. It prints the lines of `contend`, after the
              number of a shard or "leader"

It then prints its outcome: released, busy, lost, canceled, unavailable or "refused ERROR". The
settings are:

    mode, lease_ms, timeout_ms, max_hold_ms   the options of the request
    cancel_ms         cancels the request. Go's `deadline_ms` sets the context's deadline instead
    capacity, units   select a semaphore
    read, write       select several locks. Each character is a suffix of one name, and the
                      participant prints one token for each, starting with `read`
    type=path         selects a path. The participant also prints "PATH TOKEN IS_ANCESTOR" for each
                      level
    name=malformed    appends invalid Unicode to the name
    label=default     sets no label. Otherwise the label is the name
    standby=true      waits as a standby
    api=function      avoids the client object

Times are nanoseconds of CLOCK_MONOTONIC. Python has only `contend` and `replicate`. Rust also has
`hold`, with `capacity` and `units`, or with `write`.
"""

import contextlib
import os
import signal
import sys
import tempfile
import uuid
from pathlib import Path

import pytest

import rmlock
from processes import free_port, running

HERE = Path(__file__).parent
BUILD = Path(os.environ["CLIENTS_BUILD"])
COMMANDS = {
    "go": [BUILD / "contender"],
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", BUILD, "Contender"],
    "node": ["node", HERE / "contender.mjs"],
    "python": [sys.executable, HERE / "contender.py"],
    "rust": [BUILD.parent / "debug/examples/contender"],
}
OVER_HTTP = ["go", "java", "node"]


class Deployment:
    """A server and two agents, which keep their addresses when they restart.

    The first agent serves HTTP on TCP, and the second one on a Unix socket.
    """

    def __init__(self, stack, lease):
        self.stack, self.processes = stack, {}
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.server = f"127.0.0.1:{free_port()}"
        server = ["--listen", self.server, "--data-dir", folder, "--wait-if-empty=false"]
        self.flags = {"server": [*server, "--lease", lease]}
        self.sockets = [f"unix:{folder}/{index}" for index in range(2)]
        self.apis = [f"http://127.0.0.1:{free_port()}", f"unix:{folder}/api"]
        for index, api in enumerate(self.apis):
            self.flags[f"agent-{index}"] = [
                *("--agent", "--name", f"agent-{index}", "--creditor", self.server),
                *("--listen", self.sockets[index], "--lock-api", api.removeprefix("http://")),
                *("--lease", lease, "--drain-timeout", "200ms"),
            ]
        for name in self.flags:
            self.start(name)

    def start(self, name):
        command = running("rmd", "--json", "--log", "off", *self.flags[name])
        self.processes[name] = self.stack.enter_context(command)
        assert self.processes[name].stdout.readline()

    def stop(self, name, how=signal.SIGTERM):
        self.processes[name].send_signal(how)
        self.processes[name].wait()

    def participant(self, language, command, name, *settings, agent=0, address=None, **options):
        if address is None:
            addresses = {"python": self.sockets[agent], "rust": self.server}
            address = addresses.get(language, self.apis[agent])
        started = running(*COMMANDS[language], command, address, name, *settings, **options)
        return self.stack.enter_context(started)


@pytest.fixture
def lease():
    return "3s"


@pytest.fixture
def deployment(lease):
    with contextlib.ExitStack() as stack:
        yield Deployment(stack, lease)


@pytest.fixture
def lock(deployment):
    with rmlock.Client(deployment.server) as client:
        yield client.rw_lock(f'"\\/\t+ {uuid.uuid4().hex}')
