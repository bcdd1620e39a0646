"""Clients that hold and contend for locks, and check the guarantees while a test causes faults."""

import contextlib
import json
import select
import subprocess
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor

import yaml

import page
from control_plane import DEADLINE, attempt, until


def example_pod(name, namespace):
    """Returns the page's application, with a command that takes no lock."""
    pod = yaml.safe_load(page.block("Connect an application", "yaml"))
    pod["metadata"] = {"name": name, "namespace": namespace}
    pod["spec"]["containers"][0]["command"] = ["sleep", "infinity"]
    return pod


def direct_pod(name, namespace, secret, endpoints):
    """Returns a pod without an agent, in which rmctl uses a client certificate."""
    pod = example_pod(name, namespace)
    spec, container = pod["spec"], pod["spec"]["containers"][0]
    del spec["initContainers"]
    spec["volumes"] = [{"name": "tls", "secret": {"secretName": secret}}]
    container["volumeMounts"] = [{"name": "tls", "mountPath": "/tls"}]
    container["env"] = [
        {"name": "RM_ENDPOINTS", "value": endpoints},
        {"name": "RM_TLS_CA", "value": "/tls/ca.crt"},
        {"name": "RM_TLS_CERT", "value": "/tls/tls.crt"},
        {"name": "RM_TLS_KEY", "value": "/tls/tls.key"},
    ]
    return pod


def unused_names(count=32):
    """Returns new lock names. With the default count, each member serves some of them."""
    return [uuid.uuid4().hex for _ in range(count)]


class Hold:
    """An `rmctl hold` process."""

    def __init__(self, pod, *arguments):
        command = pod.command("rmctl", "--json", "hold", *arguments)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        self.process = subprocess.Popen(command, text=True, **pipes)

    def has_output(self, timeout=0):
        return bool(select.select([self.process.stdout], [], [], timeout)[0])

    def granted(self):
        """Waits for the locks, and returns the first one's fencing token."""
        assert self.has_output(DEADLINE), "the locks were not granted"
        line = self.process.stdout.readline()
        assert '"held"' in line, line + self.process.communicate()[1]
        return json.loads(line)["locks"][0]["fence"]

    def release(self):
        """Releases the locks, and fails if one was lost."""
        output = self.process.communicate(timeout=DEADLINE)
        assert self.process.returncode == 0, output


def take(pod, *arguments):
    hold = Hold(pod, *arguments)
    hold.granted()
    hold.release()


def is_busy(pod, name):
    return attempt(*pod.command("rmctl", "lock", "-n", name, "--", "echo")).returncode == 1


class Contest:
    """Clients that take turns with locks on all members."""

    def __init__(self):
        self.names, self.fences = unused_names(), []
        self.inside, self.stopping = threading.Lock(), threading.Event()

    def contend(self, pod):
        while not self.stopping.is_set():
            hold = Hold(pod, *self.names)
            fence = hold.granted()
            assert self.inside.acquire(blocking=False), "two clients hold the same locks"
            self.fences.append(fence)
            time.sleep(0.3)  # the work under the locks
            self.inside.release()
            hold.release()


@contextlib.contextmanager
def guarded(clients):
    """Checks that holders keep their locks, and that no lock has two holders, during the block.

    One holder connects directly, and one uses an agent. The other agent waits for their locks.
    """
    first, second = clients.with_agents
    contest, names = Contest(), [unused_names(), unused_names()]
    holders = [Hold(clients.direct, *names[0]), Hold(first, *names[1])]
    for holder in holders:
        holder.granted()
    waiters = [Hold(second, *it) for it in names]
    with ThreadPoolExecutor() as pool:
        contenders = [pool.submit(contest.contend, pod) for pod in (first, second)]

        def wait_for_turns():
            turns = len(contest.fences) + 2
            until(lambda: len(contest.fences) >= turns or any(it.done() for it in contenders))

        try:
            wait_for_turns()
            yield
            wait_for_turns()
        finally:
            contest.stopping.set()
        for contender in contenders:
            contender.result()
    assert contest.fences == sorted(set(contest.fences)), "a fencing token did not increase"
    for holder, waiter in zip(holders, waiters, strict=True):
        was_granted = waiter.has_output()
        holder.release()
        assert not was_granted, "a held lock was granted again"
        waiter.granted()
        waiter.release()
