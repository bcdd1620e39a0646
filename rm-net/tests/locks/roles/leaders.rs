//! Tests of `Role`.

use std::time::Duration;

use rm_core::access::{Action, Rule, Rules};
use rm_net::{AcquireError, Client, Observed, RoleError};
use rm_test_support::net::{
    Cluster, TIMEOUT, connect, connect_with, elect, short_lease, until, until_leader,
    until_observed, within,
};
use rm_test_support::proxy::{Cable, Proxy};

use super::{force_release, relay_of};

#[tokio::test]
async fn watchers_see_each_leader_directly_and_behind_an_agent() {
    let cluster = Cluster::start().await;
    let (_agent, behind) = relay_of(&cluster.endpoint, "agent").await;
    let endpoints = [&cluster.endpoint, &behind];
    let mut watches = Vec::new();
    for endpoint in endpoints {
        watches.push(connect(endpoint, "watcher").await.role("x").watch());
    }

    let mut last_fence = 0;
    for (label, endpoint) in ["a b\n\"é\"", ""].into_iter().zip(endpoints) {
        let client = connect(endpoint, "leader").await;
        let term = elect(&client, "x", label).await;
        assert!(term.fence() > last_fence);
        last_fence = term.fence();

        watches.push(connect(endpoint, "late").await.role("x").watch());
        for watch in &mut watches {
            until_observed(watch, |state| {
                matches!(state, Observed::Known(Some(it)) if (&*it.label, it.fence) == (label, last_fence))
            })
            .await;
        }

        drop(term);
        for watch in &mut watches {
            until_leader(watch, None).await;
        }
    }
}

#[tokio::test]
async fn writer_changed_sees_the_leader() {
    let cluster = Cluster::start().await;
    let term = elect(&cluster.client("a").await, "x", "a:80").await;

    let lock = cluster.client("b").await.rw_lock("x");
    let writer = within("a writer", lock.writer_changed(None)).await;
    let writer = writer.unwrap().unwrap();
    assert_eq!((&*writer.label, writer.fence), ("a:80", term.fence()));
}

#[tokio::test]
async fn watchers_see_a_leader_that_did_not_campaign() {
    let cluster = Cluster::start().await;
    let (_agent, behind) = relay_of(&cluster.endpoint, "agent").await;
    let direct = cluster.client("direct").await;
    let in_process = Client::in_process();
    for (leader, watcher) in [
        (&direct, &connect(&behind, "watcher").await),
        (&in_process, &in_process),
    ] {
        let guard = leader.rw_lock("x").write_owned().label("plain").await;
        let mut watch = watcher.role("x").watch();
        let first = within("the first state", watch.next()).await.unwrap();
        assert!(!matches!(first, Some(Observed::Known(None))));
        if first == Some(Observed::Unknown) {
            until_leader(&mut watch, Some("plain")).await;
        }

        drop(guard);
        until_leader(&mut watch, None).await;
        let term = elect(leader, "x", "announced").await;
        until_leader(&mut watch, Some("announced")).await;

        drop(term);
        let _guard = leader.rw_lock("x").write_owned().label("next").await;
        until_leader(&mut watch, Some("next")).await;
    }
}

#[tokio::test]
async fn watcher_that_may_not_inspect_reports_no_vacancy() {
    let rule = Rule::new(["*"], [Action::Write]).unwrap();
    let rules = Rules::new(vec![rule], vec![]).unwrap();
    let cluster = Cluster::with(|builder| builder.rules(rules)).await;
    let client = cluster.client("a").await;

    let mut watch = client.role("x").watch();
    let first = within("the first state", watch.next()).await;
    assert_eq!(first, Ok(Some(Observed::Unknown)));
    let _term = elect(&client, "x", "a").await;
    until_leader(&mut watch, Some("a")).await;
}

#[tokio::test]
async fn revoked_leader_can_take_a_lock_during_a_graceful_shutdown() {
    let cluster = Cluster::start().await;
    for client in [cluster.client("a").await, Client::in_process()] {
        let term = elect(&client, "x", "a").await;
        let flush = async {
            term.revoked().await;
            assert!(client.role("y").campaign("a").await.unwrap().is_none());
            let guard = client.rw_lock("offsets").write_owned().await;
            drop((guard.expect("the client still accepts requests"), term));
        };

        let (report, ()) = tokio::join!(client.shut_down_gracefully(TIMEOUT), flush);
        assert!(report.is_complete);
        let refused = client.rw_lock("offsets").write_owned().await;
        assert_eq!(refused.unwrap_err(), AcquireError::ShuttingDown);
    }
}

#[tokio::test(start_paused = true)]
async fn stuck_leader_delays_a_dropped_shutdown_by_half_of_its_time() {
    let client = Client::in_process();
    let _stuck = elect(&client, "x", "a").await;
    let shutdown = client.shut_down_gracefully(Duration::from_secs(10));
    let elapsed = tokio::time::timeout(Duration::from_secs(4), shutdown).await;
    assert!(elapsed.is_err());

    let lock = client.rw_lock("y");
    assert!(lock.try_write().await.is_ok());
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(
        lock.try_write().await.unwrap_err(),
        AcquireError::ShuttingDown
    );
}

#[tokio::test]
async fn graceful_shutdown_revokes_the_term_and_ends_the_loops() {
    let cluster = Cluster::start().await;
    let (client, other) = (cluster.client("a").await, cluster.client("b").await);
    let term = elect(&client, "x", "a").await;
    let mut watch = client.role("x").watch();
    until_leader(&mut watch, Some("a")).await;

    let lead = async move {
        term.revoked().await;
        assert!(term.is_valid());
    };
    let shutdown = client.shut_down_gracefully(TIMEOUT);
    let (report, (), _successor) = tokio::join!(shutdown, lead, elect(&other, "x", "b"));
    assert!(report.is_complete);

    assert!(client.role("x").campaign("a").await.unwrap().is_none());
    within("the watch ends", async {
        while watch.next().await.unwrap().is_some() {}
    })
    .await;
}

#[tokio::test]
async fn close_ends_a_campaign_and_a_watch() {
    let cluster = Cluster::start().await;
    for client in [cluster.client("a").await, Client::in_process()] {
        let term = elect(&client, "x", "a").await;
        let role = client.role("x");
        let mut watch = role.watch();
        until_leader(&mut watch, Some("a")).await;

        let both = async { tokio::join!(biased; role.campaign("b"), client.close()) };
        assert!(within("the campaign ends", both).await.0.unwrap().is_none());
        within("the watch ends", async {
            while watch.next().await.unwrap().is_some() {}
        })
        .await;
        within("the revocation", term.revoked()).await;
    }
}

#[tokio::test]
async fn dropping_a_term_releases_all_locks_before_it_returns() {
    let client = Client::in_process();
    let term = elect(&client, "x", "a").await;
    until("the leader is announced", || client.totals().holds == 3).await;

    drop(term);
    assert_eq!(client.totals().holds, 0);
}

#[tokio::test]
async fn watchers_see_the_successor_of_a_hung_leader() {
    let cluster = Cluster::start().await;
    let _never_polled = elect(&cluster.client("old").await, "x", "old").await;
    let successor = cluster.client("new").await;
    let mut early = successor.role("x").watch();
    until_leader(&mut early, Some("old")).await;

    force_release(&cluster, "x").await;
    let _term = elect(&successor, "x", "new").await;
    until_leader(&mut early, Some("new")).await;
    let mut late = cluster.client("late").await.role("x").watch();
    until_leader(&mut late, Some("new")).await;
}

#[tokio::test]
async fn frozen_watcher_delays_no_leader_and_no_other_watcher() {
    let cluster = Cluster::start().await;
    let proxy = Proxy::to(&cluster.endpoint).await;
    let mut frozen = connect(&proxy.endpoint, "frozen").await.role("x").watch();
    until_leader(&mut frozen, None).await;
    proxy.set(Cable::Held);

    let mut watch = cluster.client("watcher").await.role("x").watch();
    for label in ["a", "b"] {
        let _term = elect(&cluster.client(label).await, "x", label).await;
        until_leader(&mut watch, Some(label)).await;
    }
}

#[tokio::test]
async fn term_ends_if_its_announcement_is_lost() {
    let cluster = Cluster::start().await;
    let client = cluster.client("a").await;
    let term = elect(&client, "x", "a").await;
    until_leader(&mut client.role("x").watch(), Some("a")).await;

    force_release(&cluster, &format!("x/@alive/{}", term.fence())).await;
    within("the revocation", term.revoked()).await;
    assert!(term.is_valid());
}

#[tokio::test]
async fn longest_name_and_label_arrive_unchanged() {
    let cluster = Cluster::start().await;
    let (name, label) = ("n".repeat(200), "l".repeat(100));
    let _term = elect(&cluster.client("a").await, &name, &label).await;

    let mut watch = cluster.client("b").await.role(name).watch();
    until_leader(&mut watch, Some(&label)).await;
}

#[tokio::test]
async fn invalid_names_and_long_labels_are_rejected() {
    let client = Client::in_process();
    for name in [String::new(), "n".repeat(201), "door/@bell".into()] {
        let role = client.role(&name);
        assert_eq!(role.campaign("a").await.unwrap_err(), RoleError::BadName);
        assert_eq!(role.watch().next().await, Err(RoleError::BadName));
        let joined = client.group(&name).join("a", 1).next().await;
        assert_eq!(joined.unwrap_err(), RoleError::BadName);
    }

    let (label, too_long) = ("l".repeat(101), RoleError::LabelTooLong { bytes: 101 });
    assert_eq!(
        client.role("x").campaign(&label).await.unwrap_err(),
        too_long
    );
    let joined = client.group("x").join(&label, 1).next().await;
    assert_eq!(joined.unwrap_err(), too_long);
}

#[tokio::test]
async fn roles_with_related_names_are_independent() {
    let client = Client::in_process();
    let mut terms = Vec::new();
    for name in ["door", "door/", "door/bell", "door/watch"] {
        terms.push(elect(&client, name, name).await);
        until_leader(&mut client.role(name).watch(), Some(name)).await;
    }
}

#[tokio::test]
async fn watchers_do_not_delay_the_graceful_shutdown_of_a_server() {
    let cluster = Cluster::start().await;
    let mut watch = cluster.client("watcher").await.role("x").watch();
    until_leader(&mut watch, None).await;

    assert!(
        cluster
            .server
            .shut_down_gracefully(TIMEOUT)
            .await
            .is_complete
    );
    until_observed(&mut watch, |state| *state == Observed::Unknown).await;
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn partitioned_watcher_reports_an_unknown_state() {
        let cluster = Cluster::start().await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let client = cluster.client("leader").await;
        let term = elect(&client, "x", "old").await;
        let watcher = connect_with(&proxy.endpoint, "watcher", short_lease).await;
        let mut watch = watcher.role("x").watch();
        until_leader(&mut watch, Some("old")).await;

        proxy.set(Cable::Held);
        drop(term);
        let _term = elect(&client, "x", "new").await;
        until_observed(&mut watch, |state| *state == Observed::Unknown).await;

        proxy.set(Cable::Good);
        until_leader(&mut watch, Some("new")).await;
    }

    #[tokio::test]
    async fn watcher_behind_a_partitioned_agent_reports_an_unknown_state() {
        let cluster = Cluster::with_lease(Duration::from_secs(3)).await;
        let proxy = Proxy::to(&cluster.endpoint).await;
        let agent = rm_net::Node::builder().name("agent").listen("127.0.0.1:0");
        let agent = agent.creditor(&proxy.endpoint).start().await.unwrap();
        let watcher = connect(&agent.addresses()[0].to_string(), "watcher").await;

        // The server's own term has no lease, so a busy machine cannot end it.
        let presence = cluster.server.rw_lock("x/@alive/1").write_owned().await;
        let bell = cluster
            .server
            .rw_lock("x/@bell")
            .write_owned()
            .label("1 0 a");
        let _announcement = (presence.unwrap(), bell.await.unwrap());
        let mut watch = watcher.role("x").watch();
        until_leader(&mut watch, Some("a")).await;

        proxy.set(Cable::Held);
        until_observed(&mut watch, |state| *state == Observed::Unknown).await;
        proxy.set(Cable::Good);
        until_leader(&mut watch, Some("a")).await;
    }
}
