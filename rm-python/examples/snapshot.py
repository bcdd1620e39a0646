"""Creates four volumes from one snapshot in parallel, while a delete waits for all of them.

Usage: python snapshot.py 127.0.0.1:7600
"""

import multiprocessing
import shutil
import sys
import tempfile
import time
from multiprocessing.synchronize import Barrier
from pathlib import Path

import rmlock

VOLUMES = 4

# Each process connects at its first request.
client = rmlock.Client(*sys.argv[1:])
lock = client.rw_lock("snapshots/42")


def report(event: str) -> None:
    # One write for each line, so that the lines of different processes do not mix.
    print(f"{event}\n", end="", flush=True)


def create(snapshot: Path, volume: str, all_started: Barrier) -> None:
    with lock.read(timeout=30, label=f"create {volume}"):
        report(f"creating {volume}")
        all_started.wait()  # Possible only because all workers hold the lock concurrently.
        time.sleep(0.5)  # A slow copy.
        shutil.copy(snapshot, snapshot.with_name(volume))
        report(f"created {volume}")


def delete(snapshot: Path) -> None:
    with lock.write(timeout=30, label="delete") as guard:
        snapshot.unlink()
        report(f"deleted the snapshot with fencing token {guard.fence}")


def main() -> None:
    client.connect()
    with tempfile.TemporaryDirectory() as folder:
        snapshot = Path(folder, "snapshot")
        snapshot.write_text("data")
        all_started = multiprocessing.Barrier(VOLUMES + 1, timeout=30)
        workers = [
            multiprocessing.Process(target=create, args=(snapshot, f"volume-{number}", all_started))
            for number in range(VOLUMES)
        ]
        for worker in workers:
            worker.start()
        all_started.wait()
        delete(snapshot)
        for worker in workers:
            worker.join()


if __name__ == "__main__":
    main()
