"""Programs in five languages contend for one lock, while processes are killed and paused."""

import collections
import os
import random
import signal
import subprocess
import time
import uuid

import pytest

from conftest import COMMANDS, OVER_HTTP
from intervals import Interval, check_exclusion, read_intervals
from processes import until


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


def test_overlap_is_detected():
    with pytest.raises(AssertionError):
        check_exclusion([Interval(0, 9, "read", 2, "go"), Interval(5, 6, "write", 3, "java")])
