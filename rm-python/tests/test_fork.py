"""Clients, locks and guards in forked children."""

import contextlib
import http.client
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from processes import DEADLINE, finish, is_granted, running


@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_child_neither_holds_nor_releases_the_lock_of_its_parent(script, other, fork):
    code = f"""
        import ctypes, warnings
        warnings.simplefilter("ignore", DeprecationWarning)
        with lock.write() as guard:
            if {fork}() == 0:
                print(guard.is_valid(), end=" ")
                for call in (guard.release, lock.write(timeout=0).acquire):
                    try:
                        call()
                    except rmlock.Error as error:
                        print(type(error).__name__, end=" ")
                sys.exit()
            print(os.wait()[1])
            sys.stdin.read()
    """
    with script(code) as parent:
        assert parent.stdout.readline() == "False Inherited Timeout 0\n"
        assert not is_granted(other.write)
        assert finish(parent) == ""


def test_children_of_a_busy_process_get_the_lock(script):
    code = """
        def spin():
            while True:
                with lock.write():
                    time.sleep(0)
        threading.Thread(target=spin, daemon=True).start()
        for _ in range(20):
            if os.fork() == 0:
                lock.write(timeout=20).acquire().release()
                os._exit(0)
            assert os.wait()[1] == 0
    """
    with script(code, settings="") as parent:
        finish(parent)


FORK_IN_THREAD = """
        def fork():
            if os.fork() == 0:
                return child()
            print(os.wait()[1])
        thread = threading.Thread(target=fork)
        thread.start()
        thread.join()
"""


def test_child_of_a_thread_exits_when_that_thread_ends(script, other):
    code = """
        def child():
            lock.write().acquire().release()
    """
    with script(code + FORK_IN_THREAD) as parent:
        assert parent.communicate(timeout=DEADLINE)[0] == "0\n"
    assert is_granted(other.write)


def test_child_of_a_thread_lives_until_its_last_thread_ends(script):
    code = """
        def outlast_several_checks():
            time.sleep(4 * rmlock._process._LOG_INTERVAL)
            print("finished", flush=True)
        def child():
            client.connect()
            threading.Thread(target=outlast_several_checks).start()
    """
    with script(code + FORK_IN_THREAD) as parent:
        assert parent.communicate(timeout=DEADLINE)[0] == "finished\n0\n"


def test_child_of_a_thread_lives_until_its_native_threads_end(script):
    code = """
        import ctypes
        libc, command = ctypes.CDLL(None), b"sleep 2; kill -USR1 $PPID"
        def child():
            client.connect()
            libc.pthread_create(ctypes.byref(ctypes.c_void_p()), None, libc.system, command)
    """
    with script(code + FORK_IN_THREAD) as parent:
        assert parent.communicate(timeout=DEADLINE)[0] == f"{signal.SIGUSR1:d}\n"


def test_child_of_a_thread_flushes_its_c_streams(script):
    code = """
        import ctypes
        libc = ctypes.CDLL(None)
        libc.fdopen.restype = ctypes.c_void_p
        def child():
            client.connect()
            libc.fputs(b"buffered ", ctypes.c_void_p(libc.fdopen(1, b"w")))
    """
    with script(code + FORK_IN_THREAD) as parent:
        assert parent.communicate(timeout=DEADLINE)[0] == "buffered 0\n"


def test_terminated_pool_leaves_no_lock_blocked(script):
    code = """
        import multiprocessing
        def work(number):
            with client.rw_lock(lock.name + bytes([number])).write(timeout=20) as guard:
                return guard.fence
        client.connect()
        with multiprocessing.get_context("fork").Pool(4) as pool:
            tokens = pool.map(work, range(60))
        assert all(work(number) > token for number, token in enumerate(tokens))
    """
    with script(code, settings="") as parent:
        finish(parent)


def test_multiprocessing_child_returns_its_cache(script, other):
    code = """
        import multiprocessing
        work = lambda: lock.write().acquire().release()
        child = multiprocessing.get_context("fork").Process(target=work)
        child.start()
        child.join()
        sys.exit(child.exitcode)
    """
    with script(code) as parent:
        finish(parent)
    assert is_granted(other.write, DEADLINE)


APPLICATION = """
import os, pathlib, time, rmlock

lock = rmlock.Client({address!r}, cache=True).rw_lock({name!r})
counter = pathlib.Path("counter")
with lock.write():
    counter.write_text("0")

def application(environ, start_response):
    with lock.write(timeout=20):
        seen = int(counter.read_text())
        time.sleep(0.002)
        counter.write_text(str(seen + 1))
    start_response("200 OK", [])
    return [str(os.getpid()).encode()]
"""


def test_preloaded_gunicorn_workers_lose_no_update(tmp_path, address, name):
    (tmp_path / "app.py").write_text(APPLICATION.format(address=address, name=name))
    workers = []

    def get(endpoint):
        with contextlib.closing(http.client.HTTPConnection(*endpoint, DEADLINE)) as connection:
            connection.request("GET", "/")
            return int(connection.getresponse().read())

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(8) as pool:
        command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=3", "app"]
        command += ["--no-control-socket", f"--bind=fd://{listener.fileno()}"]
        with running(*command, cwd=tmp_path, pass_fds=[listener.fileno()]):
            while len(set(workers)) < 3:
                workers += pool.map(get, [listener.getsockname()] * 50)
    assert int((tmp_path / "counter").read_text()) == len(workers)


def test_eventlet_waiter_survives_the_end_of_its_copy_in_a_child(script):
    code = """
        with lock.write():
            waiter = eventlet.spawn(lambda: lock.write().acquire().release())
            eventlet.sleep(0)
            if (child := os.fork()) == 0:
                waiter.kill()
                os._exit(0)
            os.waitpid(child, 0)
        with eventlet.Timeout(20):
            waiter.wait()
    """
    with script(code, before="import eventlet; eventlet.monkey_patch()") as parent:
        finish(parent)
