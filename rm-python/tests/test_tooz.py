"""The tooz driver, including the lock tests that tooz ships."""

import contextlib
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from xml.etree import ElementTree

import pytest
import tooz
from tooz import coordination

from processes import DEADLINE, finish, is_granted, rmctl, rmd, until


@contextlib.contextmanager
def started(url):
    driver = coordination.get_coordinator(url, b"test")
    driver.start()
    try:
        yield driver
    finally:
        driver.stop()


@pytest.fixture
def driver(address):
    with started(f"rm://{address}") as driver:
        yield driver


@pytest.mark.parametrize("cache", ["false", "true"])
def test_lock_tests_of_tooz(tmp_path, address, cache):
    command = [sys.executable, "-m", "pytest", "--pyargs", "tooz.tests.test_coordination"]
    command += ["-k", "TestAPI and (lock or acquire)", "--junitxml=results.xml"]
    environment = {**os.environ, "TOOZ_TEST_URL": f"rm://{address}?cache={cache}"}
    subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    # tooz skips the tests of a feature that the driver lacks, so success alone proves little.
    cases = ElementTree.parse(tmp_path / "results.xml").findall(".//testcase")
    skipped = [case.get("name") for case in cases if case.find("skipped") is not None]
    assert (len(cases) - len(skipped), skipped) == (27, ["test_get_lock_release_broken"])


def test_shared_lock_is_shared_with_another_process(driver, script, name, other):
    with driver.get_lock(name)(shared=True):
        with script("lock.read(timeout=0).acquire().release()") as child:
            finish(child)
        assert not is_granted(other.write)


def test_nested_shared_lock_passes_a_waiting_writer(driver, name, other):
    lock = driver.get_lock(name)
    with ThreadPoolExecutor() as pool, lock(shared=True):
        pool.submit(is_granted, other.write, DEADLINE)
        until(lambda: not is_granted(other.read))
        with lock(blocking=False, shared=True):
            assert lock.fence > 0


def test_unreferenced_lock_is_held_until_stop(address, name, other):
    with started(f"rm://{address}") as driver:
        assert driver.get_lock(name).acquire()
        assert not is_granted(other.write)
    assert is_granted(other.write, DEADLINE)


def test_overlong_names_stay_distinct(driver, name):
    results = [driver.get_lock(name * 10 + end).acquire(blocking=False) for end in "aba"]
    assert results == [True, True, False]


def test_loss_is_logged(driver, address, name, caplog):
    with driver.get_lock(name) as lock:
        rmctl(address, "release", "--force", "--now", "--reason", "test", name)
        until(lambda: not lock.is_still_owner())
    assert "was lost" in caplog.text


@pytest.mark.parametrize("shared", [False, True])
def test_lost_lock_stays_busy_until_its_release(
    driver: coordination.CoordinationDriver, address: str, name: str, shared: bool
) -> None:
    lock = driver.get_lock(name)
    assert lock.acquire(shared=shared)
    rmctl(address, "release", "--force", "--now", "--reason", "test", name)
    until(lambda: not lock.is_still_owner())
    assert not lock.acquire(0.1, shared=shared)
    assert not lock.release()
    assert lock.acquire(DEADLINE, shared=shared)


def test_dead_server_raises_instead_of_returning_false(folder):
    with (
        rmd(listen=f"unix:{folder}/rm.sock") as server,
        started(f"rm://{folder}/rm.sock") as driver,
    ):
        server.kill()
        server.wait()
        with pytest.raises(coordination.ToozConnectionError):
            driver.get_lock(b"a").acquire(0.3)


def test_start_fails_without_a_server(dead_address):
    with pytest.raises(coordination.ToozConnectionError):
        coordination.get_coordinator(f"rm://{dead_address}?connect_timeout=0.1", b"test").start()


@pytest.mark.parametrize("option", ["cached=true", "cache=maybe", "cache", "lease=x", "tls_key=k"])
def test_invalid_option(address, option):
    with pytest.raises(tooz.ToozError, match="option"):
        coordination.get_coordinator(f"rm://{address}?{option}", b"test").start()


def test_timeouts_of_other_drivers_are_accepted(address, name):
    options = "timeout=20&lock_timeout=30&membership_timeout=5&leader_timeout=5"
    with started(f"rm://{address}?{options}") as driver:
        assert driver.get_lock(name).acquire()


@pytest.mark.parametrize(
    ("alias", "setting"), [("timeout", "connect_timeout"), ("lock_timeout", "lease")]
)
def test_alias_reaches_its_setting(address, alias, setting):
    with pytest.raises(tooz.ToozError, match=f"{setting} must be"):
        coordination.get_coordinator(f"rm://{address}?{alias}=-1", b"test").start()


def test_heartbeat_reports_whether_the_lock_is_held(driver, name):
    with driver.get_lock(name) as lock:
        assert lock.heartbeat()
    assert not lock.heartbeat()


@pytest.mark.parametrize(
    ("text", "blocking"), [("\ud800", True), ("a", 10**400)], ids=["name", "timeout"]
)
def test_unrepresentable_argument(driver, text, blocking):
    with pytest.raises(tooz.ToozError):
        driver.get_lock(text).acquire(blocking)


@pytest.mark.parametrize("separator", ["", "@", ",", "/", ":", "?", "#", "?name=", "&"])
@pytest.mark.parametrize("start", ["rm://", "rm://?endpoint="])
def test_password_in_the_url_is_not_repeated(start: str, separator: str) -> None:
    url = f"{start}app:hunter{separator}hunter@127.0.0.1:1"
    with pytest.raises(tooz.ToozError) as raised, started(url):
        pass
    assert "hunter" not in f"{raised.value} {raised.value.__cause__}"
