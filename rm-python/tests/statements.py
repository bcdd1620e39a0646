"""Runs statements that call `acquire`, and prints each one that leaves the lock in a wrong state.

This program needs only `rmlock`, so that it can check the bytecode of any interpreter.
"""

import asyncio  # noqa: F401 (the statements use this module)
import builtins
import contextlib
import gc
import io
import logging
import textwrap
from collections.abc import Iterator
from typing import Any

import rmlock

# `CALL` stands for a call of `acquire`, or for an awaited call of `acquire_async`.
DISCARDING = [
    "CALL",
    "if CALL: pass",
    "if not CALL: raise KeyError",
    "if yes and CALL and yes: no = 1",
    "if CALL or no: no = 1",
    "if CALL is not None: no = 1",
    "if CALL is None: no = 1",
    "if CALL == True: no = 1",
    "while not CALL: pass",
    "assert CALL",
    "failed = not CALL",
    "result = CALL and 1",
    "result = 1 if CALL else 2",
    "CALL or print()",
    "no or CALL",
    "CALL if yes else print()\nfor _ in (): pass",
    "CALL if yes else (" + "no, " * 300 + ")\nfor _ in (): pass",
    "token = CALL.fence",
    "if CALL.is_valid(): no = 1",
    "try: CALL\nexcept rmlock.Timeout: pass",
]
KEEPING = [
    "guard = CALL",
    "if guard := CALL: no = 1",
    "guard = CALL or None",
    "guard = yes and CALL",
    "guard = CALL if yes else None",
    "guard, other = CALL, 1",
    "guards = [CALL, yes == no]",
    "[].append(CALL)",
    "{}[0] = CALL",
    "dict(guard=CALL, other=yes if no else None)",
    "release = CALL.release",
    "match CALL:\n case None: pass\n case guard: pass",
    "guard = CALL\nraise KeyError",
]
# The bodies of a function whose caller decides.
RETURNING = [
    "return CALL",
    "return CALL if yes else None",
    "return CALL or None",
    "for _ in range(3):\n try: return CALL\n except rmlock.Timeout: pass",
    "with contextlib.nullcontext(), contextlib.nullcontext(): return CALL",
    "try: return CALL\nfinally:\n if yes: str(no)",
    "try: raise KeyError\nexcept KeyError as error: return CALL",
]
ASYNC_DISCARDING = [
    "await asyncio.wait_for(request.acquire_async(), 60)",
    "if await asyncio.wait_for(request.acquire_async(), None): no = 1",
    "async def get(): return await asyncio.wait_for(request.acquire_async(), 60)\nawait get()",
    "async def get():\n async with contextlib.nullcontext(): return request.acquire()\nawait get()",
]
ASYNC_KEEPING = [
    "guard = await asyncio.wait_for(request.acquire_async(), 60)",
    "await asyncio.wait([asyncio.create_task(request.acquire_async())], timeout=60)",
    "guard = await asyncio.create_task(request.acquire_async())",
    "guard = await asyncio.to_thread(request.acquire)",
    "async def get(): return request.acquire()\nguard = await asyncio.create_task(get())",
    "def each(): yield request.acquire()\nfor guard in each(): pass",
    "async def each(): yield await request.acquire_async()\nasync for guard in each(): pass",
    "with contextlib.suppress(StopIteration): request.acquire_async().send(None)",
]
CALLS = {"request.acquire()": "", "(await request.acquire_async())": "async "}


def cases() -> Iterator[tuple[str, bool]]:
    """Yields each statement, and whether the lock must be held after its function has ended."""
    for call, prefix in CALLS.items():
        yield from ((it.replace("CALL", call), True) for it in DISCARDING)
        yield from ((it.replace("CALL", call), False) for it in KEEPING)

        for body in RETURNING:
            helper = f"{prefix}def get():\n{textwrap.indent(body.replace('CALL', call), ' ')}\n"
            use = "await get()" if prefix else "get()"
            yield helper + use, True
            yield f"{helper}guard = {use}", False

    yield from ((it, True) for it in ASYNC_DISCARDING)
    yield from ((it, False) for it in ASYNC_KEEPING)


def is_held_after(source: str, mode: str = "exec") -> bool:
    code = compile(source, "<statement>", mode)
    # The interpreter specializes an instruction after a few executions.
    outcomes = set()
    for _ in range(12):
        with rmlock.Client.local() as client:
            lock = client.rw_lock("a")
            names: dict[str, Any] = globals() | {"request": lock.write()}
            with contextlib.suppress(KeyError), contextlib.redirect_stdout(io.StringIO()):
                exec(code, names)

            # The prompt keeps its last result.
            vars(builtins).pop("_", None)
            gc.collect()
            outcomes.add(client.lock("a").locked())
    (outcome,) = outcomes
    return outcome


def main() -> None:
    logging.disable()
    gc.freeze()
    for statement, must_hold in cases():
        body = textwrap.indent(f"yes, no = True, False\n{statement}", " ")
        if is_held_after(f"async def run():\n{body}\nasyncio.run(run())") != must_hold:
            print("released:" if must_hold else "held:", statement)

    if not is_held_after("request.acquire()", "single"):
        print("released at the prompt")


main()
