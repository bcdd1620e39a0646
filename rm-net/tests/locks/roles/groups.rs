//! Tests of `Group`, its members and their shards.

use std::sync::Arc;
use std::time::{Duration, Instant};

use rm_core::access::{Action, Rule, Rules};
use rm_core::error::LostReason;
use rm_core::resource::ResourceType as _;
use rm_net::roles::{Member, MemberStatus, Peer, Watch};
use rm_net::{AcquireError, Client, Observed, RoleError, Shard};
use rm_test_support::net::{
    Cluster, Replica, TIMEOUT, connect, elect, short_lease, until, until_balanced, until_leader,
    until_observed, within,
};
use rm_test_support::proxy::Proxy;
use rm_types::SemaphoreType;

use super::{force_release, force_release_of, relay_of};

async fn until_listed(watch: &mut Watch<Vec<Peer>>, labels: &[&str]) {
    until_observed(watch, |state| {
        let Observed::Known(members) = state else {
            return false;
        };
        let mut listed = Vec::from_iter(members.iter().map(|member| &*member.label));
        listed.sort_unstable();
        listed == labels
    })
    .await;
}

async fn next_shard(member: &mut Member) -> Shard {
    within("a shard", member.next()).await.unwrap().unwrap()
}

async fn until_status(member: &Member, status: MemberStatus) {
    until(&format!("{status:?}"), || member.status() == status).await;
}

/// Lets three members join in turn, and one of them leave.
async fn join_and_leave(clients: [Client; 3]) {
    let mut watch = clients[0].group("g").watch();
    until_listed(&mut watch, &[]).await;

    let a = Replica::join(&clients[0].group("g"), "a", 12);
    until_balanced(&[&a], 12).await;
    let first_tokens = a.shards();
    let b = Replica::join(&clients[1].group("g"), "b", 12);
    let c = Replica::join(&clients[2].group("g"), "c", 12);
    until_balanced(&[&a, &b, &c], 12).await;
    until_listed(&mut watch, &["a", "b", "c"]).await;

    drop(a);
    until_balanced(&[&b, &c], 12).await;
    until_listed(&mut watch, &["b", "c"]).await;
    for (index, token) in b.shards().into_iter().chain(c.shards()) {
        assert!(token > first_tokens[&index]);
    }
}

#[tokio::test]
async fn members_share_the_shards_directly_and_behind_an_agent() {
    let cluster = Cluster::start().await;
    let (_agent, behind) = relay_of(&cluster.endpoint, "agent").await;
    let (b, c) = (connect(&behind, "b").await, connect(&behind, "c").await);
    join_and_leave([cluster.client("a").await, b, c]).await;
}

#[tokio::test]
async fn members_share_the_shards_in_process() {
    let client = Client::in_process();
    join_and_leave([client.clone(), client.clone(), client]).await;
}

#[tokio::test(start_paused = true)]
async fn in_process_group_follows_a_paused_clock() {
    let mut member = Client::in_process().group("g").join("a", 1);
    let shard = tokio::time::timeout(Duration::from_secs(1), member.next()).await;
    assert_eq!(shard.unwrap().unwrap().unwrap().index(), 0);
}

#[test]
fn member_needs_no_runtime() {
    let mut member = Client::in_process().group("g").join("a", 1);
    let shard = rm_core::runtime::block_on(member.next()).unwrap().unwrap();

    drop(member);
    rm_core::runtime::block_on(shard.revoked());
    assert!(shard.is_valid());
}

#[tokio::test]
async fn idle_group_sends_no_requests() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let client = connect(&proxy.endpoint, "a").await;
    let a = Replica::join(&client.group("g"), "a", 4);
    let b = Replica::join(&cluster.client("b").await.group("g"), "b", 4);
    let _term = elect(&cluster.client("leader").await, "x", "leader").await;
    let role = client.role("x");
    let _watch = role.watch();
    let _standby = tokio::spawn(async move { role.campaign("a").await });
    until_balanced(&[&a, &b], 4).await;

    // Any retry would recur within a second. A client with a waiting request renews every two.
    let mut last_change = (Instant::now(), 0);
    until("the connection stays quiet", || {
        if proxy.chunks() != last_change.1 {
            last_change = (Instant::now(), proxy.chunks());
        }
        last_change.0.elapsed() > Duration::from_millis(1_500)
    })
    .await;
}

#[tokio::test]
async fn shard_moves_only_after_its_owner_drops_it() {
    let client = Client::in_process();
    let group = client.group("g");
    let mut first = group.join("a", 2);
    let shards = [next_shard(&mut first).await, next_shard(&mut first).await];

    let second = Replica::join(&group, "b", 2);
    let moving = within("a revocation", async {
        tokio::select! {
            () = shards[0].revoked() => 0,
            () = shards[1].revoked() => 1,
        }
    });
    let moving = moving.await;
    assert!(shards[moving].is_valid() && second.shards().is_empty());

    let index = shards[moving].index();
    let _kept = shards.into_iter().find(|shard| shard.index() != index);
    until("the shard moves", || second.shards().contains_key(&index)).await;
}

#[tokio::test]
async fn revocation_wakes_every_waiting_task() {
    let group = Client::in_process().group("g");
    let mut first = group.join("a", 2);
    for _ in 0..2 {
        let shard = Arc::new(next_shard(&mut first).await);
        for shard in [Arc::clone(&shard), shard] {
            tokio::spawn(async move { shard.revoked().await });
        }
    }

    let _shard = next_shard(&mut group.join("b", 2)).await;
}

#[tokio::test]
async fn shard_that_is_dropped_early_is_offered_again() {
    let mut member = Client::in_process().group("g").join("a", 1);
    let first_token = next_shard(&mut member).await.fence();
    assert!(next_shard(&mut member).await.fence() > first_token);
}

#[tokio::test]
async fn shard_that_was_never_accepted_moves_to_a_newcomer() {
    let client = Client::in_process();
    let _idle = client.group("g").join("a", 2);
    for shard in ["g/@shard/0", "g/@shard/1"] {
        within("an owner", client.rw_lock(shard).writer_changed(None))
            .await
            .unwrap();
    }

    let _shard = next_shard(&mut client.group("g").join("b", 2)).await;
}

#[tokio::test]
async fn graceful_shutdown_hands_the_shards_over() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let group = client.group("g");
    let a = Replica::join(&group, "a", 4);
    let b = Replica::join(&cluster.client("b").await.group("g"), "b", 4);
    until_balanced(&[&a, &b], 4).await;

    assert!(client.shut_down_gracefully(TIMEOUT).await.is_complete);
    until_balanced(&[&b], 4).await;
    let mut late = group.join("a", 4);
    assert!(within("the end", late.next()).await.unwrap().is_none());
}

#[tokio::test]
async fn newcomer_with_another_number_of_shards_fails() {
    let client = Client::in_process();
    let a = Replica::join(&client.group("g"), "a", 4);
    until_listed(&mut client.group("g").watch(), &["a"]).await;
    until_balanced(&[&a], 4).await;
    let tokens = a.shards();

    for own in [0, 2, 8] {
        let joined = within("the error", client.group("g").join("b", own).next()).await;
        assert_eq!(
            joined.unwrap_err(),
            RoleError::ShardMismatch { own, group: 4 }
        );
    }
    assert_eq!(a.shards(), tokens);

    let joined = client.group("g").join("b", 4_097).next().await;
    assert_eq!(
        joined.unwrap_err(),
        RoleError::TooManyShards { shards: 4_097 }
    );
}

#[tokio::test(start_paused = true)]
async fn newcomer_gets_no_shard_while_one_of_another_number_has_an_owner() {
    let client = Client::in_process();
    let mut old = client.group("g").join("old", 1);
    let flushing = next_shard(&mut old).await;
    drop(old);
    until_listed(&mut client.group("g").watch(), &[]).await;

    let mut new = client.group("g").join("new", 2);
    let early = tokio::time::timeout(Duration::from_secs(60), new.next()).await;
    assert!(early.is_err() && flushing.is_valid());

    drop(flushing);
    let _both = [next_shard(&mut new).await, next_shard(&mut new).await];
}

#[tokio::test]
async fn shard_is_lost_with_its_members_permit() {
    let cluster = Cluster::start().await;
    let mut member = cluster.client("a").await.group("g").join("a", 1);
    let old = next_shard(&mut member).await;

    force_release_of(&cluster, SemaphoreType::ID, "g/@shards#1000001").await;
    assert_eq!(within("the loss", old.lost()).await, LostReason::Revoked);
    within("the revocation", old.revoked()).await;
    assert_eq!(
        (old.is_valid(), old.valid_for()),
        (false, Some(Duration::ZERO))
    );

    drop(old);
    assert!(next_shard(&mut member).await.is_valid());
}

#[tokio::test(start_paused = true)]
async fn one_of_two_simultaneous_members_with_different_numbers_fails() {
    let client = Client::in_process();
    let members = [2, 4].map(|shards| client.group("g").join(&shards.to_string(), shards));

    // The paused clock advances only while all tasks are idle.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let mut statuses = members.each_ref().map(Member::status);
    statuses.sort_by_key(|status| *status == MemberStatus::Ended);
    assert_eq!(statuses, [MemberStatus::Joined, MemberStatus::Ended]);
}

#[tokio::test]
async fn newcomer_to_a_full_group_waits_and_reports_why() {
    let group = Client::in_process().group("g");
    let mut members = Vec::from_iter((0..128).map(|number| group.join(&number.to_string(), 0)));
    for member in &members {
        until_status(member, MemberStatus::Joined).await;
    }

    let newcomer = group.join("newcomer", 0);
    until_status(&newcomer, MemberStatus::GroupFull).await;
    members.pop();
    until_status(&newcomer, MemberStatus::Joined).await;
}

#[tokio::test]
async fn hung_member_stays_out_after_a_forced_release() {
    let cluster = Cluster::start().await;
    let mut hung = cluster.client("hung").await.group("g").join("hung", 2);
    let _never_polled = [next_shard(&mut hung).await, next_shard(&mut hung).await];
    let client = cluster.client("b").await;
    for seat in (0..128).map(|seat| format!("g/@seat/{seat}")) {
        if cluster.server.rw_lock(&seat).try_read().await.is_err() {
            force_release(&cluster, &seat).await;
        }
    }
    until_status(&hung, MemberStatus::Suspended).await;

    let b = Replica::join(&client.group("g"), "b", 2);
    force_release(&cluster, "g/@shard/0").await;
    force_release(&cluster, "g/@shard/1").await;
    until_balanced(&[&b], 2).await;
    until_listed(&mut client.group("g").watch(), &["b"]).await;

    let recovered = Replica::of(hung);
    until_balanced(&[&recovered, &b], 2).await;
}

#[tokio::test]
async fn hung_member_does_not_retake_a_shard_that_an_operator_has_released() {
    let cluster = Cluster::start().await;
    let mut hung = cluster.client("hung").await.group("g").join("hung", 1);
    let _never_polled = next_shard(&mut hung).await;

    force_release(&cluster, "g/@shard/0").await;
    until_status(&hung, MemberStatus::Suspended).await;
    let _taken = next_shard(&mut cluster.client("b").await.group("g").join("b", 1)).await;
}

#[tokio::test]
async fn one_access_rule_on_the_prefix_suffices() {
    let rules = |action| {
        let rule = Rule::new(["*"], [action]).and_then(|rule| rule.names(["app/g/", "app/x"]));
        Rules::new(vec![rule.unwrap()], vec![]).expect("rules")
    };
    let cluster = Cluster::with(|builder| builder.rules(rules(Action::Write))).await;
    let client = cluster.client("a").await;
    let a = Replica::join(&client.group("app/g"), "a", 2);
    let b = Replica::join(&cluster.client("b").await.group("app/g"), "b", 2);
    until_balanced(&[&a, &b], 2).await;
    let _term = elect(&client, "app/x", "a").await;

    // The agent's own rules make its client read-only.
    let (agent, behind) = relay_of(&cluster.endpoint, "agent").await;
    agent.set_rules(rules(Action::Read));
    let reader = connect(&behind, "reader").await;
    until_listed(&mut reader.group("app/g").watch(), &["a", "b"]).await;
    until_leader(&mut reader.role("app/x").watch(), Some("a")).await;

    let joined = within("the error", reader.group("app/g").join("c", 2).next()).await;
    assert!(matches!(
        joined,
        Err(RoleError::Acquire(AcquireError::NotAllowed { .. }))
    ));
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn member_that_accepts_no_shard_leaves_them_to_the_others() {
        let cluster = Cluster::start().await;
        let a = Replica::join(&cluster.client("a").await.group("g"), "a", 4);
        let client = cluster.client_with("stalled", short_lease).await;
        let stalled = client.group("g").join("stalled", 4);

        until_status(&stalled, MemberStatus::Suspended).await;
        until_balanced(&[&a], 4).await;
        until_balanced(&[&a, &Replica::of(stalled)], 4).await;
    }
}
