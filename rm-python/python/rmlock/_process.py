"""The duties of a process that uses locks: logging in the background, and disconnecting at exit.

If a process ends without disconnecting, a restarted server has to wait for its lease.
"""

import atexit
import contextlib
import functools
import importlib
import os
import signal
import sys
import threading
import time

# Both functions are either native or green, depending on whether they were patched before.
from _thread import start_new_thread
from collections.abc import Callable
from pathlib import Path
from time import sleep
from types import FrameType
from typing import NoReturn

from . import _log
from ._native import (
    capture_events,
    connectors,
    disconnect_and_exit,
    disconnect_now,
    has_seen_loss,
    release_after_finalization,
)
from ._wait import end_waits_of_closed_loops, wait

# How long an exiting process waits for daemon threads to release their locks, in seconds.
_HOLDER_TIMEOUT = 0.25
_RETRY_INTERVAL = 0.01
# Maximum delay of a log message, in seconds.
_LOG_INTERVAL = 0.5
# What `/proc` shows for each long-lived native thread of this package, and for an ended thread.
_OWN_OR_ENDED = (b" (rm-net) ", b" (rm-net-blocking) ", b" (rm-lease) ", b") Z ")

# The processes that have started to log, and those that have stopped. A child inherits both.
_started: dict[int, object] = {}
_exiting: set[int] = set()


def install() -> None:
    """Registers the exit handler for this process and its forked children."""
    capture_events()
    atexit.register(_ExitHandler())
    os.register_at_fork(after_in_child=_started.clear)


def start() -> None:
    """Prepares this process before it connects."""
    process = os.getpid()
    if process not in _started and _started.setdefault(process, mine := object()) is mine:
        _wrap_exit()
        # The thread inherits this mask. Otherwise it would receive the signals that others block.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
            start_new_thread(_log_events, (process,))
        except RuntimeError:
            pass  # Events are still logged at exit.
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _log_events(process: int) -> None:
    while True:
        sleep(_LOG_INTERVAL)
        # A green thread survives a fork.
        if os.getpid() != process or process in _exiting:
            return
        # A failing handler of the application must not end this thread.
        with contextlib.suppress(Exception):
            end_waits_of_closed_loops()
            _log.flush()
            _log.report_self_waits()
            if _is_abandoned():
                # The end of a process's last thread calls this function, which flushes C streams.
                disconnect_and_exit(importlib.import_module("ctypes").CDLL(None).exit, 0)


def _is_abandoned() -> bool:
    """Returns `True` if only this package's threads keep the process alive.

    A child that was forked by a thread has no interpreter exit. It ends with its last thread.
    """
    # This link exists until the main thread ends. Checking it needs no file descriptor.
    if os.path.exists("/proc/self/root"):
        return False

    others = set(map(int, os.listdir("/proc/self/task"))) - {threading.get_native_id()}
    states = (Path(f"/proc/self/task/{each}/stat").read_bytes() for each in others | {os.getpid()})
    return all(any(mark in state for mark in _OWN_OR_ENDED) for state in states)


@functools.cache
def _wrap_exit() -> None:
    """Disconnects in `os._exit`, with which `multiprocessing`, Celery and RQ end their workers.

    Programs also call it to stop after a loss, so the wrapper must not log or run other threads.
    """
    exit_now: Callable[[int], NoReturn] = os._exit

    @functools.wraps(exit_now)
    def wrapper(status: int) -> NoReturn:
        if os.getpid() in _started:
            disconnect_and_exit(exit_now, status)
        exit_now(status)

    os._exit = wrapper


class _ExitHandler:
    """The exit handler, which `atexit` drops only after it has called all other handlers."""

    _has_run = False

    def __call__(self) -> None:
        self._has_run = True
        _exiting.add(os.getpid())
        _disconnect()
        _log.flush()

    def __del__(self) -> None:
        if self._has_run and not _has_other_threads():
            release_after_finalization()


def _has_other_threads() -> bool:
    """Returns `True` if another thread of the application may still be working under a lock."""
    if sum(map(_runs_application, sys._current_frames().values())) > 1:
        return True

    # Only `threading` lists green threads. Its dummies stand for threads that it has not started.
    others = set(threading.enumerate()) - {threading.current_thread()}
    return any(thread.daemon and type(thread).__name__ != "_DummyThread" for thread in others)


def _runs_application(frame: FrameType) -> bool:
    """Returns `False` for the frame of the logging thread, or of an idle worker of gevent."""
    if frame.f_globals.get("__name__") == "gevent._threading":
        return False

    while frame.f_back:
        frame = frame.f_back
    return frame.f_code is not _log_events.__code__


def _disconnect() -> None:
    deadline = time.monotonic() + _HOLDER_TIMEOUT
    busy = connectors()
    while not has_seen_loss():
        busy = [connector for connector in busy if not wait(connector.prepare_exit())]
        if not busy or time.monotonic() >= deadline:
            return
        time.sleep(_RETRY_INTERVAL)

    # Daemon threads may be working without their lock, so they get no more time.
    disconnect_now()
