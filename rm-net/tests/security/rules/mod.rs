//! Tests of access rules on real servers, and of the errors that denied clients receive.

#[cfg(feature = "objects")]
mod object_access;
mod paths;

use rm_core::access::{Action, Rule, Rules};
use rm_core::command::{self, Command, Force};
use rm_core::credit::Classes;
use rm_core::error::LostReason;
use rm_core::id::{LoanId, ResourceKey};
use rm_core::inspect::{Answer, Query};
use rm_core::lease::LEASE_MIN;
use rm_core::message::{Claim, Message, Unclaimed};
use rm_net::{ConnectError, InspectError, Node, Operator};
use rm_protocol::session::packet::{Body, RefuseCode};
use rm_rwlock::AcquireError;
use rm_test_support::net::{
    Cluster, LONG_LEASE, TIMEOUT, all, connect, credit, hello, item, long_cache, short_lease,
    within,
};

/// Returns rules that let everyone read `public/` and write `common/`, and allow nothing else.
fn public_and_common() -> Rules {
    let read = Rule::new(["*"], [Action::Read]).and_then(|rule| rule.names(["public/"]));
    let write = Rule::new(["*"], [Action::Write]).and_then(|rule| rule.names(["common/"]));
    Rules::new(vec![read.unwrap(), write.unwrap()], vec![]).expect("rules")
}

fn only(what: impl IntoIterator<Item = Action>) -> Rules {
    Rules::new(vec![Rule::new(["*"], what).unwrap()], vec![]).expect("rules")
}

async fn cluster(rules: Rules) -> Cluster {
    Cluster::with(|builder| builder.rules(rules)).await
}

fn forbidden(error: &AcquireError) -> String {
    assert!(matches!(error, AcquireError::NotAllowed { .. }), "{error}");
    error.to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_write_reports_the_rule_and_the_identity() {
    let cluster = cluster(public_and_common()).await;
    let client = cluster.client("reader").await;
    let public = client.rw_lock("public/a");
    drop(public.read().await.expect("allowed"));
    drop(client.rw_lock("common/a").write().await.expect("allowed"));
    let why = forbidden(&public.write().await.unwrap_err());
    let expected = "not allowed: no [[allow]] rule of the server lets anonymous write it";
    assert_eq!(why, expected);
    forbidden(&public.try_write().await.unwrap_err());
    forbidden(&public.upgradable_read().await.unwrap_err());
    forbidden(&client.rw_lock("private").read().await.unwrap_err());
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn denied_request_creates_no_resource_at_the_server() {
    let cluster = cluster(public_and_common()).await;
    let client = cluster.client("curious").await;
    for n in 0..10 {
        let lock = client.rw_lock(format!("private/{n}"));
        forbidden(&lock.read().await.unwrap_err());
    }
    assert_eq!(cluster.server.totals().resources, 0);
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_client_gets_no_spare_credit_that_allows_writing() {
    let cluster = cluster(public_and_common()).await;
    let client = cluster.client("reader").await;
    // A client that may write and has no contention gets all byte ranges immediately.
    let common = client.byte_range("common/a");
    drop(common.read(0..1).await.expect("allowed"));
    assert!(common.try_write_cached(0..1).is_some());
    let public = client.byte_range("public/a");
    drop(public.read(0..1).await.expect("allowed"));
    assert!(public.try_read_cached(0..1).is_some());
    assert!(public.try_write_cached(0..1).is_none());
    client.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn identity_without_a_rule_cannot_connect() {
    let rules = Rules::new(vec![Rule::new(["ci"], [Action::Write]).unwrap()], vec![]);
    let cluster = cluster(rules.unwrap()).await;
    let refused = rm_net::Client::connect(&cluster.endpoint)
        .await
        .unwrap_err();
    let ConnectError::Refused { code, text, .. } = refused else {
        panic!("{refused}");
    };
    assert_eq!(code, RefuseCode::Denied);
    let expected = "not allowed: no [[allow]] rule lets anonymous connect";
    assert_eq!(text, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_rules_revoke_forbidden_loans_and_deny_forbidden_waiters() {
    let cluster = cluster(Rules::open()).await;
    let one = cluster.client_with("one", long_cache).await;
    let two = cluster.client("two").await;
    let reader = one.rw_lock("public/kept");
    drop(reader.write().await.expect("allowed"));
    let reading = reader.read().await.expect("allowed");
    let lock = one.rw_lock("public/lost");
    let writing = lock.write().await.expect("allowed");
    let other = two.rw_lock("public/lost");
    let asking = tokio::spawn(async move { other.write_owned().await.map(drop) });
    cluster
        .until("the request waits", |node| node.totals().waiting == 1)
        .await;
    cluster.server.set_rules(public_and_common());
    forbidden(&within("denied", asking).await.unwrap().unwrap_err());
    assert_eq!(within("lost", writing.lost()).await, LostReason::Revoked);
    let why = writing.release_reason().expect("a reason");
    assert!(why.starts_with("the rules have changed: "), "{why}");
    drop(writing);
    drop(lock.read().await.expect("reading is allowed"));
    // Because it wrote earlier, the client had borrowed all credit of the lock that
    // `reading` holds. A loan can only be revoked as a whole, so the reader loses the lock, but it
    // can request it again.
    assert_eq!(within("lost", reading.lost()).await, LostReason::Revoked);
    drop(reading);
    drop(reader.read().await.expect("reading is allowed"));
    one.close().await;
    two.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_ends_when_its_identity_loses_all_rights() {
    let cluster = cluster(Rules::open()).await;
    let client = cluster.client_with("gone", short_lease).await;
    let lock = client.rw_lock("x");
    let guard = lock.write().await.expect("allowed");
    let rules = Rules::new(vec![Rule::new(["ci"], [Action::Write]).unwrap()], vec![]);
    cluster.server.set_rules(rules.unwrap());
    within("lost", guard.lost()).await;
    drop(guard);
    cluster
        .until("the session ends", |node| node.status().sessions == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prefix_limited_inspector_sees_only_those_names_and_no_server_state() {
    let look = Rule::new(["*"], [Action::Inspect]).and_then(|rule| rule.names(["public/"]));
    let write = Rule::new(["*"], [Action::Write]);
    let rules = Rules::new(vec![look.unwrap(), write.unwrap()], vec![]);
    let cluster = cluster(rules.unwrap()).await;
    let client = cluster.client("holder").await;
    let (public, private) = (client.rw_lock("public/a"), client.rw_lock("private/a"));
    let _held = (
        public.write().await.unwrap(),
        private.write().await.unwrap(),
    );
    let list = Query::List {
        prefix: vec![],
        after: None,
        limit: 1,
    };
    let Answer::List { resources, more } = client.inspect(list).await.unwrap() else {
        panic!("no list");
    };
    let names: Vec<_> = resources.iter().map(|one| one.key.to_string()).collect();
    assert_eq!((names, more), (vec!["public/a".into()], false));
    let show = |name: &str| Query::Show {
        type_id: rm_test_support::net::RW,
        key: ResourceKey::new(name.as_bytes()).unwrap(),
    };
    assert!(matches!(
        client.inspect(show("public/a")).await,
        Ok(Answer::Show(Some(_)))
    ));
    for query in [
        show("private/a"),
        Query::Status,
        Query::Members,
        Query::Health,
    ] {
        let refused = client.inspect(query).await;
        let Err(InspectError::NotAllowed { text }) = refused else {
            panic!("{refused:?}");
        };
        assert_eq!(text, "no [[allow]] rule lets anonymous inspect");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_require_the_operate_right() {
    let cluster = cluster(only([Action::Write])).await;
    let client = cluster.client("holder").await;
    let lock = client.rw_lock("x");
    let guard = lock.write().await.expect("allowed");
    let release = command::Action::Release {
        type_id: rm_test_support::net::RW,
        key: ResourceKey::new(b"x").unwrap(),
        force: Force::Now,
    };
    let drain = command::Action::Drain {
        node: "server".into(),
        within: LONG_LEASE,
    };
    for action in [release, drain] {
        let mut operator = Operator::connect(&cluster.endpoint, TIMEOUT).await.unwrap();
        let command = Command {
            action,
            reason: "mine".into(),
            by: "tester".into(),
        };
        let refused = operator.order(command).await.unwrap_err();
        let text = "no [[allow]] rule lets anonymous operate".into();
        assert_eq!(refused, InspectError::NotAllowed { text });
        operator.close().await;
    }
    assert!(guard.is_valid());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn using_a_members_name_requires_the_member_right() {
    let cluster = cluster(only([Action::Write])).await;
    let mut raw = cluster.raw().await;
    raw.say(Body::Hello(hello(b"server"))).await;
    let (code, text) = raw.refusal().await;
    assert_eq!(code, RefuseCode::Denied);
    assert!(text.contains("lets anonymous member"), "{text}");
    assert!(text.contains("its own name"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claim_of_forbidden_credit_is_refused() {
    let cluster = cluster(public_and_common()).await;
    let mut raw = cluster.session(b"raw").await;
    let claim = |amount| {
        Message::Claim(Claim {
            epoch: 1,
            loan: LoanId {
                epoch: 1,
                counter: 1,
            },
            amount,
            fence: 0,
            value: None,
            classes: Classes::NONE,
        })
    };
    let claims = [("public/a", all()), ("private/a", credit(1, 0))];
    for (number, (name, amount)) in (1..).zip(claims) {
        raw.items(number, vec![item(name.as_bytes(), claim(amount))])
            .await;
        let why = raw.hear_item("an answer", |message| match message {
            Message::Unclaimed { why, .. } => Some(*why),
            _ => None,
        });
        assert_eq!(why.await, Unclaimed::Refused);
    }
    assert_eq!(cluster.server.totals().resources, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roots_denial_of_a_relay_is_passed_to_its_client() {
    let cluster = cluster(public_and_common()).await;
    let relay = Node::builder()
        .name("rack")
        .listen("127.0.0.1:0")
        .creditor(&cluster.endpoint)
        .lease(LONG_LEASE)
        .start()
        .await
        .expect("started");
    let endpoint = relay
        .local_addr()
        .expect("the relay is listening")
        .to_string();
    let client = connect(&endpoint, "below").await;
    let lock = client.rw_lock("public/a");
    drop(lock.read().await.expect("allowed"));
    forbidden(&lock.write().await.unwrap_err());
    // The relay's own rules apply to its clients.
    relay.set_rules(only([Action::Read]));
    forbidden(&client.rw_lock("common/a").write().await.unwrap_err());
    client.close().await;
    relay.stop().await;
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn client_that_ignores_a_revocation_and_keeps_renewing_loses_its_session() {
        let cluster = Cluster::with(|builder| builder.lease(LEASE_MIN).rules(Rules::open())).await;
        let mut raw = cluster.session(b"stubborn").await;
        raw.say(Body::Renew { sent: 1, heard: 0 }).await;
        raw.items(
            1,
            vec![item(b"public/kept", rm_test_support::net::want(1, all()))],
        )
        .await;
        let granted = |message: &Message<_>| matches!(message, Message::Grant(_)).then_some(());
        raw.hear_item("a grant", granted).await;
        cluster.server.set_rules(public_and_common());
        let revoked =
            |message: &Message<_>| matches!(message, Message::Revoke { .. }).then_some(());
        raw.hear_item("a revocation", revoked).await;
        let renew = async {
            for sent in 2.. {
                raw.say(Body::Renew { sent, heard: 2 }).await;
                tokio::time::sleep(LEASE_MIN / 5).await;
            }
        };
        let taken_back = cluster.until("the loan is reclaimed", |node| node.totals().loans == 0);
        tokio::select! {
            () = renew => {}
            () = taken_back => {}
        }
        assert_eq!(cluster.server.totals().loans, 0);
    }
}
