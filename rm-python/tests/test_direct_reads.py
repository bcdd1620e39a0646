"""A blocked thread reads its own answers, and the native thread takes over if it stops."""

import select
from concurrent.futures import ThreadPoolExecutor

import pytest

import rmlock
from processes import DEADLINE, is_granted, rmd, until
from rmlock._wait import wait


def start_reading(lock):
    """Returns a request and the socket on which this thread is to read the answer."""
    for _ in range(20_000):
        operation = lock.write(timeout=DEADLINE)._copy()._start(0, 0)
        socket = operation.start_blocking()
        if socket is not None:
            return operation, socket
        wait(operation).release()
    pytest.fail("the native thread kept reading")


@pytest.fixture
def uncached(address):
    with rmlock.Client(address, cache=False) as client:
        yield client


def test_thread_reads_the_answers_to_frequent_requests(uncached, name):
    def is_read_here():
        operation, socket = start_reading(uncached.rw_lock(name))
        is_unread = select.select([socket], [], [], 0.01)[0] and not operation.poll()
        operation.read()
        is_done = operation.poll()
        wait(operation).release()
        return is_unread and is_done

    assert any(is_read_here() for _ in range(200))


def test_answer_arrives_if_the_thread_stops_reading(uncached, name):
    operation, _ = start_reading(uncached.rw_lock(name))
    until(operation.poll)
    with operation.result() as guard:
        assert guard.is_valid()


def test_lease_is_renewed_after_the_last_direct_read(name):
    with (
        rmd("--lease", "2s") as server,
        rmlock.Client(server.address) as client,
        wait(start_reading(client.rw_lock(name))[0]) as guard,
    ):
        assert not guard.wait_lost(3)


def test_threads_with_frequent_requests_share_a_client(uncached, name):
    def count_grants(thread):
        lock = uncached.rw_lock(f"{name}/{thread % 3}")
        return sum(is_granted(lock.write, DEADLINE) for _ in range(200))

    with ThreadPoolExecutor(4) as pool:
        assert sum(pool.map(count_grants, range(4))) == 800
