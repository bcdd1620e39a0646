//! Tests of access rules on path locks, which cover whole subtrees.

use rm_core::credit::Opaque;
use rm_core::item::Item;
use rm_core::resource::ResourceType;
use rm_net::Client;
use rm_types::PathType;
use rm_types::path::PathMode;

use super::*;

/// Returns rules that allow writing below `volumes/`, and deny `denied` below `volumes/live/`.
fn except_live(denied: Action) -> Rules {
    let allow = Rule::new(["*"], [Action::Write]).and_then(|rule| rule.names(["volumes"]));
    let deny = Rule::new(["*"], [denied]).and_then(|rule| rule.names(["volumes/live/"]));
    Rules::new(vec![allow.unwrap()], vec![deny.unwrap()]).expect("rules")
}

async fn relay(cluster: &Cluster, rules: Rules) -> (Node, String) {
    let builder = Node::builder().name("rack").listen("127.0.0.1:0");
    let builder = builder.creditor(&cluster.endpoint).lease(LONG_LEASE);
    let relay = builder.rules(rules).start().await.expect("started");
    let endpoint = relay.local_addr().expect("listening").to_string();
    (relay, endpoint)
}

/// Returns the paths that `client` can write and those that it can read. The allowed path comes
/// first, so that extra credit would show.
async fn granted(client: &Client) -> [Vec<&'static str>; 2] {
    let (mut written, mut read) = (Vec::new(), Vec::new());
    let paths = ["volumes/test/1", "volumes/test", "volumes/live/1"];
    for path in paths.into_iter().chain(["volumes/live", "volumes", "/"]) {
        let lock = client.path_lock(path);
        for (request, list) in [(lock.write(), &mut written), (lock.read(), &mut read)] {
            match within(path, request).await {
                Ok(_) => list.push(path),
                Err(error) => drop(forbidden(&error)),
            }
        }
    }
    [written, read]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn path_needs_the_right_for_its_whole_subtree_directly_and_behind_a_relay() {
    let test = ["volumes/test/1", "volumes/test"];
    let all = [&test[..], &["volumes/live/1", "volumes/live", "volumes"]].concat();
    for (denied, readable) in [(Action::Read, &test[..]), (Action::Write, &all)] {
        let (strict, open) = (cluster(except_live(denied)).await, Cluster::start().await);
        let (open_relay, behind_open) = relay(&strict, Rules::open()).await;
        let (strict_relay, behind_strict) = relay(&open, except_live(denied)).await;

        for endpoint in [&strict.endpoint, &behind_open, &behind_strict] {
            let client = connect(endpoint, "tenant").await;
            assert_eq!(granted(&client).await, [&test[..], readable], "{denied:?}");
            client.close().await;
        }
        open_relay.stop().await;
        strict_relay.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rule_with_a_trailing_slash_allows_the_paths_below_and_their_caching() {
    let cluster = cluster(public_and_common()).await;
    let client = cluster.client_with("tenant", long_cache).await;
    let lock = client.path_lock("common/a/b");
    drop(lock.write().await.expect("allowed"));
    drop(client.path_lock("public/a").read().await.expect("allowed"));
    forbidden(&client.path_lock("public/a").write().await.unwrap_err());
    forbidden(&client.path_lock("common").read().await.unwrap_err());

    let grants = cluster.server.totals().grants;
    drop(lock.write().await.expect("allowed"));
    assert_eq!(cluster.server.totals().grants, grants);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forbidden_request_does_not_fail_an_allowed_one_behind_it() {
    let cluster = cluster(except_live(Action::Read)).await;
    let client = cluster.client_with("tenant", long_cache).await;
    let _first = client.path_lock("volumes/test/1").write().await.unwrap();
    let (refused, allowed) = tokio::join!(
        client.path_lock("volumes").read(),
        client.path_lock("volumes/test/2").write(),
    );
    forbidden(&refused.unwrap_err());
    drop(allowed.expect("allowed"));
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_rules_revoke_a_path_whose_subtree_has_a_forbidden_name() {
    let cluster = cluster(Rules::open()).await;
    let client = cluster.client("tenant").await;
    let guard = client.path_lock("volumes").write().await.expect("allowed");
    cluster.server.set_rules(except_live(Action::Write));
    assert_eq!(within("lost", guard.lost()).await, LostReason::Revoked);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reload_keeps_an_allowed_intention() {
    let cluster = cluster(except_live(Action::Read)).await;
    let client = cluster.client("tenant").await;
    let guard = client.path_lock("volumes/test/1").write().await.unwrap();
    cluster.server.set_rules(except_live(Action::Read));

    // This round trip follows any revocation.
    drop(client.rw_lock("volumes/x").write().await.expect("allowed"));
    assert!(guard.is_valid());
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_of_a_path_with_a_forbidden_subtree_is_refused() {
    let cluster = cluster(except_live(Action::Read)).await;
    let mut raw = cluster.session(b"raw").await;
    for (number, mode) in [(1, PathMode::Write), (2, PathMode::Read)] {
        let level = <PathType as ResourceType>::Level::from(mode);
        let claim = Message::Claim(Claim {
            epoch: 1,
            loan: LoanId {
                epoch: 1,
                counter: 1,
            },
            amount: Opaque::of(&level.amount),
            fence: 0,
            value: None,
            classes: PathType::classes_of(&level),
        });
        let claim = Item {
            type_id: PathType::ID,
            ..item(b"volumes", claim)
        };
        raw.items(number, vec![claim]).await;
        let why = raw.hear_item("an answer", |message| match message {
            Message::Unclaimed { why, .. } => Some(*why),
            _ => None,
        });
        assert_eq!(why.await, Unclaimed::Refused);
    }
    assert_eq!(cluster.server.totals().resources, 0);
}

/// Takes allowed paths in turns with the server's own locks on their ancestors, which keep changing
/// the compatibility class of the credit.
async fn contend(client: Client, task: usize) {
    for round in 0..60 {
        let lock = client.path_lock(format!("volumes/test/{}", (task + round) % 3));
        let request = match (task + round) % 2 {
            0 => lock.write(),
            _ => lock.read(),
        };
        drop(request.await.expect("an allowed path is never refused"));
    }
    forbidden(&client.path_lock("volumes").read().await.unwrap_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contention_neither_refuses_an_allowed_path_nor_lends_a_forbidden_one() {
    let cluster = cluster(except_live(Action::Read)).await;
    let (relay, behind) = relay(&cluster, Rules::open()).await;
    let mut tasks = tokio::task::JoinSet::new();
    for endpoint in [&cluster.endpoint, &behind, &behind] {
        let client = connect(endpoint, "tenant").await;
        for task in 0..3 {
            tasks.spawn(contend(client.clone(), task));
        }
    }

    let locks = ["volumes", "/"].map(|path| cluster.server.path_lock(path));
    while !tasks.is_empty() {
        for lock in &locks {
            drop(within("a read", lock.read()).await.expect("granted"));
            tokio::task::yield_now().await;
        }
        drop(within("a write", locks[0].write()).await.expect("granted"));
        while let Some(result) = tasks.try_join_next() {
            result.expect("the task succeeds");
        }
        tokio::task::yield_now().await;
    }
    relay.stop().await;
}
