"""Logging of the library's events, and of mistakes that would otherwise go unnoticed."""

import sys
import warnings

from ._native import take_events, take_self_waits

_WARNING = 30
# Number of frames that the report of a self-wait shows.
_FRAMES = 12


def flush() -> None:
    """Logs the events of the clients' thread, which cannot call Python."""
    for level, text in take_events():
        _log(level, text)


def report_self_waits() -> None:
    for thread, text in take_self_waits():
        import traceback

        frame = sys._current_frames().get(thread)
        frames = traceback.extract_stack(frame) if frame else traceback.StackSummary()
        own = [it for it in frames if not _is_ours(it.filename)][-_FRAMES:]
        _log(_WARNING, "\n".join([text, "".join(traceback.format_list(own))]).rstrip())


def dropped_guard(name: str) -> None:
    text = f"the guard for '{name}' was garbage collected, which released the lock"
    # Python hides a ResourceWarning by default.
    _report(f"{text}: use `with`, keep the result of acquire(), or use client.lock(name)")
    warnings.warn(text, ResourceWarning, stacklevel=2)


def unused_request(name: str) -> None:
    # An exception from a signal handler can come before the `with` statement starts.
    if sys.exc_info()[0] is None:
        _report(f"a request for '{name}' was never used, so it locked nothing: put it in `with`")


def _report(text: str) -> None:
    """Logs a mistake with the application's current line."""
    if sys.is_finalizing():
        return
    frame = sys._getframe()
    while frame.f_back and _is_ours(frame.f_code.co_filename):
        frame = frame.f_back
    _log(_WARNING, f"{frame.f_code.co_filename}:{frame.f_lineno}: {text}")


def _is_ours(filename: str) -> bool:
    return filename.rpartition("/")[0] == __file__.rpartition("/")[0]


def _log(level: int, text: str) -> None:
    # Most programs should not pay for this import.
    import logging

    logging.getLogger("rmlock").log(level, "%s", text)
