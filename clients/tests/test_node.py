"""The behavior that only the Node client has."""

import os
import subprocess

import pytest

from conftest import HERE
from processes import DEADLINE


def node(deployment, code):
    module = (HERE.parent / "node/rmlock.mjs").as_uri()
    prelude = f'import {{ Client }} from "{module}"; const client = new Client();'
    command = ["node", "--input-type=module", "--eval", prelude + code]
    variables = os.environ | {"RM_LOCK_API": deployment.apis[0]}
    result = subprocess.run(
        command, env=variables, timeout=DEADLINE, capture_output=True, text=True, check=False
    )
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout.strip()


def test_unknown_option_is_rejected(deployment):
    code = 'await client.acquire("a", { timeout: 300 }).catch((error) => console.log(`${error}`))'
    assert node(deployment, code).startswith("TypeError: unknown option timeout")


def test_callback_that_throws_releases_the_lock(deployment):
    code = """
        await client.withLock("a", () => { throw "failed"; }).catch(console.log);
        await client.withLock("a", { timeoutMs: 1000 }, () => console.log("free"));"""
    assert node(deployment, code).split() == ["failed", "free"]


@pytest.mark.parametrize("check", ["signal.aborted", "signal.reason", "signal.throwIfAborted()"])
def test_signal_reports_a_loss_during_synchronous_work(deployment, check):
    code = f"""
        const {{ signal }} = await client.acquire("a", {{ leaseMs: 1000 }});
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1500);
        try {{ if (!{check}) console.log("valid"); }} catch {{}}"""
    assert node(deployment, code) == ""


def test_ambiguous_target_is_rejected(deployment):
    code = """
        const targets = [["a"], { write: "a" }, { semaphore: "a" }, { semaphore: "a", read: [] }];
        const report = (error) => console.log(error.name);
        for (const target of targets) await client.acquire(target).catch(report);"""
    assert node(deployment, code).split() == 4 * ["TypeError"]


def test_forgotten_hold_lets_the_process_exit(deployment):
    code = 'await client.acquire("a"); setTimeout(() => console.log("done"), 300);'
    assert node(deployment, code) == "done"


def test_many_waiters_share_a_signal_without_a_warning(deployment):
    code = """
        await client.acquire("a");
        const signal = AbortSignal.timeout(500);
        const wait = () => client.acquire("a", { signal }).catch((error) => error.name);
        console.log(...new Set(await Promise.all(Array.from({ length: 50 }, wait))));"""
    assert node(deployment, code) == "TimeoutError"
