"""The Python participant of conftest.py, which describes its output."""

import contextlib
import itertools
import random
import sys
import threading
import time

import rmlock

_, command, address, name = sys.argv
client = rmlock.Client(address, connect_timeout=60)


def contend():
    lock = client.rw_lock(name)
    while True:
        mode = random.choice(["read", "write"])
        try:
            with getattr(lock, mode)(timeout=5) as guard:
                for _ in range(random.choice([1, 2, 3, 4, 5, 60])):
                    now, valid_for = time.monotonic_ns(), int(guard.valid_for() * 1e9)
                    print("held", mode, guard.fence, now, valid_for, flush=True)
                    time.sleep(0.005)
                print("end", time.monotonic_ns(), flush=True)
        except rmlock.Error:
            time.sleep(0.02)


def report(line):
    """Writes a line that other threads cannot interrupt."""
    sys.stdout.buffer.write(f"{line}\n".encode())
    sys.stdout.buffer.flush()


def own(term, resource, rounds):
    with term:
        for _ in rounds:
            now, valid_for = time.monotonic_ns(), int(term.valid_for() * 1e9)
            report(f"{resource} held write {term.fence} {now} {valid_for}")
            if term.wait_revoked(0.05):
                break
        report(f"{resource} end {time.monotonic_ns()}")


def lead():
    with contextlib.suppress(rmlock.Closed):
        while True:
            own(client.role(name).campaign("python").acquire(), "leader", range(4))


def close_at_end_of_input():
    sys.stdin.read()
    client.close(5)


def replicate():
    with client.group(name).join("python", shards=12) as member:
        for work in [lead, close_at_end_of_input]:
            threading.Thread(target=work).start()
        for shard in member:
            threading.Thread(target=own, args=[shard, shard.index, itertools.count()]).start()


{"contend": contend, "replicate": replicate}[command]()
