"""Compares one acquire and release with other Python locks. Exits with 1 if it misses a target.

Needs release builds of `rmlock` and `rmd`, and `redis-server`, redis-py and tooz. The cases take
turns, so that a change in load affects all of them. Each result is the median of its batches.
Requests follow each other closely, and redis-py runs without hiredis.

    rm-python/check tools && . target/python/tools/bin/activate
    pip install --force-reinstall ./rm-python ./rm-python/server
    python rm-python/tests/benchmark.py
"""

import asyncio
import contextlib
import os
import platform
import statistics
import sys
import tempfile
import threading
import time
from functools import partial

import redis
import redis.asyncio
from tooz import coordination

import rmlock
from processes import free_port, rmd, running

ROUNDS = 20
TURN_SECONDS = 0.03
LOCAL_BATCH = 1000
NETWORK_BATCH = 10


def reuse(lock, batch):
    for _ in range(batch):
        with lock:
            pass


def write(lock, batch):
    for _ in range(batch):
        with lock.write():
            pass


def get_lock(driver, batch):
    for _ in range(batch):
        with driver.get_lock(b"tooz"):
            pass


async def reuse_async(lock, batch):
    for _ in range(batch):
        async with lock:
            pass


async def write_async(lock, batch):
    for _ in range(batch):
        async with lock.write():
            pass


def comparisons(stack, address, port):
    """Returns rows of a title, a target ratio, a batch size, our case and the other case."""

    def through_tooz(url):
        driver = coordination.get_coordinator(url, b"benchmark")
        driver.start()
        stack.callback(driver.stop)
        return partial(get_lock, driver)

    cached = stack.enter_context(rmlock.Client(address, cache=True)).rw_lock("cached")
    uncached = stack.enter_context(rmlock.Client(address)).rw_lock("uncached")
    store = redis.Redis("127.0.0.1", port)
    async_store = redis.asyncio.Redis(host="127.0.0.1", port=port)
    stack.push_async_callback(async_store.aclose)
    return [
        (
            "cached / threading.Lock",
            5,
            LOCAL_BATCH,
            partial(write, cached),
            partial(reuse, threading.Lock()),
        ),
        (
            "uncached / redis-py",
            0.4,
            NETWORK_BATCH,
            partial(write, uncached),
            partial(reuse, store.lock("sync", timeout=30)),
        ),
        (
            "tooz rm / tooz redis",
            0.6,
            NETWORK_BATCH,
            through_tooz(f"rm://{address}"),
            through_tooz(f"redis://127.0.0.1:{port}"),
        ),
        (
            "asyncio: cached / asyncio.Lock",
            None,
            LOCAL_BATCH,
            partial(write_async, cached),
            partial(reuse_async, asyncio.Lock()),
        ),
        (
            "asyncio: uncached / redis-py",
            None,
            NETWORK_BATCH,
            partial(write_async, uncached),
            partial(reuse_async, async_store.lock("async", timeout=30)),
        ),
    ]


async def measure(cases, batch):
    """Returns the microseconds per operation of each case."""
    samples = {case: [] for case in cases}
    for case in cases * ROUNDS:
        end = time.perf_counter() + TURN_SECONDS
        while (start := time.perf_counter()) < end:
            if coroutine := case(batch):
                await coroutine
            samples[case].append((time.perf_counter() - start) / batch * 1e6)
    return [statistics.median(times) for times in samples.values()]


async def main():
    async with contextlib.AsyncExitStack() as stack:
        address, port = stack.enter_context(rmd()).address, free_port()
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        flags = ["--bind", "127.0.0.1", "--port", str(port), "--save", "", "--dir", folder]
        store = stack.enter_context(running("redis-server", *flags))
        if not any("Ready to accept" in line for line in store.stdout):
            return "redis-server did not start"
        print(f"Python {platform.python_version()}, redis-py {redis.__version__}", end=", ")
        print(f"load {os.getloadavg()[0]:.1f}")
        print(f"{'':32}{'rmlock µs':>10}{'other µs':>10}{'ratio':>8}{'target':>8}")
        missed = []
        for title, target, batch, *cases in comparisons(stack, address, port):
            ours, theirs = await measure(cases, batch)
            print(f"{title:32}{ours:10.2f}{theirs:10.2f}{ours / theirs:8.2f}{target or '':>8}")
            if target and ours / theirs > target:
                missed.append(title)
    return f"missed: {', '.join(missed)}" if missed else None


if __name__ == "__main__":
    sys.exit(asyncio.run(main()))
