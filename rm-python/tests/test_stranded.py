"""Holds whose lock object and client were replaced, as when a notebook cell runs again."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import rmlock
from processes import DEADLINE, is_granted


@pytest.mark.parametrize("kind", ["lock", "rlock", "async_lock", "async_rlock"])
def test_cell_can_run_twice(address: str, name: str, other: rmlock.RwLock, kind: str) -> None:
    for expected in (True, False):
        client = rmlock.Client(address)
        lock = getattr(client, kind)(name)
        result = lock.acquire(blocking=False)
        assert (asyncio.run(result) if "async" in kind else result) == expected

    lock.release()
    assert is_granted(other.write, DEADLINE)


@pytest.mark.parametrize("kind", ["lock", "rlock"])
def test_hold_of_a_live_object_stays(address: str, name: str, kind: str) -> None:
    with getattr(rmlock.Client(address), kind)(name), pytest.raises(rmlock.UsageError):
        getattr(rmlock.Client(address), kind)(name).release()


@pytest.mark.parametrize(
    "settings", [{"name": "b"}, {"lease": 60}, {"connect_timeout": 9}, {"reclaim_on_exit": False}]
)
def test_hold_with_other_settings_stays(address: str, name: str, settings: dict[str, Any]) -> None:
    rmlock.Client(address).lock(name).acquire()
    with pytest.raises(rmlock.UsageError):
        rmlock.Client(address, **settings).lock(name).release()
    rmlock.Client(address).lock(name).release()


def test_hold_on_another_server_stays(
    address: str, dead_address: str, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("RM_ENDPOINTS", address)
    rmlock.Client().lock(name).acquire()

    monkeypatch.setenv("RM_ENDPOINTS", dead_address)
    with pytest.raises(rmlock.UsageError):
        rmlock.Client().lock(name).release()
    rmlock.Client(address).lock(name).release()


def test_hold_of_a_local_client_stays(name: str) -> None:
    rmlock.Client.local().lock(name).acquire()
    with pytest.raises(rmlock.UsageError):
        rmlock.Client.local().lock(name).release()


def test_reentrant_hold_of_a_live_client_stays(address: str, name: str) -> None:
    client = rmlock.Client(address)
    client.rlock(name).acquire()
    with pytest.raises(rmlock.UsageError):
        rmlock.Client(address).rlock(name).release()
    client.rlock(name).release()


def test_reentrant_hold_of_another_thread_stays(address: str, name: str) -> None:
    rmlock.Client(address).rlock(name).acquire()
    lock = rmlock.Client(address).rlock(name)
    with ThreadPoolExecutor(1) as pool, pytest.raises(rmlock.UsageError):
        pool.submit(lock.release).result()
    lock.release()


@pytest.mark.parametrize("shares_client", [False, True])
@pytest.mark.parametrize("acquirer", ["caller", "running thread", "ended thread"])
def test_only_a_release_for_another_running_thread_warns(
    address: str, name: str, caplog: pytest.LogCaptureFixture, acquirer: str, shares_client: bool
) -> None:
    client = rmlock.Client(address)
    with ThreadPoolExecutor(1) as pool:
        if acquirer == "caller":
            client.lock(name).acquire()
        else:
            pool.submit(lambda: client.lock(name).acquire()).result()
        if acquirer == "ended thread":
            pool.shutdown()
        (client if shares_client else rmlock.Client(address)).lock(name).release()
    assert (f"released '{name}'" in caplog.text) == (acquirer == "running thread")


def test_release_through_the_same_object_does_not_warn(
    address: str, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    lock = rmlock.Client(address).lock(name)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lock.acquire).result()
        lock.release()
    assert name not in caplog.text
