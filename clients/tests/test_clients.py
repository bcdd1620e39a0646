"""The clients of all languages, against real servers. Run it with `clients/check`.

A participant takes a command, an address and a lock name:

    try, hold, cancel   makes one request, and prints "held FENCE" and its outcome
    malformed           does the same, but appends invalid Unicode to the name
    contend             takes the lock forever. While it holds the lock, it prints
                        "held MODE FENCE NOW VALID_FOR", and "end NOW" before the release

Times are nanoseconds of CLOCK_MONOTONIC. Go, Java and Node use the HTTP API.
"""

import collections
import contextlib
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
import uuid
from pathlib import Path
from typing import NamedTuple

import pytest

import rmlock
from processes import finish, free_port, rmctl, running, until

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


class Interval(NamedTuple):
    start: int
    end: int
    mode: str
    fence: int
    language: str


class Deployment:
    """A server and two agents, which keep their addresses when they restart."""

    def __init__(self, stack, lease):
        self.stack, self.processes = stack, {}
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        self.server = f"127.0.0.1:{free_port()}"
        self.flags = {"server": ["--listen", self.server, "--data-dir", folder, "--lease", lease]}
        self.sockets = [f"unix:{folder}/{index}" for index in range(2)]
        self.apis = [f"127.0.0.1:{free_port()}" for _ in range(2)]
        for index in range(2):
            self.flags[f"agent-{index}"] = [
                *("--agent", "--name", f"agent-{index}", "--creditor", self.server),
                *("--listen", self.sockets[index], "--lock-api", self.apis[index]),
                *("--lease", lease, "--drain-timeout", "200ms"),
            ]
        for name in self.flags:
            self.start(name)

    def start(self, name):
        command = running("rmd", "--json", "--log", "off", *self.flags[name])
        self.processes[name] = self.stack.enter_context(command)
        assert self.processes[name].stdout.readline()

    def participant(self, language, command, name, agent=0, **options):
        address = {"python": self.sockets[agent], "rust": self.server}
        address = address.get(language, f"http://{self.apis[agent]}")
        started = running(*COMMANDS[language], command, address, name, **options)
        return self.stack.enter_context(started)


@pytest.fixture
def deployment():
    with contextlib.ExitStack() as stack:
        yield Deployment(stack, "3s")


@pytest.fixture
def lock(deployment):
    with rmlock.Client(deployment.server) as client:
        yield client.rw_lock(f'"\\/\t{uuid.uuid4().hex}')


@pytest.mark.parametrize("language", OVER_HTTP)
def test_try_is_refused_only_while_the_lock_is_held(deployment, lock, language):
    def attempt():
        return finish(deployment.participant(language, "try", lock.name.decode())).split()

    with lock.write() as guard:
        assert attempt() == ["busy"]
    held, fence, released = attempt()
    assert (held, released) == ("held", "released")
    assert int(fence) > guard.fence


@pytest.mark.parametrize("language", OVER_HTTP)
def test_name_that_is_not_unicode_is_refused(deployment: Deployment, language: str) -> None:
    outcome = finish(deployment.participant(language, "malformed", "name"))
    assert outcome.startswith("error")
    assert "UTF-8" in outcome or "hex escape" in outcome


@pytest.mark.parametrize("language", OVER_HTTP)
def test_canceled_request_is_withdrawn(deployment, lock, language):
    with lock.read():
        waiter = deployment.participant(language, "cancel", lock.name.decode())
        assert finish(waiter) == "canceled"
        with lock.read(timeout=1):
            pass


@pytest.mark.parametrize("language", OVER_HTTP)
def test_hold_outlasts_its_lease_until_the_agent_stops_answering(deployment, lock, language):
    holder = deployment.participant(language, "hold", lock.name.decode())
    fence = int(holder.stdout.readline().split()[1])
    assert (lock.writer().label, lock.writer().fence) == (lock.name.decode(), fence)
    with pytest.raises(rmlock.Timeout):
        lock.write(timeout=2.5).acquire()
    assert holder.poll() is None
    deployment.processes["agent-0"].send_signal(signal.SIGSTOP)
    assert finish(holder) == "lost"


@pytest.mark.parametrize("language", OVER_HTTP)
def test_waiting_request_survives_a_restart_of_the_agent(deployment, lock, language):
    with lock.write():
        waiter = deployment.participant(language, "hold", lock.name.decode())
        until(lambda: '"waits"' in rmctl(deployment.server, "show", lock.name.decode()))
        deployment.processes["agent-0"].kill()
        deployment.processes["agent-0"].wait()
        deployment.start("agent-0")
    assert waiter.stdout.readline().startswith("held")


def read_intervals(language, lines, died_at):
    """Returns the time during which each hold was, or would have been, relied on."""
    holds, is_open = [], False
    for words in (line.split() for line in lines if line.endswith("\n")):
        if words[0] == "end":
            if is_open:
                holds[-1] = holds[-1]._replace(end=min(holds[-1].end, int(words[1])))
            is_open = False
        elif int(words[4]) > 0:
            fence, now, valid_for = map(int, words[2:])
            start, end = holds.pop()[:2] if is_open else (now, 0)
            holds.append(Interval(start, max(end, now + valid_for), words[1], fence, language))
            is_open = True
    if is_open and language == "python":
        # The agent sees the exit of a process on its Unix socket.
        holds[-1] = holds[-1]._replace(end=min(holds[-1].end, died_at))
    return [hold for hold in holds if hold.start < hold.end]


def test_five_languages_exclude_each_other_under_faults(deployment, tmp_path):
    seed = int(os.environ.get("RM_SEED", random.getrandbits(32)))
    print(f"RM_SEED={seed}")
    choices, intervals, faults, logs = random.Random(seed), [], collections.Counter(), {}

    def start(language):
        logs[language] = tmp_path / uuid.uuid4().hex
        with logs[language].open("w") as log:
            agent, options = choices.randrange(2), {"stdout": log, "stderr": subprocess.DEVNULL}
            process = deployment.participant(language, "contend", "shared", agent, **options)
        deployment.processes[language] = process

    def stop(name, how):
        process, died_at = deployment.processes[name], time.monotonic_ns()
        assert process.poll() is None, f"{name} has crashed"
        process.send_signal(how)
        process.wait()
        if name in COMMANDS:
            with logs[name].open() as log:
                intervals.extend(read_intervals(name, log, died_at))

    def progress():
        sizes = {language: log.stat().st_size for language, log in logs.items()}
        until(lambda: all(logs[it].stat().st_size > size for it, size in sizes.items()))

    for language in COMMANDS:
        start(language)
    servers = [(name, how) for name in ["server", "agent-0"] for how in ["kill", "pause"]]
    callers = [(name, choices.choice(["kill", "pause"])) for name in COMMANDS]
    plan = [*servers, ("agent-1", "restart"), *callers]
    for name, how in choices.sample(plan, len(plan)) * int(os.environ.get("RM_ROUNDS", "1")):
        progress()
        faults[how] += 1
        if how == "pause":
            deployment.processes[name].send_signal(signal.SIGSTOP)
            time.sleep(1.5 if name in OVER_HTTP else 3.5)  # Longer than the lease.
            deployment.processes[name].send_signal(signal.SIGCONT)
        else:
            stop(name, signal.SIGKILL if how == "kill" else signal.SIGTERM)
            (start if name in COMMANDS else deployment.start)(name)
    progress()
    for language in COMMANDS:
        stop(language, signal.SIGKILL)
    print(dict(faults), collections.Counter(hold.language for hold in intervals))
    check_exclusion(intervals)


def check_exclusion(intervals):
    latest = {"read": None, "write": None}
    highest = {"read": 0, "write": 0}
    for hold in sorted(intervals):
        for mode in ["write"] if hold.mode == "read" else ["read", "write"]:
            assert latest[mode] is None or latest[mode].end <= hold.start, (latest[mode], hold)
            assert highest[mode] < hold.fence, hold
        if latest[hold.mode] is None or latest[hold.mode].end < hold.end:
            latest[hold.mode] = hold
        highest[hold.mode] = max(highest[hold.mode], hold.fence)


def test_overlap_is_detected():
    with pytest.raises(AssertionError):
        check_exclusion([Interval(0, 9, "read", 2, "go"), Interval(5, 6, "write", 3, "java")])
