"""Green threads, signals, the GIL and interpreter exit."""

import signal

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, until


@pytest.mark.parametrize(
    "patch",
    ["import eventlet; eventlet.monkey_patch()", "from gevent import monkey; monkey.patch_all()"],
    ids=["eventlet", "gevent"],
)
@pytest.mark.parametrize("first", ["pass", "import rmlock"])
def test_only_the_green_thread_waits(script, first, patch):
    code = """
        total, native_threads = [0], set()
        def increment():
            with lock.write(timeout=20):
                native_threads.add(os.readlink("/proc/thread-self"))
                seen = total[0]
                time.sleep(0.001)
                total[0] = seen + 1
        threads = [threading.Thread(target=increment) for _ in range(100)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        print(total[0], len(native_threads))
    """
    with script(code, settings="", before=f"{first}; {patch}") as child:
        assert finish(child).splitlines()[-1] == "100 1"


def test_ctrl_c_withdraws_the_request(script, other):
    code = """
        signal.signal(signal.SIGINT, signal.default_int_handler)
        try:
            lock.write().acquire()
        except KeyboardInterrupt:
            print("interrupted")
            sys.stdin.read()
    """
    with other.read(), script(code) as child:
        until(lambda: not is_granted(other.read))
        child.send_signal(signal.SIGINT)
        assert child.stdout.readline() == "interrupted\n"
        assert is_granted(other.read, DEADLINE)


@pytest.mark.parametrize("cache", [False, True])
def test_exception_from_a_signal_never_leaves_the_lock_held(script, cache):
    code = """
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        client.connect()
        for microseconds in range(1, 500):
            try:
                signal.setitimer(signal.ITIMER_REAL, microseconds / 1e6)
                while True:
                    with lock.write() as guard:
                        guard.is_valid()
            except KeyboardInterrupt:
                lock.write(timeout=20).acquire().release()
    """
    with script(code, settings=f"cache={cache}") as child:
        finish(child)


def test_lock_survives_holding_the_gil_for_two_leases(script):
    code = """
        import ctypes
        with lock.write() as guard:
            assert 0 < guard.valid_for() <= 2
            ctypes.PyDLL(None).sleep(4)
    """
    with script(code, settings="lease=2") as child:
        finish(child)


def test_process_that_is_stopped_beyond_its_lease_loses_the_lock(script, other):
    code = """
        try:
            with lock.write() as guard:
                print(guard.fence)
                sys.stdin.read()
        except rmlock.Lost:
            print("lost")
    """
    with script(code, settings="lease=1") as child:
        token = int(child.stdout.readline())
        child.send_signal(signal.SIGSTOP)
        with other.write(timeout=DEADLINE) as guard:
            assert guard.fence > token
        child.send_signal(signal.SIGCONT)
        assert "lost" in finish(child).splitlines()


def test_exit_returns_the_cache_but_not_the_lock_of_a_daemon_thread(script, other, address, name):
    code = """
        held = threading.Event()
        def hold():
            with client.rw_lock(lock.name + b"/held").write():
                held.set()
                threading.Event().wait()
        threading.Thread(target=hold, daemon=True).start()
        held.wait()
        lock.write().acquire().release()
    """
    with script(code) as child:
        assert finish(child) == ""
    assert is_granted(other.write, DEADLINE)
    with rmlock.Client(address) as client:
        assert not is_granted(client.rw_lock(f"{name}/held").write, 0.5)


def test_exit_is_clean_while_daemon_threads_use_the_lock(script):
    code = """
        started = threading.Semaphore(0)
        def spin():
            while True:
                with lock.write():
                    started.release()
        for _ in range(6):
            threading.Thread(target=spin, daemon=True).start()
        for _ in range(50):
            started.acquire()
    """
    with script(code, settings="") as child:
        assert finish(child) == ""


def test_later_exit_handler_can_use_the_lock(script, other):
    code = """
        def use():
            with lock.write(timeout=20):
                print(client.is_caching())
        use()
    """
    with script(code, before="import atexit; atexit.register(lambda: use())") as child:
        assert finish(child).split() == ["True", "False"]
    assert is_granted(other.write, DEADLINE)


def test_exit_releases_a_global_guard(script, other):
    with script("guard = lock.write().acquire()") as child:
        finish(child)
    assert is_granted(other.write, DEADLINE)


@pytest.mark.parametrize(
    "kind", ["lock(lock.name)", "rlock(lock.name)", "lock_all(write=[lock.name])"]
)
def test_exception_from_a_signal_never_leaves_a_mutex_held(script, kind):
    code = f"""
        import logging
        logging.disable()
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        client.connect()
        mutex = client.{kind}
        for microseconds in range(1, 500):
            try:
                signal.setitimer(signal.ITIMER_REAL, microseconds / 1e6, 1)
                while True:
                    with mutex:
                        pass
            except KeyboardInterrupt:
                signal.setitimer(signal.ITIMER_REAL, 0)
            lock.write(timeout=20).acquire().release()
    """
    with script(code) as child:
        finish(child)


def test_no_thread_receives_a_signal_that_the_application_blocks(script):
    code = """
        client.connect()
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        os.kill(os.getpid(), signal.SIGTERM)
        signal.sigwait([signal.SIGTERM])
    """
    with script(code) as child:
        finish(child)
