"""The times during which the participants have relied on a lock."""

from typing import NamedTuple


class Interval(NamedTuple):
    start: int
    end: int
    mode: str
    fence: int
    language: str


def read_intervals(language, lines, died_at):
    """Returns the time during which each hold was, or would have been, relied on."""
    holds, is_open = [], False
    for words in (line.split() for line in lines if line.endswith("\n")):
        if words[0] == "end":
            if is_open:
                holds[-1] = holds[-1]._replace(end=min(holds[-1].end, int(words[1])))
            is_open = False
        elif int(words[4]) > 0:
            fence, now, valid_for = map(int, words[2:])
            start, end = holds.pop()[:2] if is_open else (now, 0)
            holds.append(Interval(start, max(end, now + valid_for), words[1], fence, language))
            is_open = True
    if is_open and language == "python":
        # The agent sees the exit of a process on its Unix socket.
        holds[-1] = holds[-1]._replace(end=min(holds[-1].end, died_at))
    return [hold for hold in holds if hold.start < hold.end]


def check_exclusion(intervals):
    latest = {"read": None, "write": None}
    highest = {"read": 0, "write": 0}
    for hold in sorted(intervals):
        for mode in ["write"] if hold.mode == "read" else ["read", "write"]:
            assert latest[mode] is None or latest[mode].end <= hold.start, (latest[mode], hold)
            assert highest[mode] < hold.fence, hold
        if latest[hold.mode] is None or latest[hold.mode].end < hold.end:
            latest[hold.mode] = hold
        highest[hold.mode] = max(highest[hold.mode], hold.fence)
