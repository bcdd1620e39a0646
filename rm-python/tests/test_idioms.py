"""Idioms from other libraries either work, or fail with what to write instead."""

import asyncio
import contextlib
import copy
import multiprocessing
import pickle
import weakref
from concurrent.futures import ProcessPoolExecutor
from datetime import timedelta
from unittest import mock

import pytest

import rmlock
from processes import DEADLINE, is_granted, rmctl


@pytest.fixture(params=["request", "group", "lock"])
def decorators(request, client, name):
    """The decorators for functions and for coroutine functions."""
    return {
        "request": lambda: [client.rw_lock(name).write()] * 2,
        "group": lambda: [client.lock_all(write=[name])] * 2,
        "lock": lambda: [client.lock(name), client.async_lock(name)],
    }[request.param]()


def test_decorator_holds_the_lock_during_each_call(decorators, other):
    @decorators[0]
    def function():
        return is_granted(other.read)

    @decorators[0]
    def generator():
        yield is_granted(other.read)

    @decorators[1]
    async def coroutine():
        return is_granted(other.read)

    @decorators[1]
    async def async_generator():
        yield is_granted(other.read)

    async def main():
        return [await coroutine(), *[it async for it in async_generator()]]

    assert [function(), function(), *generator(), *asyncio.run(main())] == [False] * 5
    assert is_granted(other.write, DEADLINE)


def test_decorator_refuses_a_wrapped_generator(lock):
    @contextlib.contextmanager
    def manager():
        yield

    with pytest.raises(TypeError, match="directly above"):
        lock.write()(manager)


def test_timedelta_is_a_duration(lock, other):
    with lock.write(), pytest.raises(rmlock.Timeout) as raised:
        other.write(timeout=timedelta(milliseconds=300)).acquire()
    assert raised.value.waited >= 0.2


@pytest.mark.parametrize("form", ["rm://{1}?name=web", "rm://{0}?endpoint={1}", ["{0}", "{1}"]])
def test_url_or_list_names_the_endpoints(dead_address, address, name, other, form):
    def fill(text):
        return text.format(dead_address, address)

    endpoints = fill(form) if isinstance(form, str) else list(map(fill, form))
    with rmlock.Client(endpoints) as client, client.rw_lock(name).write():
        assert not is_granted(other.write)


def test_timeout_describes_the_holder(lock, other):
    with lock.write(label="resize"), pytest.raises(rmlock.Timeout) as raised:
        other.read(timeout=0).acquire()
    error = pickle.loads(pickle.dumps(raised.value))
    assert (error.name, error.holders) == (lock.name, [("first", "resize", "write")])


def test_lost_has_the_reason_of_the_operator(lock, address, name):
    guard = lock.write().acquire()
    rmctl(address, "release", "--force", "--now", "--reason", "ticket-7", name)
    assert guard.wait_lost(DEADLINE)
    with pytest.raises(rmlock.Lost, match="ticket-7") as raised:
        guard.release()
    assert (raised.value.reason, raised.value.fence) == ("revoked", guard.fence)
    assert "ticket-7" in raised.value.release_reason


def test_message_escapes_a_label_and_keeps_a_persian_name_readable(client):
    lock = client.rw_lock("نامه\u200cها")  # noqa: RUF001
    with lock.write(label="deploy\nERROR"), pytest.raises(rmlock.Timeout) as raised:
        lock.write(timeout=0).acquire()
    assert raised.value.holders[0].label == "deploy\nERROR"
    assert "deploy\\nERROR" in str(raised.value)
    assert "نامه" in str(raised.value)


def try_in_worker(lock, mutex):
    return is_granted(lock.write), mutex.acquire(blocking=False)


def test_locks_travel_to_a_spawned_worker(client, lock):
    spawn = multiprocessing.get_context("spawn")
    with ProcessPoolExecutor(1, mp_context=spawn) as pool, lock.write():
        assert pool.submit(try_in_worker, lock, client.lock(lock.name)).result() == (False, False)


def test_copies_of_a_handle_are_equal(client):
    kinds = [client.rw_lock("a"), client.path_lock("a"), client.typed_lock("a", "dlm")]
    handles = [*kinds, client.semaphore("a", 1), client.semaphore("a", 2), client.rw_lock("b")]
    copies = [*pickle.loads(pickle.dumps(handles)), *copy.deepcopy(handles)]
    assert len(weakref.WeakSet(handles + copies)) == len(handles)


def test_client_can_be_subclassed_and_patched(address):
    class Prefixed(rmlock.Client):
        def __init__(self, prefix):
            super().__init__(address)
            self.prefix = prefix

        def rw_lock(self, name):
            return super().rw_lock(self.prefix + name)

    client = copy.deepcopy(Prefixed("app/"))
    assert client.lock("a").name == b"app/a"
    with mock.patch.object(client, "rw_lock") as patched:
        assert client.rw_lock("a") is patched.return_value


def test_with_reopens_a_closed_client(address, name):
    client = rmlock.Client(address)
    lock = client.rw_lock(name)
    for _ in range(2):
        with client:
            assert is_granted(lock.write, DEADLINE)
    with pytest.raises(rmlock.Closed) as raised:
        lock.write().acquire()
    assert not raised.value.is_temporary


def test_async_with_needs_asyncio_even_for_a_cached_lock(lock):
    with pytest.raises(rmlock.UsageError, match="asyncio"):
        lock.write().__aenter__().send(None)


@pytest.mark.parametrize(
    ("code", "hint"),
    [
        ("with lock: pass", "lock.write()"),
        ("lock.acquire()", "client.lock(name)"),
        ("lock.locked()", "lock.writer()"),
        ("lock.write().acquire(blocking=False)", "client.lock(name)"),
        ("lock.write(timeout=-1)", "None"),
        ("client.rw_lock(7)", "str(name)"),
        ("client.counter('a')", "guard.fence"),
        ("client.byte_range('a')", "lock_all"),
        ("client.lock_all(write='a')", "['a']"),
        ("guard.set_value(b'')", "label"),
        ("guard.on_lost(print)", "wait_lost()"),
        ("rmlock.Client(('host', 7600))", "HOST:PORT"),
        ("rmlock.Client('rm://a:1?lease=2', lease=3)", "twice"),
        ("pickle.dumps(lock)", "connect to a server"),
    ],
)
def test_error_says_what_to_write(code, hint):
    client = rmlock.Client.local()
    lock = client.rw_lock("a")
    errors = (AttributeError, TypeError, ValueError)
    with lock.read() as guard, pytest.raises(errors) as raised:
        exec(code, globals() | {"client": client, "lock": lock, "guard": guard})
    assert hint in str(raised.value)
