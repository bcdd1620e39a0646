"""Programs in five languages contend for one lock, while processes are killed and paused."""

import collections
import os
import random
import signal
import subprocess
import time
import uuid
from typing import NamedTuple

import pytest

from conftest import COMMANDS, OVER_HTTP
from processes import until


class Interval(NamedTuple):
    start: int
    end: int
    mode: str
    fence: int
    language: str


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
            process = deployment.participant(language, "contend", "shared", agent=agent, **options)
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
