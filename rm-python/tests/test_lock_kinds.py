"""Several locks at once, conversions, paths, declared types, writers and the local client."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import PurePosixPath

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, python, rmctl, rmd, until

TYPES = """
[[lock-type]]
name = "journal"
id = 5000
modes = [
    { name = "Append", access = "write", conflicts = ["Compact"] },
    { name = "Compact", access = "write", conflicts = ["Append", "Compact"] },
]
"""


def test_opposite_orders_do_not_deadlock(client, name):
    def transfer(names):
        with client.lock_all(write=names, timeout=DEADLINE) as guards:
            return guards[name].fence

    names = [name, f"{name}/b"]
    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(transfer, [names, names[::-1]] * 25))) == 50


def test_failed_group_holds_nothing(client, name, other):
    first = client.rw_lock(name[:-1])
    with other.read(), pytest.raises(rmlock.Timeout) as raised:
        client.lock_all(write=[name, first.name], timeout=0.2).acquire()
    assert raised.value.name == other.name
    assert is_granted(first.write)


@pytest.mark.parametrize("is_async", [False, True])
def test_group_fetches_later_locks_without_holding_them(
    address: str, name: str, other: rmlock.RwLock, is_async: bool
) -> None:
    later = f"{name}/later"
    with rmlock.Client(address, cache=True) as client, ThreadPoolExecutor(1) as pool:
        client.connect()
        group = client.lock_all(write=[name, later], timeout=DEADLINE)
        with other.write():
            acquired = pool.submit(
                lambda: asyncio.run(group.acquire_async()) if is_async else group.acquire()
            )
            until(lambda: later in rmctl(address, "ls", later))
            assert is_granted(rmlock.Client(address).rw_lock(later).write, DEADLINE)
        acquired.result().release()


def test_name_in_both_lists_is_locked_for_writing(client, name, other):
    async def main():
        async with client.lock_all(read=[name], write=[name]) as guards:
            return len(guards), is_granted(other.read)

    assert asyncio.run(main()) == (1, False)


def test_upgrade_waits_for_readers_and_raises_the_token(lock, other):
    with ThreadPoolExecutor() as pool, lock.upgradable_read() as guard:
        before = guard.fence
        with other.read():
            upgrade = pool.submit(guard.upgrade)
            until(lambda: not is_granted(other.read))
            assert guard.is_valid()
            assert not upgrade.done()
        upgrade.result()
        assert guard.fence > before
        assert not is_granted(other.read)


@pytest.mark.parametrize("timeout", [0, 0.05])
def test_failed_upgrade_keeps_the_lock(lock, other, timeout):
    with lock.upgradable_read() as guard:
        with other.read(), pytest.raises(rmlock.Timeout):
            guard.upgrade(timeout)
        assert not is_granted(other.write)
        guard.upgrade(DEADLINE)


def test_canceled_upgrade_keeps_the_lock(lock, other):
    async def main():
        async with await lock.upgradable_read().acquire_async() as guard:
            with other.read(), pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(guard.upgrade_async(), 0.05)
            assert is_granted(other.read, DEADLINE)
            assert not is_granted(other.write)

    asyncio.run(main())


def test_release_ends_a_waiting_upgrade(lock, other):
    guard = lock.upgradable_read().acquire()
    with ThreadPoolExecutor() as pool, other.read():
        upgrade = pool.submit(guard.upgrade)
        until(lambda: not is_granted(other.read))
        guard.release()
        assert isinstance(upgrade.exception(DEADLINE), rmlock.UsageError)


def test_wait_lost_outlasts_conversions(lock, address, name):
    async def main():
        guard = await lock.upgradable_read().acquire_async()
        lost = asyncio.create_task(guard.wait_lost_async(DEADLINE))
        await asyncio.sleep(0)
        await guard.upgrade_async()
        guard.downgrade()
        rmctl(address, "release", "--force", "--now", "--reason", "test", name)
        assert await lost
        guard.release()

    with pytest.raises(rmlock.Lost):
        asyncio.run(main())


def test_downgrade_admits_only_readers(lock, other):
    with lock.write() as guard:
        guard.downgrade()
        assert (is_granted(other.read, DEADLINE), is_granted(other.write)) == (True, False)


def test_plain_reader_cannot_upgrade(lock):
    with lock.read() as guard, pytest.raises(rmlock.UsageError, match="upgradable_read"):
        guard.upgrade()


def test_path_lock_covers_the_paths_below_it(client, name):
    with client.path_lock(PurePosixPath(name, "a")).write():
        paths = [name, f"{name}/a/b", f"{name}/c"]
        assert [is_granted(client.path_lock(it).read) for it in paths] == [False, False, True]


def test_path_fences_reject_an_earlier_holder_of_a_descendant(client, name):
    with client.path_lock(f"/{name}//a").write() as earlier:
        pass
    with client.path_lock(name).write() as later:
        pass

    root, parent, own = earlier.fences
    assert (root.path, root.is_ancestor) == (b"/", True)
    assert (parent.path, parent.is_ancestor) == (name.encode(), True)
    assert own == (f"{name}/a".encode(), earlier.fence, False)
    assert parent.token < later.fences[-1].token


def test_path_fences_follow_an_upgrade(client, name):
    with client.path_lock(f"{name}/a").read() as guard:
        before = guard.fences
        guard.upgrade()
        assert before[-1].token < guard.fences[-1].token == guard.fence


def test_only_a_path_guard_has_fences(client, name):
    with client.rw_lock(name).write() as guard, pytest.raises(rmlock.UsageError, match="path"):
        _ = guard.fences


def test_path_guard_upgrades_and_downgrades(client, name):
    parent = client.path_lock(name)
    with client.path_lock(f"{name}/a").read() as guard:
        before = guard.fence
        guard.upgrade(DEADLINE)
        assert (guard.mode, is_granted(parent.read)) == ("write", False)
        assert guard.fence > before

        guard.downgrade()
        assert (guard.mode, is_granted(parent.write)) == ("read", False)
        assert is_granted(parent.read, DEADLINE)


@pytest.mark.parametrize("timeout", [0, 0.05])
def test_failed_path_upgrade_leaves_a_read_guard(client, name, timeout):
    path = client.path_lock(f"{name}/a")
    with path.read() as guard:
        with path.read(), pytest.raises(rmlock.Timeout):
            guard.upgrade(timeout)
        assert (guard.mode, is_granted(path.write)) == ("read", False)
        assert is_granted(client.path_lock(name).read, DEADLINE)


def test_canceled_path_upgrade_leaves_a_read_guard(client, name):
    path = client.path_lock(f"{name}/a")

    async def main():
        async with path.read() as guard:
            with path.read(), pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(guard.upgrade_async(), 0.05)
            assert (guard.mode, is_granted(path.write)) == ("read", False)
            assert is_granted(client.path_lock(name).read, DEADLINE)

    asyncio.run(main())


def test_second_of_two_path_upgrades_is_refused(client, name):
    path = client.path_lock(f"{name}/a")
    with ThreadPoolExecutor() as pool, path.read() as first:
        with path.read() as second:
            upgrade = pool.submit(first.upgrade)
            until(lambda: not is_granted(path.read))
            assert first.is_valid()
            with pytest.raises(rmlock.Refused, match="deadlock"):
                second.upgrade(DEADLINE)
        upgrade.result(DEADLINE)


def test_release_ends_a_waiting_path_upgrade(client, name):
    path = client.path_lock(f"{name}/a")
    guard = path.read().acquire()
    with ThreadPoolExecutor() as pool, path.read():
        upgrade = pool.submit(guard.upgrade)
        until(lambda: not is_granted(path.read))
        guard.release()
        assert isinstance(upgrade.exception(DEADLINE), rmlock.UsageError)
    assert is_granted(client.path_lock(name).write, DEADLINE)


def test_conversion_waits_behind_a_request_that_its_hold_does_not_block(client, name):
    lock = client.typed_lock(name, "dlm")
    with ThreadPoolExecutor() as pool:
        with lock.request("CW"):
            backup = pool.submit(is_granted, partial(lock.request, "PR"), DEADLINE)
            until(lambda: not is_granted(partial(lock.request, "CW")))
            with lock.request("CR") as guard, pytest.raises(rmlock.Timeout):
                guard.convert("CW", timeout=0)
        assert backup.result()


@pytest.fixture(params=["server", "local"])
def typed_client(request, tmp_path):
    (file := tmp_path / "types.toml").write_text(TYPES)
    if request.param == "local":
        yield rmlock.Client.local(lock_types=file)
        return
    with rmd("--lock-types", file) as server, rmlock.Client(server.address) as client:
        yield client


def test_declared_type_follows_its_table(typed_client):
    journal = typed_client.typed_lock("a", "journal")
    with journal.request("Append"):
        requests = [partial(journal.request, mode) for mode in ("Append", "Compact")]
        assert [is_granted(request) for request in requests] == [True, False]


def test_typed_guard_converts_and_downgrades(typed_client):
    journal = typed_client.typed_lock("a", "journal")
    append = partial(journal.request, "Append")
    with append() as guard:
        first = guard.fence
        guard.convert("Compact")
        assert (guard.mode, is_granted(append)) == ("Compact", False)
        assert guard.fence > first
        guard.downgrade("Append")
        assert (guard.mode, is_granted(append)) == ("Append", True)


def test_conversion_that_times_out_keeps_the_mode(typed_client):
    lock = typed_client.typed_lock("a", "dlm")
    with lock.request("PR"), lock.request("PR") as guard:
        with pytest.raises(rmlock.Timeout):
            guard.convert("EX", timeout=0.05)
        assert (guard.mode, guard.is_valid()) == ("PR", True)


def test_second_of_two_conversions_that_block_each_other_is_refused(typed_client):
    async def convert_both(first, second):
        waiting = asyncio.ensure_future(first.convert_async("EX"))
        await asyncio.sleep(0)
        with pytest.raises(rmlock.Refused, match="deadlock"):
            await second.convert_async("EX")
        assert (first.mode, first.is_valid()) == ("PR", True)
        second.downgrade("NL")
        await waiting

    lock = typed_client.typed_lock("a", "dlm")
    with lock.request("PR") as first, lock.request("PR") as second:
        asyncio.run(convert_both(first, second))
        assert first.mode == "EX"


def test_conversion_on_a_closed_client_is_not_temporary():
    async def close_during_conversion(guard, other):
        closing = asyncio.ensure_future(client.close_async())
        with pytest.raises(rmlock.Closed):
            await guard.convert_async("EX")
        guard.release()
        other.release()
        await closing

    client = rmlock.Client.local()
    guards = [client.typed_lock("a", "dlm").request("PR").acquire() for _ in range(2)]
    asyncio.run(close_during_conversion(*guards))


def test_canceled_conversion_blocks_no_request(typed_client):
    lock = typed_client.typed_lock("a", "dlm")
    with lock.request("PR"), lock.request("PR") as guard:
        with pytest.raises(asyncio.TimeoutError):
            asyncio.run(asyncio.wait_for(guard.convert_async("EX"), 0.05))
        assert (guard.mode, is_granted(partial(lock.request, "PR"))) == ("PR", True)


@pytest.mark.parametrize(("mode", "text"), [("Compact", "not weaker"), ("Erase", "one of Append")])
def test_downgrade_rejects_a_mode(typed_client, mode, text):
    journal = typed_client.typed_lock("a", "journal")
    with journal.request("Append") as guard, pytest.raises(rmlock.InvalidArgument, match=text):
        guard.downgrade(mode)


@pytest.mark.parametrize(("kind", "listed"), [("journal", "Compact"), ("diary", "journal")])
def test_unknown_type_or_mode_lists_the_choices(typed_client, kind, listed):
    with pytest.raises(rmlock.InvalidArgument, match=listed):
        typed_client.typed_lock("a", kind).request("Erase").acquire()


def test_follower_sees_the_leader_and_its_end(lock, other):
    assert other.writer() is None
    with lock.write(label="10.0.0.7:80") as guard:
        leader = other.writer_changed(None)
        assert leader == ("10.0.0.7:80", "first", guard.fence)
        assert other.writer_changed(leader, timeout=0.05) == leader
    assert asyncio.run(other.writer_changed_async(leader)) is None


def test_local_clients_have_separate_locks():
    first, second = rmlock.Client.local(), rmlock.Client.local()
    with first, first.rw_lock("a").write():
        assert [is_granted(it.rw_lock("a").write) for it in (first, second)] == [False, True]


def test_tokens_of_a_local_client_rise_after_it_is_reopened() -> None:
    client, tokens = rmlock.Client.local(), []
    for _ in range(2):
        with client, client.lock("a") as guard:
            tokens.append(guard.fence)
    assert tokens[0] < tokens[1]


def test_guard_of_a_closed_local_client_blocks_the_reopened_one() -> None:
    client = rmlock.Client.local()
    lock = client.rw_lock("a")
    guard = lock.write().acquire()
    assert not client.close(0)
    with client:
        assert not is_granted(lock.write)
        guard.release()
        assert is_granted(lock.write)


def test_closing_a_local_client_fails_requests_and_waits_for_guards() -> None:
    async def main() -> None:
        client = rmlock.Client.local()
        lock = client.rw_lock("a")
        with lock.read():
            calls = [lock.write().acquire_async(), lock.writer_changed_async(None)]
            waiters = [asyncio.create_task(call) for call in calls]
            closing = asyncio.create_task(client.close_async(DEADLINE))
            for waiter in waiters:
                with pytest.raises(rmlock.Closed):
                    await waiter
            with pytest.raises(rmlock.Closed):
                lock.read().acquire()
            assert not closing.done()
        assert await closing

    asyncio.run(main())


def test_local_client_refuses_a_forked_child():
    code = """
        import os, warnings, rmlock
        warnings.simplefilter("ignore", DeprecationWarning)
        lock = rmlock.Client.local().rw_lock("a")
        lock.write().acquire().release()
        if os.fork() == 0:
            lock.write().acquire()
        os.wait()
    """
    with python(code) as parent:
        assert "UsageError: a local client" in finish(parent)
