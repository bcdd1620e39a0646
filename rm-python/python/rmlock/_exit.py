"""Disconnecting at exit, so that no server has to wait for this process's lease."""

import atexit
import functools
import os
import sys
import time

from ._native import clients
from ._wait import wait

# How long an exiting process waits for daemon threads to release their locks, in seconds.
_HOLDER_TIMEOUT = 0.25
_RETRY_INTERVAL = 0.01


def install() -> None:
    """Registers the exit handler for this process and its forked children."""
    atexit.register(_disconnect)
    os.register_at_fork(after_in_child=_check_multiprocessing)
    _check_multiprocessing()


def _disconnect() -> None:
    deadline = time.monotonic() + _HOLDER_TIMEOUT
    busy = clients()
    while busy := [client for client in busy if not wait(client._prepare_exit())]:
        if time.monotonic() >= deadline:
            return
        time.sleep(_RETRY_INTERVAL)


def _check_multiprocessing() -> None:
    if "multiprocessing.util" in sys.modules:
        _install_for_multiprocessing()


@functools.cache
def _install_for_multiprocessing() -> None:
    """Registers the handler with `multiprocessing`, whose forked children skip `atexit`."""
    from multiprocessing import parent_process, util

    def register(_: object = None) -> None:
        util.Finalize(None, _disconnect, exitpriority=-100)

    # A new child discards its finalizers and then runs the callbacks that it has inherited.
    util.register_after_fork(_disconnect, register)
    if parent_process() is not None:
        register()
