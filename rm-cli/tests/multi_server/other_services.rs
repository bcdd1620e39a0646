//! Tests of a cluster when another lock service or another etcd appears at a known address.
//!
//! Member `a` advertises the address of a proxy, which a test can lead to another server.

use std::fs;

use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{Answer, MembersView, NodeState, Query};
use rm_net::Operator;
use rm_net::testing::Etcd;
use rm_test_support::cli::agent::Agent;
use rm_test_support::cli::cluster::start_member;
use rm_test_support::cli::{Daemon, rmd};
use rm_test_support::net::RW;
use rm_test_support::process::{Running, TIMEOUT, code, finish, stderr, stdout};
use rm_test_support::proxy::{Cable, Proxy};
use rm_test_support::wait::wait_until;
use rustix::process::Signal;
use tokio::runtime::Runtime;

/// A lease that outlasts every test, so that no loss is caused by its expiry.
pub(crate) const LONG: &str = "300s";
/// The default lease, under which members are soon suspended without etcd.
const SHORT: &str = "15s";
const REPORT: &str = "another lock service answers";

pub(crate) fn member(etcd: &Etcd, name: &str, lease: &str, more: &[&str]) -> Daemon {
    start_member(
        &etcd.endpoint(),
        name,
        &[&["--lease", lease], more].concat(),
    )
}

/// A cluster of the members `a` and `b`.
pub(crate) struct Pair {
    pub(crate) a: Daemon,
    pub(crate) b: Daemon,
    etcd: Etcd,
    pub(crate) proxy: Proxy,
    runtime: Runtime,
}

impl Pair {
    pub(crate) fn start(lease: &str) -> Option<Self> {
        let (etcd, runtime) = (Etcd::start()?, Runtime::new().expect("a runtime"));
        let proxy = runtime.block_on(Proxy::bind()).expect("a port");

        // As the first to register, `a` has the same registration number in every pair.
        let a = member(&etcd, "a", lease, &["--advertise", &proxy.endpoint]);
        proxy.lead_to(&a.address);
        wait_until("a is active", || is_active(&runtime, &a, 1));

        let b = member(&etcd, "b", lease, &[]);
        wait_until("both members are active", || {
            is_active(&runtime, &a, 2) && is_active(&runtime, &b, 2)
        });
        wait_until("b has recorded the cluster", || {
            let recorded = fs::read_to_string(b.dir.path().join("data/cluster.json"));
            recorded.is_ok_and(|text| text.contains(&proxy.endpoint))
        });
        Some(Self {
            a,
            b,
            etcd,
            proxy,
            runtime,
        })
    }

    /// Gives the advertised address of `a` to `server`, and closes the connections to it.
    fn lead_to(&self, server: &Daemon) {
        self.cut_off_a();
        self.proxy.lead_to(&server.address);
        self.proxy.set(Cable::Good);
    }

    pub(crate) fn cut_off_a(&self) {
        self.proxy.set(Cable::Cut);
        wait_until("the address of a is unreachable", || {
            let output = self
                .b
                .run(&["lock", "-n", &self.lock_of("a", 1), "--", "true"]);
            code(&output) == Some(75)
        });
    }

    /// Returns the name of a lock whose root is `member`. Each `index` gives another lock.
    pub(crate) fn lock_of(&self, member: &str, index: usize) -> String {
        self.name_below("lock", &[RW], member, index)
    }

    /// Returns a name below `parent` whose root is `member` for all `types`.
    pub(crate) fn name_below(
        &self,
        parent: &str,
        types: &[TypeId],
        member: &str,
        index: usize,
    ) -> String {
        let state = state_of(&self.runtime, &self.b.address).expect("b answers");
        let view = state.view.expect("b has a view");
        let has_root = |name: &String| {
            let key = ResourceKey::new(name.as_bytes()).expect("a name");
            let mut roots = types.iter().map(|&type_id| view.root(type_id, &key));
            roots.all(|root| root.is_some_and(|root| root.name == member.as_bytes()))
        };
        let names = (0..100_000).map(|number| format!("{parent}/{number}"));
        names.filter(has_root).nth(index).expect("a lock")
    }

    fn until_reported_by(&self, address: &str) {
        until_reported(&self.runtime, address);
    }
}

fn until_reported(runtime: &Runtime, address: &str) {
    wait_until("the other service is reported", || {
        let state = state_of(runtime, address).unwrap_or_default();
        let warnings = state.coordinator.warnings;
        warnings.iter().any(|warning| warning.contains(REPORT))
    });
}

fn state_of(runtime: &Runtime, address: &str) -> Option<MembersView> {
    runtime.block_on(async {
        let mut operator = Operator::connect(address, TIMEOUT).await.ok()?;
        let answer = operator.ask(Query::Members).await;
        operator.close().await;
        match answer {
            Ok(Answer::Members(members)) => Some(*members),
            _ => None,
        }
    })
}

pub(crate) fn is_active(runtime: &Runtime, server: &Daemon, members: usize) -> bool {
    state_of(runtime, &server.address).is_some_and(|state| {
        let count = state.view.map(|view| view.members().len());
        state.standing == NodeState::Active && count == Some(members)
    })
}

fn standalone_named_a() -> Daemon {
    Daemon::start_with(&["--name", "a", "--lease", LONG])
}

#[test]
fn members_ignore_a_standalone_server_at_a_members_address() {
    let Some(pair) = Pair::start(LONG) else {
        return;
    };
    let other = standalone_named_a();
    pair.lead_to(&other);
    pair.until_reported_by(&pair.b.address);

    assert!(is_active(&pair.runtime, &pair.b, 2));
    let lock = pair.b.run(&["lock", &pair.lock_of("b", 0), "--", "true"]);
    assert_eq!(code(&lock), Some(0), "{}", stderr(&lock));
}

#[test]
fn an_agent_keeps_its_locks_when_one_of_its_endpoints_leads_to_another_service() {
    let Some(pair) = Pair::start(LONG) else {
        return;
    };
    let agent = Agent::with(&pair.b, &["--creditor", &pair.proxy.endpoint]);
    let lock = pair.lock_of("b", 0);
    let mut holder = Running::start(agent.rmctl(&["lock", &lock, "-c", "echo in; exec cat"]));
    assert_eq!(holder.lines.next().as_deref(), Some("in"));

    let other = standalone_named_a();
    pair.lead_to(&other);
    pair.until_reported_by(&agent.address);

    assert_eq!(
        code(&pair.b.run(&["lock", "-n", &lock, "--", "true"])),
        Some(1)
    );
    holder.close_stdin();
    assert_eq!(holder.end().code(), Some(0));
}

#[test]
fn an_agent_stays_with_its_cluster_while_only_another_service_answers() {
    let Some(pair) = Pair::start(LONG) else {
        return;
    };
    let agent = Agent::with(&pair.b, &["--creditor", &pair.proxy.endpoint]);
    let lock = pair.lock_of("b", 0);
    let _holder = pair.b.hold(&[&lock], "exec cat");
    assert_eq!(
        code(&agent.run(&["lock", "-n", &lock, "--", "true"])),
        Some(1)
    );

    // Each start raises the epoch, so that the agent could follow this server.
    let mut other = standalone_named_a();
    for _ in 0..8 {
        other.kill_and_start_again_with(&["--lease", "1s"]);
    }
    pair.cut_off_a();
    pair.b.child.signal(Signal::STOP);
    pair.proxy.lead_to(&other.address);
    pair.proxy.set(Cable::Good);
    pair.until_reported_by(&agent.address);

    pair.b.child.signal(Signal::CONT);
    let rival = agent.run(&["lock", "-w", "2", &lock, "--", "true"]);
    assert_ne!(code(&rival), Some(0), "two clients held the lock");
}

/// Starts a cluster of one member, and an agent that reaches the member through a proxy.
fn agent_of_one_member(etcd: &Etcd, runtime: &Runtime) -> (Daemon, Proxy, Agent) {
    let mut server = member(etcd, "a", LONG, &[]);
    wait_until("a is active", || is_active(runtime, &server, 1));
    wait_until("a has recorded the cluster", || {
        server.dir.path().join("data/cluster.json").exists()
    });

    let proxy = runtime.block_on(Proxy::to(&server.address));
    let address = std::mem::replace(&mut server.address, proxy.endpoint.clone());
    let agent = Agent::of(&server);
    server.address = address;
    assert_eq!(code(&agent.run(&["lock", "x", "--", "true"])), Some(0));
    (server, proxy, agent)
}

#[test]
fn an_agent_stays_with_a_cluster_whose_only_member_is_silent() {
    let Some(etcd) = Etcd::start() else { return };
    let runtime = Runtime::new().expect("a runtime");
    let (mut server, proxy, agent) = agent_of_one_member(&etcd, &runtime);

    let other = standalone_named_a();
    proxy.lead_to(&other.address);
    server.child.kill_and_wait();
    until_reported(&runtime, &agent.address);

    let output = agent.run(&["lock", "-w", "1", "y", "--", "true"]);
    assert_ne!(code(&output), Some(0), "the agent has left its cluster");
}

#[test]
fn an_agent_follows_the_only_member_when_it_restarts_standalone() {
    let Some(etcd) = Etcd::start() else { return };
    let runtime = Runtime::new().expect("a runtime");
    let (mut server, proxy, agent) = agent_of_one_member(&etcd, &runtime);

    server.kill_and_start_again_with(&["--lease", LONG]);
    proxy.lead_to(&server.address);
    wait_until("the agent follows", || {
        let view = state_of(&runtime, &agent.address).and_then(|state| state.view);
        view.is_some_and(|view| view.is_standalone())
    });
}

#[test]
fn queries_through_an_agent_do_not_use_another_service_at_its_endpoint() {
    let Some(mut pair) = Pair::start(LONG) else {
        return;
    };
    pair.a.address.clone_from(&pair.proxy.endpoint);
    let agent = Agent::of(&pair.a);
    let lock = pair.lock_of("b", 0);
    let _holder = pair.b.hold(&[&lock], "exec cat");
    assert_eq!(
        code(&agent.run(&["lock", "-n", &lock, "--", "true"])),
        Some(1)
    );

    let other = standalone_named_a();
    let mut their_holder = other.hold(&["theirs"], "exec cat");
    pair.proxy.lead_to(&other.address);

    let waited = agent.run(&["wait", "--type", "rw-lock", "-w", "1", &lock]);
    assert_eq!(code(&waited), Some(1), "{}", stderr(&waited));
    let released = agent.run(&[
        "release", "theirs", "--force", "--now", "--reason", "a test",
    ]);
    assert!(stderr(&released).contains(REPORT), "{}", stderr(&released));
    their_holder.close_stdin();
    assert_eq!(their_holder.end().code(), Some(0));
}

#[test]
fn a_member_of_another_cluster_with_the_same_registration_grants_nothing() {
    let Some((pair, other)) = Pair::start(LONG).zip(Pair::start(LONG)) else {
        return;
    };
    let reg_of = |server: &Daemon| state_of(&pair.runtime, &server.address).map(|state| state.reg);
    assert_eq!(reg_of(&pair.a), reg_of(&other.a));

    let lock = pair.lock_of("a", 0);
    let _holder = pair.b.hold(&[&lock], "exec cat");
    pair.proxy.lead_to(&other.a.address);

    let rival = pair.b.run(&["lock", "-w", "2", &lock, "--", "true"]);
    assert_ne!(code(&rival), Some(0), "two clients held the lock");
    assert!(stderr(&rival).contains(REPORT), "{}", stderr(&rival));
}

#[test]
fn operator_commands_do_not_use_another_service_at_a_members_address() {
    let Some(pair) = Pair::start(LONG) else {
        return;
    };
    let (other, lock) = (standalone_named_a(), pair.lock_of("a", 0));
    let mut holder = other.hold(&[&lock], "exec cat");
    pair.proxy.lead_to(&other.address);

    let release = ["release", &lock, "--force", "--now", "--reason", "a test"];
    for command in [&["ls"][..], &release, &["drain", "a", "--reason", "a test"]] {
        let errors = stderr(&pair.b.run(command));
        assert!(errors.contains(REPORT), "{command:?}: {errors}");
    }
    holder.close_stdin();
    assert_eq!(holder.end().code(), Some(0));
}

#[test]
fn a_member_that_reaches_another_etcd_founds_no_second_cluster() {
    let Some((mut pair, other)) = Pair::start(LONG).zip(Etcd::start()) else {
        return;
    };
    let coordinator = format!("--coordinator=etcd={}", other.endpoint());
    let flags = [&*coordinator, "--name", "b", "--lease", LONG];
    pair.b.kill_and_start_again_with(&flags);

    wait_until("b gives the cause", || {
        stderr(&pair.b.run(&["status"])).contains("other members of that cluster are running")
    });
    assert_eq!(other.ctl(&["get", "--prefix", "/rm/"]).trim(), "");
}

#[test]
fn a_standalone_server_refuses_the_directory_of_a_running_cluster() {
    let Some(mut pair) = Pair::start(LONG) else {
        return;
    };
    pair.b.child.kill_and_wait();

    let refused = finish(rmd(&pair.b.dir.path().join("data")));
    assert_eq!(code(&refused), Some(73));
    assert!((stdout(&refused) + &stderr(&refused)).contains("--coordinator"));
}

#[test]
fn a_standalone_server_refuses_the_directory_of_a_suspended_cluster() {
    let Some(mut pair) = Pair::start(SHORT) else {
        return;
    };
    pair.etcd.kill();
    pair.b.child.kill_and_wait();
    wait_until("a is suspended", || {
        let state = state_of(&pair.runtime, &pair.a.address);
        state.is_some_and(|state| state.standing == NodeState::Suspended)
    });

    let refused = finish(rmd(&pair.b.dir.path().join("data")));
    assert_eq!(code(&refused), Some(73));
}

#[test]
fn a_standalone_server_waits_on_a_members_directory_if_only_another_service_answers() {
    let Some(mut pair) = Pair::start(LONG) else {
        return;
    };
    let other = standalone_named_a();
    pair.a.child.kill_and_wait();
    pair.proxy.lead_to(&other.address);

    pair.b.kill_and_start_again_with(&["--lease", LONG]);
    let state = state_of(&pair.runtime, &pair.b.address).expect("the server answers");
    assert!(!state.grace.is_zero());
}

#[test]
fn an_agent_explains_that_it_cannot_follow_a_cluster_with_a_lower_epoch() {
    let Some(etcd) = Etcd::start() else {
        return;
    };
    let (cluster, runtime) = (
        member(&etcd, "a", LONG, &[]),
        Runtime::new().expect("a runtime"),
    );
    wait_until("a is active", || is_active(&runtime, &cluster, 1));

    // Each start raises the epoch.
    let mut server = standalone_named_a();
    server.kill_and_start_again_with(&["--lease", LONG]);
    let proxy = runtime.block_on(Proxy::to(&server.address));
    server.address.clone_from(&proxy.endpoint);
    let agent = Agent::with(&server, &["--lease", SHORT]);
    assert_eq!(code(&agent.run(&["lock", "x", "--", "true"])), Some(0));

    proxy.lead_to(&cluster.address);
    server.child.kill_and_wait();
    let is_explained = |text: String| text.contains("lower epoch") && text.contains("restart");
    wait_until("the doctor gives the cause", || {
        is_explained(stdout(&agent.run(&["doctor", "--watch", "0.1"])))
    });
    let errors = stderr(&agent.run(&["lock", "-w", "3", "y", "--", "true"]));
    assert!(is_explained(errors.clone()), "{errors}");
}
