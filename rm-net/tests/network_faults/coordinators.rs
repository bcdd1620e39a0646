//! Tests of cluster membership with a real etcd.
//!
//! Each test has its own etcd server ([`Etcd`]). The test's nodes only maintain cluster membership
//! and lend no credit. The membership lease `M` is 4 s, which follows from the default lease.

use std::time::Duration;

use rm_core::lease::{LEASE_DEFAULT, LeaseTerms};
use rm_core::time::Time;
use rm_core::view::{MemberState, View};
use rm_net::etcd::{
    CoordinatorError, Departure, EtcdConfig, EtcdCoordinator, EtcdHandle, EtcdTls, NodeRecord,
    State,
};
use rm_net::testing::Etcd;
use rm_node::clock::BootClock;
use rm_test_support::net::TIMEOUT;
use rm_test_support::pki::{CertificateAuthority, Good, Pki};
use rm_test_support::proxy::{Cable, Proxy};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

mod timeouts;

const M: Duration = Duration::from_secs(4);

struct Node {
    handle: EtcdHandle,
    states: watch::Receiver<State>,
}

impl Node {
    fn start(config: EtcdConfig, name: &str) -> Self {
        Self::start_with(config, name, LEASE_DEFAULT)
    }

    fn start_with(config: EtcdConfig, name: &str, lease: Duration) -> Self {
        let node = NodeRecord {
            name: name.into(),
            address: "127.0.0.1:7600".into(),
            weight: 1,
            lease: LeaseTerms::new(lease).expect("a lease"),
        };
        let (handle, states) = EtcdCoordinator::start(config, node).expect("started");
        Self { handle, states }
    }

    async fn until(&mut self, what: &str, is_so: impl FnMut(&State) -> bool) -> State {
        let state = timeout(TIMEOUT, self.states.wait_for(is_so)).await;
        match state.map(|state| state.map(|state| state.clone())) {
            Ok(state) => state.expect("the driver runs"),
            Err(_) => panic!("{what}: still {:?}", *self.states.borrow()),
        }
    }

    async fn until_members(&mut self, names: &str) -> State {
        self.until(names, |state| names_of(state) == names && is_good(state))
            .await
    }

    fn state(&self) -> State {
        self.states.borrow().clone()
    }
}

fn now() -> Time {
    BootClock::new().now()
}

fn is_good(state: &State) -> bool {
    state.is_good(now())
}

/// Returns the concatenated names of the members.
fn names_of(state: &State) -> String {
    let members = state.view.iter().flat_map(|view| view.members());
    members
        .map(|it| String::from_utf8_lossy(&it.name))
        .collect()
}

fn epoch(state: &State) -> u32 {
    state.view.as_ref().map_or(0, |view| view.epoch())
}

fn config(endpoints: &str) -> EtcdConfig {
    EtcdConfig::new("test", endpoints).expect("a configuration")
}

/// Starts nodes named `a`, `b` and so on, and waits until all are members.
async fn cluster<const COUNT: usize>(etcd: &Etcd) -> [Node; COUNT] {
    let all = &"abcdefgh"[..COUNT];
    let mut nodes =
        std::array::from_fn(|index| Node::start(config(&etcd.endpoint()), &all[index..=index]));
    for node in &mut nodes {
        node.until_members(all).await;
    }
    nodes
}

#[tokio::test]
async fn nodes_join_drain_and_leave_and_all_see_the_same_views() {
    let Some(etcd) = Etcd::start() else { return };
    let [mut a, mut b, c] = cluster(&etcd).await;
    c.handle.set_weight(3).await.expect("a weight");
    let state = a
        .until("the weight changes", |it| weights(it) == [1, 1, 3])
        .await;
    b.until("the same view", |it| it.view == state.view).await;
    c.handle.drain().await;
    let leaving = |it: &State| members(it).last().map(|it| it.2) == Some(MemberState::Leaving);
    a.until("the member is leaving", leaving).await;
    assert!(is_good(&c.state()), "a draining node stays a member");
    assert_eq!(c.handle.leave().await, Departure::Told);
    a.until_members("ab").await;
    b.until_members("ab").await;
    assert!(c.state().has_left && c.state().good_until.is_none());
    assert!(
        !etcd
            .ctl(&["get", "--prefix", "/rm/test/members/c"])
            .contains("7600")
    );
}

fn members(state: &State) -> Vec<(Vec<u8>, u32, MemberState)> {
    let members = state.view.iter().flat_map(|view| view.members());
    members
        .map(|it| (it.name.clone(), it.weight, it.state))
        .collect()
}

fn weights(state: &State) -> Vec<u32> {
    members(state).iter().map(|it| it.1).collect()
}

#[tokio::test]
async fn proof_of_death_evicts_immediately_and_new_epoch_can_be_requested() {
    let Some(etcd) = Etcd::start() else { return };
    let [mut a, b] = cluster(&etcd).await;
    let before = epoch(&a.state());
    a.handle.new_epoch().await;
    a.until("an epoch", |it| {
        epoch(it) == before + 1 && names_of(it) == "ab"
    })
    .await;
    let dead = b.state().reg.expect("a member");
    drop(b);
    a.handle.proof_of_death(dead).await;
    let state = a.until_members("a").await;
    assert_eq!(epoch(&state), before + 2);
}

#[tokio::test]
async fn successor_of_a_crashed_member_reports_its_probation_and_then_joins() {
    let Some(etcd) = Etcd::start() else { return };
    let start = |name| Node::start(config(&etcd.endpoint()), name);
    let (mut a, b) = (start("a"), start("b"));
    a.until_members("ab").await;
    drop(b);
    a.until_members("a").await;

    let mut b = start("b");
    let is_on_probation = |state: &State| {
        let mut problem = state.problem.iter();
        problem.any(|problem| problem.to_string().contains("on probation"))
    };
    assert_eq!(
        names_of(&b.until("a probation", is_on_probation).await),
        "a"
    );
    b.until_members("ab").await;
}

#[tokio::test]
async fn a_restart_of_etcd_changes_no_view() {
    let Some(mut etcd) = Etcd::start() else {
        return;
    };
    let [mut a, mut b] = cluster(&etcd).await;
    let before = [a.state(), b.state()];
    etcd.kill();
    a.until("the node detects the disconnect", |it| !it.connected)
        .await;
    let problem = a
        .state()
        .problem
        .expect("a problem is reported")
        .to_string();
    assert!(problem.contains("cannot be reached"), "{problem}");
    etcd.start_again();
    for (node, before) in [&mut a, &mut b].into_iter().zip(&before) {
        let after = node
            .until("the node renews its membership", |it| {
                it.connected && it.good_until > before.good_until && is_good(it)
            })
            .await;
        assert_eq!((after.reg, after.view), (before.reg, before.view.clone()));
    }
}

#[tokio::test]
async fn a_pause_of_etcd_shorter_than_m_is_not_noticed() {
    let Some(etcd) = Etcd::start() else { return };
    let [mut a, mut b] = cluster(&etcd).await;
    let before = [a.state(), b.state()];
    etcd.pause();
    // Keep etcd paused for a quarter of the membership lease.
    sleep(M / 4).await;
    etcd.resume();
    for (node, before) in [&mut a, &mut b].into_iter().zip(&before) {
        assert!(
            is_good(&node.state()),
            "the membership should have stayed valid"
        );
        let after = node
            .until("the node renews its membership", |it| {
                it.good_until > before.good_until
            })
            .await;
        assert_eq!((after.reg, after.view), (before.reg, before.view.clone()));
    }
}

#[tokio::test]
async fn etcd_pause_longer_than_m_suspends_all_members_and_evicts_none() {
    let Some(etcd) = Etcd::start() else { return };
    let mut a = Node::start(config(&etcd.endpoint()), "a");
    let proxy = Proxy::to(&etcd.endpoint()).await;
    let mut b = Node::start(config(&proxy.endpoint), "b");
    a.until_members("ab").await;
    b.until_members("ab").await;
    let before = [a.state(), b.state()];
    etcd.pause();
    for node in [&mut a, &mut b] {
        node.until("the node detects the disconnect", |it| !it.connected)
            .await;
        while is_good(&node.state()) {
            sleep(M / 20).await;
        }
    }
    proxy.set(Cable::Held);
    etcd.resume();
    a.until("the node renews its membership", is_good).await;
    // `a` has reconnected, and `b` has been unresponsive for longer than the membership lease. The
    // etcd outage was the cause, so `b` must not be evicted.
    sleep(M / 4).await;
    assert_eq!(a.state().view, before[0].view);
    proxy.set(Cable::Good);
    let after = b.until("the node renews its membership", is_good).await;
    assert_eq!((after.reg, &after.view), (before[1].reg, &before[1].view));
    assert_eq!(a.state().view, before[0].view);
}

#[tokio::test]
async fn node_rejoins_after_a_compaction_during_its_partition() {
    let Some(etcd) = Etcd::start() else { return };
    let mut a = Node::start(config(&etcd.endpoint()), "a");
    let proxy = Proxy::to(&etcd.endpoint()).await;
    let mut b = Node::start(config(&proxy.endpoint), "b");
    a.until_members("ab").await;
    b.until_members("ab").await;
    proxy.set(Cable::Cut);
    b.until("the node detects the disconnect", |it| !it.connected)
        .await;
    a.until_members("a").await;
    let revision = etcd.ctl(&["endpoint", "status", "--write-out", "json"]);
    let revision = revision.split("\"revision\":").nth(1).expect("a revision");
    let revision = revision.split([',', '}']).next().expect("a number");
    let _ = etcd.ctl(&["compact", revision]);
    proxy.set(Cable::Good);
    let back = b.until_members("ab").await;
    a.until("the same view", |it| it.view == back.view).await;
}

#[tokio::test]
async fn one_way_link_failure_counts_as_a_disconnect() {
    let Some(etcd) = Etcd::start() else { return };
    let mut a = Node::start(config(&etcd.endpoint()), "a");
    let proxy = Proxy::to(&etcd.endpoint()).await;
    let mut b = Node::start(config(&proxy.endpoint), "b");
    a.until_members("ab").await;
    b.until_members("ab").await;
    for cable in [Cable::Deaf, Cable::Mute] {
        proxy.set(cable);
        b.until("the node detects the disconnect", |it| !it.connected)
            .await;
        a.until_members("a").await;
        assert!(!is_good(&b.state()));
        proxy.set(Cable::Good);
        b.until_members("ab").await;
        a.until_members("ab").await;
    }
}

#[tokio::test]
async fn forgotten_connection_is_replaced_without_a_new_registration() {
    let Some(etcd) = Etcd::start() else { return };
    let proxy = Proxy::to(&etcd.endpoint()).await;
    let mut a = Node::start(config(&proxy.endpoint), "a");
    let first = a.until_members("a").await;
    proxy.forget();
    // Only a heartbeat over a new connection can extend the membership this far.
    let later = Some(now().after(M));
    let next = a.until("a renewal", |it| it.good_until > later).await;
    assert_eq!((next.reg, next.view), (first.reg, first.view));
}

#[tokio::test]
async fn node_fails_over_to_the_next_etcd_endpoint() {
    let Some(etcd) = Etcd::start() else { return };
    let one = Proxy::to(&etcd.endpoint()).await;
    let other = Proxy::to(&etcd.endpoint()).await;
    let both = format!("{},{}", one.endpoint, other.endpoint);
    other.set(Cable::Cut);
    let mut a = Node::start(config(&both), "a");
    let first = a.until_members("a").await;
    other.set(Cable::Good);
    one.set(Cable::Cut);
    let next = a
        .until("the node renews its membership", |it| {
            it.connected && it.good_until > first.good_until && is_good(it)
        })
        .await;
    a.until("the other endpoint is used", |_| other.connections() > 0)
        .await;
    assert_eq!((next.reg, next.view), (first.reg, first.view));
}

#[tokio::test]
async fn clusters_that_share_an_etcd_do_not_see_each_other() {
    let Some(etcd) = Etcd::start() else { return };
    let of = |cluster| EtcdConfig::new(cluster, &etcd.endpoint()).expect("a configuration");
    let mut one = Node::start(of("x"), "a");
    let mut two = Node::start(of("xy"), "a");
    let below = of("x").with_prefix("/teams/rm").expect("a prefix");
    let mut three = Node::start(below, "a");
    for node in [&mut one, &mut two, &mut three] {
        node.until_members("a").await;
    }
    let keys = etcd.ctl(&["get", "--prefix", "", "--keys-only"]);
    for key in ["/rm/x/view", "/rm/xy/view", "/teams/rm/view"] {
        assert!(keys.lines().any(|line| line == key), "{key} in {keys}");
    }
}

#[tokio::test]
async fn a_node_with_another_lease_is_refused_and_leaves_nothing_behind() {
    let Some(etcd) = Etcd::start() else { return };
    let mut a = Node::start(config(&etcd.endpoint()), "a");
    a.until_members("a").await;
    let mut b = Node::start_with(config(&etcd.endpoint()), "b", 2 * LEASE_DEFAULT);
    let refused = |it: &State| matches!(it.problem.as_deref(), Some(CoordinatorError::Refused(_)));
    let text = b
        .until("the node is refused", refused)
        .await
        .problem
        .expect("a reason")
        .to_string();
    assert!(text.contains("30s") && text.contains("15s"), "{text}");
    b.until("the node disconnects", |it| !it.connected).await;
    let keys = etcd.ctl(&["get", "--prefix", "/rm/test/", "--keys-only"]);
    assert!(!keys.contains("members/b"), "{keys}");
}

#[tokio::test]
async fn a_damaged_view_is_an_error_that_names_the_key() {
    let Some(etcd) = Etcd::start() else { return };
    let mut a = Node::start(config(&etcd.endpoint()), "a");
    let good = a.until_members("a").await;
    let _ = etcd.ctl(&["put", "/rm/test/view", "{\"format\":1,\"ep"]);
    let damaged = |it: &State| {
        matches!(
            it.problem.as_deref(),
            Some(CoordinatorError::Damaged { .. })
        )
    };
    let state = a.until("the damage is reported", damaged).await;
    let text = state.problem.expect("a reason").to_string();
    assert!(text.contains("/rm/test/view"), "{text}");
    assert_eq!(state.view, good.view, "the view should be unchanged");
}

#[tokio::test]
async fn invalid_token_triggers_new_login_and_wrong_password_is_reported() {
    let Some(etcd) = Etcd::start() else { return };
    let _ = etcd.ctl(&["user", "add", "root:top"]);
    let _ = etcd.ctl(&["user", "grant-role", "root", "root"]);
    let _ = etcd.ctl(&["role", "add", "rm"]);
    let _ = etcd.ctl(&[
        "role",
        "grant-permission",
        "rm",
        "--prefix=true",
        "readwrite",
        "/rm/",
    ]);
    let _ = etcd.ctl(&["user", "add", "rm:secret"]);
    let _ = etcd.ctl(&["user", "grant-role", "rm", "rm"]);
    let _ = etcd.ctl(&["auth", "enable"]);
    let user = config(&etcd.endpoint()).with_user("rm", "secret");
    let mut a = Node::start(user.clone(), "a");
    let first = a.until_members("a").await;
    // Changing the password invalidates the user's tokens.
    let passwd = [
        "--user",
        "root:top",
        "user",
        "passwd",
        "rm",
        "--interactive=false",
    ];
    let _ = etcd.ctl_with_input(&passwd, "secret\n");
    let later = a
        .until("the node renews its membership", |it| {
            it.good_until > first.good_until.map(|it| it.after(M))
        })
        .await;
    assert_eq!((later.reg, &later.view), (first.reg, &first.view));
    assert!(later.problem.is_none() && later.connected);

    let mut wrong = Node::start(config(&etcd.endpoint()).with_user("rm", "guess"), "b");
    let problem = wrong
        .until("a problem is reported", |it| it.problem.is_some())
        .await
        .problem;
    let problem = problem.expect("a reason");
    assert!(
        matches!(*problem, CoordinatorError::Authentication { .. }),
        "{problem}"
    );
    let outside = user.with_prefix("/elsewhere/").expect("a prefix");
    let mut outside = Node::start(outside, "c");
    let problem = outside
        .until("a problem is reported", |it| it.problem.is_some())
        .await
        .problem;
    let problem = problem.expect("a reason");
    assert!(
        matches!(*problem, CoordinatorError::Permission { .. }),
        "{problem}"
    );
    assert!(problem.to_string().contains("/elsewhere/"), "{problem}");
}

/// Creates a certificate authority, and issues a server and a client certificate.
fn certificates() -> Pki {
    let (pki, authority) = (Pki::new(), CertificateAuthority::new("ca"));
    pki.trust("ca.pem", &[&authority]);
    for file in ["server", "client"] {
        pki.issue(file, &authority, &["localhost", "127.0.0.1"], Good::Long);
    }
    pki
}

fn client_tls(pki: &Pki) -> EtcdTls {
    EtcdTls {
        ca: pki.path("ca.pem"),
        identity: Some((pki.path("client.pem"), pki.path("client.key"))),
        server_name: None,
    }
}

#[tokio::test]
async fn mutual_tls_works_and_untrusted_certificates_are_reported() {
    let ours = certificates();
    let etcd = Etcd::start_tls(
        &ours.path("ca.pem"),
        &ours.path("server.pem"),
        &ours.path("server.key"),
    );
    let Some(etcd) = etcd else { return };
    let secure = config(&etcd.endpoint())
        .with_tls(client_tls(&ours))
        .expect("TLS");
    let mut a = Node::start(secure.clone(), "a");
    a.until_members("a").await;
    let health = EtcdCoordinator::check(&secure).await;
    let (_, health) = health.into_iter().next().expect("one endpoint");
    let health = health.expect("reached");
    assert!(
        !health.version.is_empty() && !health.warnings.iter().any(|it| it.contains("encrypted"))
    );

    let theirs = certificates();
    let mut strange = client_tls(&theirs);
    let untrusted = config(&etcd.endpoint())
        .with_tls(strange.clone())
        .expect("TLS");
    let mut b = Node::start(untrusted, "b");
    let problem = b
        .until("a problem is reported", |it| it.problem.is_some())
        .await
        .problem;
    let problem = problem.expect("a reason");
    assert!(
        matches!(*problem, CoordinatorError::Tls { .. }),
        "{problem}"
    );
    strange.ca = ours.path("ca.pem");
    let unknown = config(&etcd.endpoint()).with_tls(strange).expect("TLS");
    let mut c = Node::start(unknown, "c");
    let problem = c
        .until("a problem is reported", |it| it.problem.is_some())
        .await
        .problem;
    let problem = problem.expect("a reason").to_string();
    assert!(problem.contains("certificate"), "{problem}");
}

mod timed {
    use super::*;

    #[tokio::test]
    async fn idle_nodes_send_about_four_writes_per_membership_lease() {
        let Some(etcd) = Etcd::start() else { return };
        let nodes: [Node; 8] = cluster(&etcd).await;
        let membership = LeaseTerms::default().member_length();
        let counted = || etcd.metric("grpc_server_handled_total{");
        let (before, began) = (counted(), now());
        sleep(2 * membership).await;
        let (requests, duration) = (counted() - before, now().since(began));
        let rate = requests / duration.as_secs_f64();
        let expected = 4.0 * nodes.len() as f64 / membership.as_secs_f64();
        println!(
            "{} nodes: {rate:.1} requests per second, including {expected:.1} heartbeats",
            nodes.len()
        );
        assert!(rate < expected * 1.2, "{rate} requests per second");
        let views: Vec<_> = nodes.iter().map(|node| node.state().view).collect();
        assert!(
            views.windows(2).all(|pair| pair[0] == pair[1]),
            "{:?}",
            views[0].as_deref().map(View::epoch)
        );
    }

    #[tokio::test]
    async fn unresponsive_member_is_evicted_after_about_m_and_rejoins_with_new_registration() {
        let Some(etcd) = Etcd::start() else { return };
        let mut a = Node::start(config(&etcd.endpoint()), "a");
        let proxy = Proxy::to(&etcd.endpoint()).await;
        let mut b = Node::start(config(&proxy.endpoint), "b");
        a.until_members("ab").await;
        let before = b.until_members("ab").await;
        proxy.set(Cable::Held);
        let held = now();
        a.until_members("a").await;
        let evicted = now();
        let good_until = b.state().good_until.expect("b was a member");
        assert!(
            evicted >= good_until,
            "evicted while its membership lease was valid"
        );
        assert_eq!(
            b.state().reg,
            before.reg,
            "b cannot know of the eviction yet"
        );
        println!(
            "evicted {:?} after the link stalled, {:?} after its membership lease expired; \
             M is {M:?}",
            evicted.since(held),
            evicted.since(good_until)
        );
        assert!(evicted.since(held) < 2 * M, "the eviction took too long");
        proxy.set(Cable::Good);
        let back = b
            .until("b rejoins", |it| it.reg > before.reg && is_good(it))
            .await;
        a.until("a has b's view", |it| it.view == back.view).await;
    }
}
