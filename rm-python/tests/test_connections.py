"""Endpoints, discovery, caching defaults, TLS and unreachable servers."""

import asyncio
import math
import os
import pickle
import shutil
import signal
import time
from contextlib import closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trustme
from tooz import coordination

import rmlock
from processes import DEADLINE, finish, free_port, is_granted, python, rmd, running, until


@pytest.mark.parametrize("timeout", [0, 0.05])
def test_timeout_covers_connecting(dead_address, timeout):
    lock = rmlock.Client(dead_address, connect_timeout=math.inf).rw_lock("a")
    with pytest.raises(rmlock.Unavailable, match=dead_address):
        lock.write(timeout=timeout).acquire()


@pytest.mark.parametrize("connect_timeout", [0, 0.05])
def test_timeout_outlasts_connect_timeout(dead_address, connect_timeout):
    lock = rmlock.Client(dead_address, connect_timeout=connect_timeout).rw_lock("a")
    started = time.monotonic()
    with pytest.raises(rmlock.Unavailable, match=dead_address):
        lock.write(timeout=0.3).acquire()
    assert time.monotonic() - started >= 0.3


def test_request_reaches_a_server_that_starts_after_connect_timeout(folder):
    async def main():
        client = rmlock.Client(f"unix:{folder}/s", connect_timeout=0.05)
        request = asyncio.create_task(client.rw_lock("a").write(timeout=DEADLINE).acquire_async())
        with pytest.raises(rmlock.Unavailable):
            await client.connect_async()
        with rmd(listen=f"unix:{folder}/s"):
            (await request).release()
            client.close()

    asyncio.run(main())


def test_close_wakes_callers_that_are_connecting(dead_address):
    async def main():
        client = rmlock.Client(dead_address, connect_timeout=math.inf)
        calls = [client.rw_lock("a").write(timeout=it).acquire_async() for it in (None, math.inf)]
        tasks = [asyncio.create_task(call) for call in (*calls, client.connect_async())]
        await asyncio.sleep(0)
        assert client.close()
        for task in tasks:
            with pytest.raises(rmlock.Unavailable, match="closed"):
                await asyncio.wait_for(task, DEADLINE)

    asyncio.run(main())


def test_request_after_a_failed_connection_tries_again(folder):
    endpoint = f"unix:{folder}/rm.sock"
    lock = rmlock.Client(endpoint, connect_timeout=1).rw_lock("a")
    with pytest.raises(rmlock.Unavailable, match=endpoint):
        lock.write().acquire()
    with rmd(listen=endpoint):
        assert is_granted(lock.write, DEADLINE)


@pytest.mark.parametrize(
    ("fault", "timeout", "exception"),
    [
        (signal.SIGKILL, 0, rmlock.Unavailable),
        (signal.SIGKILL, 1, rmlock.Unavailable),
        (signal.SIGSTOP, 0, rmlock.Unavailable),
        (signal.SIGSTOP, 0.1, rmlock.Unavailable),
    ],
)
def test_request_to_a_failed_server_ends(fault, timeout, exception):
    with rmd() as server:
        client = rmlock.Client(server.address)
        client.connect()
        server.send_signal(fault)
        os.waitid(os.P_PID, server.pid, os.WEXITED | os.WSTOPPED | os.WNOWAIT)
        with pytest.raises(exception):
            client.rw_lock("a").write(timeout=timeout).acquire()


def test_second_endpoint_is_tried(dead_address, address):
    with rmlock.Client(dead_address, address) as client:
        assert client.is_connected()


def test_endpoints_come_from_the_environment(monkeypatch, address, name, other):
    monkeypatch.setenv("RM_ENDPOINTS", address)
    with rmlock.Client() as client, client.rw_lock(name).write():
        assert not is_granted(other.write)


def test_agent_is_found_and_enables_caching(monkeypatch, folder, address, name, other):
    monkeypatch.delenv("RM_ENDPOINTS", raising=False)
    monkeypatch.setenv("XDG_RUNTIME_DIR", folder)
    os.mkdir(f"{folder}/rm", 0o700)
    agent = rmd("--agent", "--creditor", address, listen=f"unix:{folder}/rm/agent.sock")
    with agent, rmlock.Client() as client, client.rw_lock(name).write():
        assert client.is_caching()
        assert not is_granted(other.write)


@pytest.mark.parametrize(
    ("is_unix", "settings", "caches"),
    [(False, "", False), (True, "", True), (True, "reclaim_on_exit=False", False)],
)
def test_by_default_a_crash_blocks_no_released_lock(folder, is_unix, settings, caches):
    code = f"""
        import ctypes, sys, rmlock
        client = rmlock.Client(sys.argv[1], {settings})
        with client.rw_lock("a").write():
            print(client.is_caching())
        ctypes.CDLL(None)._exit(0)
    """
    with rmd("--lease", "5m", listen=f"unix:{folder}/s" if is_unix else "127.0.0.1:0") as server:
        with python(code, server.address) as child:
            assert finish(child) == str(caches)
        with rmlock.Client(server.address) as client:
            assert is_granted(client.rw_lock("a").write, DEADLINE)


def test_cached_lock_needs_no_server():
    with rmd() as server:
        lock = rmlock.Client(server.address, cache=True).rw_lock("a")
        assert is_granted(lock.write, DEADLINE)
        server.kill()
        server.wait()
        assert is_granted(lock.write)


def is_healthy(etcd):
    with suppress(OSError), closing(HTTPConnection(etcd, timeout=DEADLINE)) as connection:
        connection.request("GET", "/health")
        return connection.getresponse().status == HTTPStatus.OK
    return False


@pytest.fixture
def coordinator(folder):
    program = os.environ.get("RM_ETCD", "etcd")
    if not shutil.which(program) and "CI" not in os.environ:
        pytest.skip("etcd is not installed")
    endpoint = f"127.0.0.1:{free_port()}"
    peer = "http://127.0.0.1:0"
    flags = [f"--{kind}-client-urls=http://{endpoint}" for kind in ("listen", "advertise")]
    flags += [f"--{kind}-peer-urls={peer}" for kind in ("listen", "initial-advertise")]
    flags += [f"--initial-cluster=default={peer}", f"--data-dir={folder}/etcd"]
    with running(program, *flags):
        until(lambda: is_healthy(endpoint))
        yield f"--coordinator=etcd={endpoint}"


def test_client_of_a_cluster_does_not_cache_even_on_a_unix_socket(coordinator, folder):
    local = f"unix:{folder}/rm.sock"
    with (
        rmd(coordinator, "--name=a", listen=f"127.0.0.1:0,{local}") as a,
        rmd(coordinator, "--name=b") as b,
        rmlock.Client(local, connect_timeout=DEADLINE) as first,
        rmlock.Client(b.address, a.address, connect_timeout=DEADLINE) as second,
    ):
        assert not first.is_caching()
        for name in "abcdefgh":
            with first.rw_lock(name).write() as earlier:
                pass
            with second.rw_lock(name).write() as later:
                assert later.fence > earlier.fence


@pytest.fixture
def tls_address(tmp_path, monkeypatch):
    """A server that requires client certificates, and allows only names under `open/`."""
    monkeypatch.chdir(tmp_path)
    ca = trustme.CA()
    ca.cert_pem.write_to_path("ca")
    identity = ca.issue_cert("locks.test")
    identity.cert_chain_pems[0].write_to_path("cert")
    identity.private_key_pem.write_to_path("key")
    Path("key").chmod(0o600)
    Path("rules").write_text('[[allow]]\nwho = ["*"]\nwhat = ["write"]\nnames = ["open/"]\n')
    with rmd("--tls-cert=cert", "--tls-key=key", "--tls-client-ca=ca", "--rules=rules") as server:
        yield server.address


def test_access_rules_apply_over_tls(tls_address):
    tls = rmlock.Tls("ca", cert="cert", key="key", server_name="locks.test")
    with rmlock.Client(tls_address, tls=tls) as client:
        assert is_granted(client.rw_lock("open/a").write, DEADLINE)
        with pytest.raises(rmlock.NotAllowed):
            client.rw_lock("closed/a").write().acquire()


def test_tls_takes_positional_arguments_and_can_be_pickled(tls_address, monkeypatch):
    pickled = pickle.dumps(rmlock.Tls("ca", "cert", "key", "locks.test"))
    monkeypatch.chdir("/")
    with rmlock.Client(tls_address, tls=pickle.loads(pickled)) as client:
        assert is_granted(client.rw_lock("open/a").write, DEADLINE)


def test_certificate_for_another_name_is_rejected(tls_address):
    tls = rmlock.Tls("ca", cert="cert", key="key", server_name="other.test")
    with pytest.raises(rmlock.Unavailable, match="no secure connection"):
        rmlock.Client(tls_address, tls=tls).connect()


def test_tooz_url_configures_tls(tls_address):
    options = "tls_ca=ca&tls_cert=cert&tls_key=key&tls_server_name=locks.test"
    driver = coordination.get_coordinator(f"rm://{tls_address}?{options}", b"test")
    driver.start()
    assert driver.get_lock(b"open/a").acquire()
    driver.stop()


@pytest.fixture
def environment(tls_address: str, monkeypatch: pytest.MonkeyPatch) -> pytest.MonkeyPatch:
    """The variables with which `rmctl` connects to the server with TLS."""
    monkeypatch.setenv("RM_ENDPOINTS", tls_address)
    monkeypatch.setenv("RM_TLS_SERVER_NAME", "locks.test")
    for file in ("ca", "cert", "key"):
        monkeypatch.setenv(f"RM_TLS_{file.upper()}", file)
    return monkeypatch


def connects(client: rmlock.Client) -> bool:
    with client:
        return client.is_connected()


def test_certificates_come_from_the_environment(environment: pytest.MonkeyPatch) -> None:
    assert connects(rmlock.Client())


def test_tooz_takes_certificates_from_the_environment(environment: pytest.MonkeyPatch) -> None:
    driver = coordination.get_coordinator("rm://", b"test")
    driver.start()
    assert driver.get_lock(b"open/a").acquire()
    driver.stop()


def test_arguments_override_tls_variables(environment: pytest.MonkeyPatch, address: str) -> None:
    environment.setenv("RM_TLS_CA", "missing")
    assert connects(rmlock.Client(tls=rmlock.Tls("ca", "cert", "key", "locks.test")))
    assert connects(rmlock.Client(address))

    environment.setenv("RM_ENDPOINTS", address)
    assert connects(rmlock.Client(insecure=True))


def test_unix_socket_ignores_tls_variables(monkeypatch: pytest.MonkeyPatch, folder: str) -> None:
    with rmd(listen=f"unix:{folder}/s") as server:
        monkeypatch.setenv("RM_ENDPOINTS", server.address)
        monkeypatch.setenv("RM_TLS_CA", "missing")
        assert connects(rmlock.Client())


def test_lone_key_variable_is_ignored(monkeypatch: pytest.MonkeyPatch, address: str) -> None:
    monkeypatch.setenv("RM_ENDPOINTS", address)
    monkeypatch.setenv("RM_TLS_KEY", "missing")
    assert connects(rmlock.Client())


@pytest.mark.parametrize(("key", "text"), [("", "set both"), ("missing", "missing")])
def test_bad_key_variable_is_reported(environment: pytest.MonkeyPatch, key: str, text: str) -> None:
    environment.setenv("RM_TLS_KEY", key)
    with pytest.raises(rmlock.InvalidArgument, match=text):
        rmlock.Client().connect()


def test_request_that_close_interrupts_reports_the_closed_client(client, lock, other):
    async def main():
        waiter = asyncio.create_task(lock.write().acquire_async())
        await asyncio.sleep(0)
        await client.close_async()
        await waiter

    with other.write(), pytest.raises(rmlock.Unavailable, match="client is closed"):
        asyncio.run(main())
