"""Rust and Python share a group, and lead in turn with the shell, while processes fail."""

import collections
import os
import random
import signal
import sys
import time
import uuid

import pytest

from conftest import OVER_HTTP
from intervals import check_exclusion, read_intervals
from processes import rmctl, running, until

SHARDS = [str(shard) for shard in range(12)]
# A job cannot read its validity, because `rmctl lock` ends it in time.
JOB = """
import os, time
for _ in range(4):
    print("leader held write", os.environ["RM_FENCE"], time.monotonic_ns(), 1, flush=True)
    time.sleep(0.05)
"""
SHELL_LEADER = """
while true; do
    rmctl --endpoints "$0" lock --standby --label shell service -- "$1" -Sc "$2"
    echo "leader end $3"
done
"""


class Fleet:
    """The replicas, by their language and a number, and the intervals that they have reported."""

    def __init__(self, deployment, folder):
        self.deployment, self.folder = deployment, folder
        self.logs, self.intervals = {}, collections.defaultdict(list)

    def start(self, name):
        language, number = name.split("-")
        self.logs[name] = self.folder / uuid.uuid4().hex
        with self.logs[name].open("w") as log:
            if language == "shell":
                arguments = [self.deployment.server, sys.executable, JOB, str(2**62)]
                command = running("sh", "-c", SHELL_LEADER, *arguments, stdout=log)
                process = self.deployment.stack.enter_context(command)
            else:
                options = {"agent": int(number), "stdout": log}
                process = self.deployment.participant(language, "replicate", "service", **options)
        self.deployment.processes[name] = process

    def stop(self, name, how):
        process, died_at = self.deployment.processes[name], time.monotonic_ns()
        assert process.poll() is None, f"{name} has crashed"
        if how == "stop":
            process.stdin.close()
            assert process.wait() == 0
        else:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

        for resource, lines in self.lines(name).items():
            self.intervals[resource] += read_intervals(name.split("-")[0], lines, died_at)

    def lines(self, name, offset=0):
        """Returns the lines that a replica has written after `offset`, for each resource."""
        lines = collections.defaultdict(list)
        for line in self.logs[name].read_text()[offset:].splitlines(keepends=True):
            resource, _, rest = line.partition(" ")
            lines[resource].append(rest)
        return lines

    def settle(self):
        """Waits until each replica has led, each member has a shard, and each shard an owner."""
        offsets = {name: log.stat().st_size for name, log in self.logs.items()}

        def is_settled():
            owned = {name: set(self.lines(name, offset)) for name, offset in offsets.items()}
            members = [it for name, it in owned.items() if not name.startswith("shell")]
            return (
                all("leader" in resources for resources in owned.values())
                and all(len(resources) > 1 for resources in members)
                and set().union(*members) >= set(SHARDS)
            )

        until(is_settled)


def test_roles_and_shards_have_one_owner_under_faults(deployment, tmp_path):
    seed = int(os.environ.get("RM_SEED", random.getrandbits(32)))
    print(f"RM_SEED={seed}")
    choices, fleet = random.Random(seed), Fleet(deployment, tmp_path)
    members = ["python-0", "python-1", "rust-0", "rust-1"]
    for name in [*members, "shell-0"]:
        fleet.start(name)

    faults = [(name, choices.choice(["kill", "pause", "stop"])) for name in members]
    faults += [("shell-0", "kill"), ("server", "kill"), ("agent-0", "restart")]
    for name, how in choices.sample(faults, len(faults)) * int(os.environ.get("RM_ROUNDS", "1")):
        fleet.settle()
        if how == "pause":
            deployment.processes[name].send_signal(signal.SIGSTOP)
            time.sleep(3.5)  # Longer than the lease.
            deployment.processes[name].send_signal(signal.SIGCONT)
        elif name in fleet.logs:
            fleet.stop(name, how)
            fleet.start(name)
        else:
            deployment.stop(name, signal.SIGKILL if how == "kill" else signal.SIGTERM)
            deployment.start(name)

    fleet.settle()
    for name in fleet.logs:
        fleet.stop(name, "kill")
    for resource in ["leader", *SHARDS]:
        check_exclusion(fleet.intervals[resource])


@pytest.mark.parametrize("language", OVER_HTTP)
def test_standby_is_not_counted_as_a_waiter(deployment, lock, language):
    name = lock.name.decode()
    with lock.write():
        standby = deployment.participant(language, "once", name, "standby=true")
        until(lambda: '"standbys":[{' in rmctl(deployment.server, "why", name))
        assert '"waiting":0' in rmctl(deployment.server, "why", name)
    assert standby.stdout.readline().startswith("held")
