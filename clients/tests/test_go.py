"""The behavior that only the Go client has."""

import signal
import time

import pytest


def after_deadline(deployment, lock):
    """Returns whether the error is ErrUnavailable, whether it is retryable, and its text."""
    caller = deployment.participant("go", "once", lock.name.decode(), "deadline_ms=1000")
    word, *details = caller.stdout.read().strip().split(" ", 3)
    assert word == "deadline"
    return details


def test_deadline_on_a_busy_lock_is_only_a_deadline(deployment, lock):
    with lock.write():
        assert after_deadline(deployment, lock) == ["false", "false", "context deadline exceeded"]


def test_deadline_carries_the_failure_of_a_missing_agent(deployment, lock):
    deployment.stop("agent-0")
    is_unavailable, is_retryable, text = after_deadline(deployment, lock)
    assert (is_unavailable, is_retryable) == ("true", "false")
    assert "connection refused" in text


def test_deadline_carries_the_failure_of_a_stalled_agent(deployment, lock):
    deployment.processes["agent-0"].send_signal(signal.SIGSTOP)
    assert after_deadline(deployment, lock)[0] == "true"


@pytest.mark.parametrize("lease", ["15s"])
def test_thousands_of_waiters_for_one_lock_are_all_served(deployment, lock):
    with lock.write():
        waiters = deployment.participant("go", "queue", lock.name.decode(), "count=3000")
        time.sleep(12)  # Longer than their lease, so that every request must be renewed.
    released = time.monotonic()
    assert waiters.stdout.readline() == "served 3000\n"
    print(f"3000 waiters were served in {time.monotonic() - released:.1f} s")
