"""Invalid arguments and misuse raise specific exceptions."""

import math

import pytest

import rmlock
from processes import DEADLINE, is_granted


@pytest.mark.parametrize("endpoint", ["", "host", "host:99999", "http://host:1", "unix:", "a:1,"])
def test_malformed_address(endpoint):
    with pytest.raises(rmlock.InvalidArgument, match="not a valid address"):
        rmlock.Client(endpoint)


@pytest.mark.parametrize("separator", ["", "@", ",", "/", ":"])
def test_password_in_an_address_is_masked(monkeypatch: pytest.MonkeyPatch, separator: str) -> None:
    endpoints = f"127.0.0.1:1,rm://app:hunter{separator}hunter@127.0.0.1:1"
    with pytest.raises(rmlock.InvalidArgument, match="not a valid address") as given:
        rmlock.Client(endpoints)
    monkeypatch.setenv("RM_ENDPOINTS", endpoints)
    client = rmlock.Client()
    with pytest.raises(rmlock.Error, match="not a valid address") as discovered:
        client.connect()
    assert "hunter" not in f"{given.value} {discovered.value} {client!r}"


@pytest.mark.parametrize(
    ("setting", "value"),
    [("name", ""), ("lease", 0.1), ("lease", math.inf), ("connect_timeout", -1)],
)
def test_invalid_setting(address, setting, value):
    with pytest.raises(rmlock.InvalidArgument, match=setting):
        rmlock.Client(address, **{setting: value})


@pytest.mark.parametrize("text", ["", b"", "x" * 256, "é" * 128], ids=len)
def test_invalid_name(address, text):
    with pytest.raises(rmlock.InvalidArgument, match="1 to 255 bytes"):
        rmlock.Client(address).rw_lock(text)


def test_name_of_the_wrong_type(address):
    with pytest.raises(TypeError, match="str or bytes, not int"):
        rmlock.Client(address).rw_lock(42)


def test_longest_name_may_contain_any_byte(client):
    assert is_granted(client.rw_lock(bytes(range(255))).write, DEADLINE)


@pytest.mark.parametrize("timeout", [-1, math.nan, -math.inf])
def test_invalid_timeout(other, timeout):
    with pytest.raises(rmlock.InvalidArgument, match="timeout"):
        other.write(timeout=timeout)


@pytest.mark.parametrize("seconds", [1e18, math.inf])
def test_huge_durations_are_accepted(address, name, seconds):
    client = rmlock.Client(address, connect_timeout=seconds)
    assert is_granted(client.rw_lock(name).write, seconds)
    assert client.close(seconds)


@pytest.mark.parametrize(("total", "units"), [(0, 1), (-1, 1), (2**64, 1), (3, 0), (3, -1), (3, 4)])
def test_invalid_units(address, total, units):
    with pytest.raises(rmlock.InvalidArgument, match="units"):
        rmlock.Client(address).semaphore("slots", total).permit(units)


def test_semaphore_name_includes_its_suffix(address):
    with pytest.raises(rmlock.InvalidArgument, match="#10"):
        rmlock.Client(address).semaphore("x" * 253, 10)


def test_missing_tls_file(tmp_path):
    with pytest.raises(rmlock.InvalidArgument, match="missing"):
        rmlock.Tls(tmp_path / "missing")


def test_second_release(lock):
    guard = lock.write().acquire()
    guard.release()
    with pytest.raises(rmlock.UsageError, match="already released"):
        guard.release()


def test_read_again_of_a_writer(lock):
    with lock.write() as guard, pytest.raises(rmlock.UsageError):
        guard.read_again()


def test_request_in_two_blocks_keeps_the_first_guard(lock):
    request = lock.read()
    with request as guard:
        with pytest.raises(rmlock.UsageError), request:
            pass
        assert guard.is_valid()


@pytest.mark.parametrize(
    "call",
    [
        "rmlock.Client(text)",
        "rmlock.Client(address, name=text)",
        "rmlock.Client(address, lease=number)",
        "rmlock.Client(address, connect_timeout=number)",
        "rmlock.Tls(text)",
        "rmlock.Tls('ca', cert=text, key='key')",
        "rmlock.Tls('ca', cert='cert', key=text)",
        "rmlock.Tls('ca', server_name=text)",
        "client.close(number)",
        "client.rw_lock(text)",
        "client.rw_lock('a').read(label=text)",
        "client.rw_lock('a').write(timeout=number)",
        "client.semaphore('a', number)",
        "client.semaphore('a', 1).permit(-number)",
        "guard.wait_lost(number)",
    ],
)
def test_lone_surrogate_or_oversized_number(address, name, call):
    values = {"rmlock": rmlock, "address": address, "text": "\ud800", "number": 10**400}
    with (
        rmlock.Client(address) as client,
        client.rw_lock(name).write() as guard,
        pytest.raises(rmlock.InvalidArgument, match=r"not valid Unicode|out of range"),
    ):
        eval(call, values | {"client": client, "guard": guard})
