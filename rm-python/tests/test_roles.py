"""Roles and groups."""

import asyncio
import gc
import pickle
import signal
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

import rmlock
from processes import DEADLINE, finish, is_granted, rmctl, until


@pytest.fixture(params=["uncached", "cached", "local"])
def any_client(request, address):
    remote = request.param != "local"
    cache = request.param == "cached"
    with rmlock.Client(address, cache=cache) if remote else rmlock.Client.local() as client:
        yield client


def first(states, is_expected):
    return next(state for state in states if is_expected(state))


def test_watch_follows_campaigns_and_plain_writers(any_client, name):
    role = any_client.role(name)
    leaders = role.watch()
    first(leaders, lambda leader: leader is None)

    with role.campaign("a:80") as term:
        assert first(leaders, bool) == rmlock.Peer("a:80", term.fence)
        assert (term.is_valid(), term.is_revoked(), term.wait_revoked(0)) == (True, False, False)
    assert (term.is_valid(), term.valid_for(), term.wait_revoked()) == (False, 0, True)

    with any_client.rw_lock(name).write(label="plain"):
        first(leaders, lambda leader: leader and leader.label == "plain")


def test_candidate_is_a_standby(client, other, address, name):
    with ThreadPoolExecutor() as pool:
        with other.write() as guard:
            term = pool.submit(client.role(name).campaign("next").acquire)
            until(lambda: '"standbys":[{' in rmctl(address, "why", name))
        with term.result() as term:
            assert term.fence > guard.fence


def test_shard_moves_only_after_its_release(any_client, name):
    group = any_client.group(name)
    with group.join("a", shards=2) as a:
        shards = [next(a), next(a)]
        with group.join("b", shards=2) as b, ThreadPoolExecutor() as pool:
            gained = pool.submit(next, b)
            until(lambda: any(shard.is_revoked() for shard in shards))
            moving = first(shards, rmlock.Shard.is_revoked)
            assert moving.is_valid()
            assert not gained.done()

            moving.release()
            with gained.result() as shard:
                assert (shard.index, shard.fence > moving.fence) == (moving.index, True)
            members = first(group.watch(), lambda members: members and len(members) == 2)
            assert sorted(member.label for member in members) == ["a", "b"]
    for shard in shards:
        shard.release()


def test_leaving_revokes_the_shards_but_releases_none(any_client, name):
    with any_client.group(name).join(shards=1) as member:
        shard = next(member)
        assert member.status() == "joined"
    with shard:
        assert shard.wait_revoked(DEADLINE)
        assert shard.is_valid()
    assert (member.status(), list(member)) == ("ended", [])


def test_close_lets_an_owner_flush_under_a_lock(any_client, name):
    def serve(shard):
        with shard:
            shard.wait_revoked()
            with any_client.rw_lock(name).write(), any_client.typed_lock(name, "dlm").request("EX"):
                return shard.is_valid()

    with any_client.group(name).join(shards=1) as member, ThreadPoolExecutor() as pool:
        flushed = pool.submit(serve, next(member))
        iterations = [pool.submit(list, it) for it in [member, any_client.group(name).watch()]]
        assert any_client.close(DEADLINE)
        assert flushed.result()
        assert iterations[0].result() == []
        iterations[1].result()
    with pytest.raises(rmlock.Closed):
        any_client.role(name).campaign().acquire()


def test_close_ends_a_campaign_and_reopening_allows_the_next(any_client, name):
    role = any_client.role(name)
    with ThreadPoolExecutor() as pool:
        with role.campaign() as term:
            standby = pool.submit(role.campaign().acquire)
            assert not any_client.close(0.1)
            assert (term.is_revoked(), term.is_valid()) == (True, True)
        assert isinstance(standby.exception(), rmlock.Closed)

    assert any_client.close(DEADLINE)
    with any_client, role.campaign() as term:
        assert not term.is_revoked()


def test_collected_term_is_held_until_close(client, other, name):
    with pytest.warns(ResourceWarning, match="garbage collected"):
        client.role(name).campaign().acquire()
    gc.collect()
    assert not is_granted(other.write)
    assert client.close(DEADLINE)
    assert is_granted(other.write, DEADLINE)


def test_release_of_a_lost_term_raises_nothing(client, address, name):
    with client.role(name).campaign() as term:
        rmctl(address, "release", "--force", "--now", "--reason=test", name)
        assert term.wait_revoked(DEADLINE)
        assert not term.is_valid()
    term.release()


def test_member_that_keeps_dropping_a_shard_is_warned(client, name, caplog):
    with client.group(name).join(shards=1) as member:
        for _ in range(4):
            next(member).release()
        until(lambda: "keeps dropping a shard" in caplog.text)
    assert caplog.text.count("keeps dropping a shard") == 1


def test_newcomer_with_another_number_of_shards_is_refused(client, name):
    group = client.group(name)
    with group.join("a", shards=1) as a, next(a):
        first(group.watch(), bool)
        with group.join("b", shards=2) as b, pytest.raises(rmlock.Refused, match="the group has 1"):
            next(b)


@pytest.mark.parametrize(
    "call",
    [
        lambda client: client.role(""),
        lambda client: client.group("a/@b"),
        lambda client: client.role("a").campaign("x" * 101),
        lambda client: client.role("\ud800"),
        lambda client: client.group("a").join(shards=-1),
        lambda client: client.group("a").join(shards=4097),
        lambda client: client.group("a").join(shards=2**200),
    ],
)
def test_invalid_argument_is_rejected_at_the_call(call):
    with pytest.raises(rmlock.InvalidArgument):
        call(rmlock.Client.local())


def test_member_needs_a_with_statement():
    with pytest.raises(rmlock.UsageError, match="has not joined"):
        next(rmlock.Client.local().group("a").join())


def test_canceled_waits_hold_nothing_and_lose_nothing(any_client, name):
    async def until_granted(start):
        """Cancels a wait after more and more turns of the loop."""
        for turns in range(10**6):
            task = asyncio.ensure_future(start())
            for _ in range(turns):
                await asyncio.sleep(0)
            if not task.cancel():
                return task.result()
        raise AssertionError

    async def main():
        role = any_client.role(name)
        async with await until_granted(lambda: role.campaign("a").acquire_async()) as term:
            leaders = role.watch()
            while await until_granted(leaders.__anext__) != ("a", term.fence):
                pass

        async with any_client.group(name).join(shards=3) as member:
            shards = [await until_granted(member.__anext__) for _ in range(3)]
        for shard in shards:
            async with shard:
                assert await shard.wait_revoked_async(DEADLINE)
        return sorted(shard.index for shard in shards)

    assert asyncio.run(main()) == [0, 1, 2]
    assert any_client.close(DEADLINE)


def test_closing_a_watch_ends_its_iteration_in_another_thread(client, name):
    leaders, has_started = client.role(name).watch(), threading.Event()
    thread = threading.Thread(target=lambda: [has_started.set() for _ in leaders])
    thread.start()
    assert has_started.wait(DEADLINE)
    leaders.close()
    thread.join(DEADLINE)
    assert not thread.is_alive()


def test_handles_can_be_pickled(client, name):
    with pickle.loads(pickle.dumps(client.role(name))).campaign() as term:
        assert term.is_valid()


def test_forked_child_owns_nothing_and_can_join(script, name):
    code = f"""
        group = client.group({name!r})
        with group.join("parent", shards=1) as member, next(member) as shard:
            if os.fork() == 0:
                print(shard.is_valid(), shard.wait_revoked(), member.status())
                shard.release()
                try:
                    next(member)
                except rmlock.Inherited:
                    print(next(filter(None, group.watch()))[0].label)
                os._exit(0)
            os.wait()
            print(shard.is_valid())"""
    with script(code, before="import warnings; warnings.simplefilter('ignore')") as process:
        assert finish(process).split() == ["False", "True", "ended", "parent", "True"]


def test_ctrl_c_ends_the_workers_and_frees_the_shards(script, client, name):
    code = f"""
        signal.signal(signal.SIGINT, signal.default_int_handler)
        def serve(shard):
            with shard:
                print("serving")
                shard.wait_revoked()
        with client.group({name!r}).join(shards=1) as member:
            for shard in member:
                threading.Thread(target=serve, args=[shard]).start()"""
    with script(code) as process:
        assert process.stdout.readline().startswith("serving")
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE) == -signal.SIGINT
    with client.group(name).join(shards=2) as member, next(member) as shard:
        assert shard.is_valid()


def test_exit_frees_a_term_and_ends_a_watch(script, other, name):
    code = f"""
        role = client.role({name!r})
        term, leaders = role.campaign().acquire(), role.watch()
        next(leaders)"""
    with script(code) as process:
        finish(process)
    assert is_granted(other.write, DEADLINE)
