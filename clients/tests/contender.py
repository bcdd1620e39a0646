"""The Python participant of conftest.py, which describes its output."""

import random
import sys
import time

import rmlock

_, _, address, name = sys.argv
lock = rmlock.Client(address).rw_lock(name)
while True:
    mode = random.choice(["read", "write"])
    try:
        with getattr(lock, mode)(timeout=5) as guard:
            for _ in range(random.choice([1, 2, 3, 4, 5, 60])):
                now = time.monotonic_ns()
                print("held", mode, guard.fence, now, int(guard.valid_for() * 1e9), flush=True)
                time.sleep(0.005)
            print("end", time.monotonic_ns(), flush=True)
    except rmlock.Error:
        time.sleep(0.02)
