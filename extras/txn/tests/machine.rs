//! Tests of individual behaviors of the transaction state machine: outcomes, versions, fencing
//! tokens and limits. The model checker in `explore` covers crashes.

#[path = "explore/disk.rs"]
mod disk;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rm_txn::{
    Effect, Input, Key, Limits, Message, ObjectServer, Operation, Outcome, Part, PartId, Refusal,
    Request, Say, Seen, ServerId, Step, TransactionId, Version,
};

use self::disk::Disk;

const A: ServerId = ServerId(1);
const B: ServerId = ServerId(2);
const C: ServerId = ServerId(3);

/// Three servers whose messages are delivered immediately, except to the server that is offline
/// (`away`).
struct ObjectServers {
    nodes: BTreeMap<ServerId, (ObjectServer, Disk)>,
    away: Option<ServerId>,
    /// The inputs that are queued for the offline server.
    held: VecDeque<(ServerId, Input)>,
    told: BTreeMap<TransactionId, Outcome>,
    /// The results of reads, by token.
    values: BTreeMap<u64, Result<Vec<Seen>, Refusal>>,
}

impl ObjectServers {
    fn new() -> Self {
        Self::with(Limits::default())
    }

    fn with(limits: Limits) -> Self {
        let node = |id| {
            let disk = Disk::new(id, false);
            let started = (limits, disk.records());
            let server = ObjectServer::new(id, 1, started, &disk, &mut Vec::new());
            (id, (server, disk))
        };
        Self {
            nodes: [A, B, C].into_iter().map(node).collect(),
            away: None,
            held: VecDeque::new(),
            told: BTreeMap::new(),
            values: BTreeMap::new(),
        }
    }

    fn without(away: ServerId) -> Self {
        let away = Some(away);
        Self {
            away,
            ..Self::new()
        }
    }

    fn input(&mut self, server: ServerId, input: Input) {
        self.deliver(VecDeque::from([(server, input)]));
    }

    fn deliver(&mut self, mut inputs: VecDeque<(ServerId, Input)>) {
        while let Some((id, input)) = inputs.pop_front() {
            if self.away == Some(id) {
                self.held.push_back((id, input));
                continue;
            }
            let (server, disk) = self.nodes.get_mut(&id).expect("the server exists");
            let mut effects = Vec::new();
            server.input(input, disk, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Send { to, message } => {
                        inputs.push_back((to, Input::Message { from: id, message }));
                    }
                    Effect::Tell {
                        transaction,
                        outcome,
                    } => _ = self.told.insert(transaction, outcome),
                    Effect::Values { token, seen, .. } => _ = self.values.insert(token, seen),
                    Effect::AskClient { .. } | Effect::Remind(_) => {}
                }
            }
        }
    }

    /// Brings the offline server back and delivers its queued inputs.
    fn come_back(&mut self) {
        self.away = None;
        let held = std::mem::take(&mut self.held);
        self.deliver(held);
    }

    /// Submits a transaction with server A as the coordinator. Returns its outcome if it has ended.
    fn run(&mut self, request: Request) -> Option<Outcome> {
        self.run_at(A, request)
    }

    fn run_at(&mut self, coordinator: ServerId, request: Request) -> Option<Outcome> {
        let id = request.id;
        self.input(coordinator, Input::Run(request));
        self.told.get(&id).cloned()
    }

    /// Commits a transaction that is not blocked, and returns its version.
    fn commit(&mut self, request: Request) -> Version {
        self.commit_at(A, request)
    }

    fn commit_at(&mut self, coordinator: ServerId, request: Request) -> Version {
        match self.run_at(coordinator, request) {
            Some(Outcome::Committed(version, _)) => version,
            other => panic!("expected a commit, and got {other:?}"),
        }
    }

    fn withdraw(&mut self, number: u64) -> Option<Outcome> {
        self.input(A, Input::Withdraw(id(number)));
        self.told.get(&id(number)).cloned()
    }

    /// Reads objects at one server. Returns each key and version and whether the object exists, or
    /// `None` if the read has to wait.
    fn read(&mut self, server: ServerId, names: &[&str]) -> Option<Vec<(String, Version, bool)>> {
        let keys = names.iter().map(|name| key(name)).collect();
        self.input(server, Input::Read { token: 0, keys });
        self.answer()
    }

    fn answer(&mut self) -> Option<Vec<(String, Version, bool)>> {
        let seen = self.values.remove(&0)?.expect("the objects are small");
        let line = |seen: Seen| (seen.key.to_string(), seen.version, seen.value.is_some());
        Some(seen.into_iter().map(line).collect())
    }
}

fn id(number: u64) -> TransactionId {
    TransactionId {
        stamp: number,
        client: 0,
    }
}

fn key(name: &str) -> Key {
    Key::new(name.as_bytes()).expect("a key")
}

fn put() -> Operation {
    Operation::Put(Arc::new([7]))
}

/// Builds a transaction from a list of servers, keys and operations.
fn transaction<const N: usize>(number: u64, does: [(ServerId, &str, Operation); N]) -> Request {
    let mut parts = BTreeMap::<_, Part>::new();
    for (server, name, operation) in does {
        let key = key(name);
        let part = parts.entry(server).or_default();
        part.steps.push(Step { key, operation });
    }
    let parts = parts
        .into_iter()
        .map(|(server, part)| (server, Arc::new(part)));
    Request {
        id: id(number),
        parts: parts.collect(),
        is_impatient: false,
        needs_confirmation: false,
    }
}

fn impatient(request: Request) -> Request {
    Request {
        is_impatient: true,
        ..request
    }
}

fn refused(refusal: Refusal) -> Option<Outcome> {
    Some(Outcome::Refused(refusal))
}

#[test]
fn no_wait_transaction_reports_its_blocker() {
    let mut servers = ObjectServers::without(C);
    servers.run(transaction(1, [(A, "x", put()), (C, "x", put())]));
    let end = servers.run(impatient(transaction(2, [(A, "x", put())])));
    assert_eq!(end, refused(Refusal::Busy { by: Some(id(1)) }));
}

#[test]
fn no_wait_transaction_reports_its_blocker_at_a_participant() {
    let mut servers = ObjectServers::without(C);
    servers.run(transaction(1, [(B, "x", put()), (C, "x", put())]));
    let end = servers.run(impatient(transaction(2, [(B, "x", put())])));
    assert_eq!(end, refused(Refusal::Busy { by: Some(id(1)) }));
}

#[test]
fn no_wait_transaction_does_not_wait_for_a_participant_to_apply_changes() {
    let mut servers = ObjectServers::new();
    servers
        .nodes
        .get_mut(&B)
        .expect("the server exists")
        .1
        .is_slow = true;
    servers.commit(transaction(1, [(B, "x", put())]));
    let end = servers.run(impatient(transaction(2, [(B, "x", put())])));
    assert_eq!(end, refused(Refusal::Busy { by: Some(id(1)) }));
    let (coordinator, transaction) = (A, id(1));
    servers.input(
        B,
        Input::Applied(PartId {
            coordinator,
            transaction,
        }),
    );
    assert_eq!(
        servers.nodes[&B].0.pending_count(),
        0,
        "the refused transaction left nothing at B"
    );
}

#[test]
fn withdrawn_transaction_reports_its_blocker() {
    let mut servers = ObjectServers::without(C);
    servers.run(transaction(1, [(A, "x", put()), (C, "x", put())]));
    assert_eq!(servers.run(transaction(2, [(A, "x", put())])), None);
    let by = Some(id(1));
    assert_eq!(servers.withdraw(2), refused(Refusal::Withdrawn { by }));
}

#[test]
fn withdrawn_transaction_reports_its_blocker_at_a_participant() {
    let mut servers = ObjectServers::without(C);
    servers.run(transaction(1, [(B, "x", put()), (C, "x", put())]));
    assert_eq!(servers.run(transaction(2, [(B, "x", put())])), None);
    let by = Some(id(1));
    assert_eq!(servers.withdraw(2), refused(Refusal::Withdrawn { by }));
}

#[test]
fn withdrawn_transaction_does_not_report_a_former_blocker() {
    let mut servers = ObjectServers::without(C);
    servers.run(transaction(1, [(A, "x", put()), (C, "x", put())]));
    servers.run(transaction(2, [(A, "x", put()), (C, "y", put())]));
    servers.withdraw(1);
    let by = None;
    assert_eq!(servers.withdraw(2), refused(Refusal::Withdrawn { by }));
}

#[test]
fn a_token_below_the_mark_is_refused() {
    let mut servers = ObjectServers::new();
    servers.commit(transaction(1, [(B, "lock", Operation::Fence(5))]));
    let late = [(B, "lock", Operation::Fence(4)), (B, "x", put())];
    let (key, mark) = (key("lock"), 5);
    let end = servers.run(transaction(2, late));
    assert_eq!(end, refused(Refusal::Fenced { home: B, key, mark }));
    assert_eq!(servers.read(B, &["x"]), Some(vec![("x".into(), 0, false)]));
}

#[test]
fn transactions_with_the_current_token_do_not_block_each_other() {
    let mut servers = ObjectServers::without(C);
    let fence = || (B, "lock", Operation::Fence(5));
    servers.commit(transaction(1, [fence()]));
    let waits = servers.run(transaction(2, [fence(), (C, "x", put())]));
    assert_eq!(waits, None);
    servers.commit(transaction(3, [fence(), (B, "x", put())]));
}

#[test]
fn higher_token_waits_for_transactions_with_the_lower_token() {
    let mut servers = ObjectServers::without(C);
    servers.commit(transaction(1, [(B, "lock", Operation::Fence(5))]));
    servers.run(transaction(
        2,
        [(B, "lock", Operation::Fence(5)), (C, "x", put())],
    ));
    let higher = transaction(3, [(B, "lock", Operation::Fence(7))]);
    assert_eq!(servers.run(higher), None);
    servers.come_back();
    assert!(matches!(servers.told[&id(3)], Outcome::Committed(..)));
}

#[test]
fn a_token_whose_mark_is_deleted_while_it_waits_is_refused() {
    let mut servers = ObjectServers::without(C);
    let fence = || (B, "lock", Operation::Fence(5));
    servers.commit(transaction(1, [fence()]));
    servers.run(transaction(
        2,
        [(B, "lock", Operation::Delete), (C, "x", put())],
    ));
    assert_eq!(servers.run(transaction(3, [fence()])), None);
    servers.come_back();
    let (key, version) = (key("lock"), 0);
    let end = servers.told.get(&id(3)).cloned();
    assert_eq!(
        end,
        refused(Refusal::Changed {
            home: B,
            key,
            version
        })
    );
}

#[test]
fn all_changed_objects_get_the_same_higher_version() {
    let mut servers = ObjectServers::new();
    servers.commit_at(B, transaction(1, [(B, "y", put())]));
    let before = servers.commit_at(B, transaction(2, [(B, "y", put())]));
    let all = [(A, "x", put()), (B, "y", put()), (C, "x", put())];
    let version = servers.commit(transaction(3, all));
    assert!(version > before, "{version} must be higher than {before}");
    for (server, name) in [(A, "x"), (B, "y"), (C, "x")] {
        let seen = servers.read(server, &[name]);
        assert_eq!(seen, Some(vec![(name.into(), version, true)]));
    }
}

#[test]
fn recreated_object_has_a_higher_version_than_before_its_deletion() {
    let mut servers = ObjectServers::new();
    let first = servers.commit(transaction(1, [(B, "x", put())]));
    servers.commit(transaction(2, [(B, "x", Operation::Delete)]));
    assert_eq!(servers.read(B, &["x"]), Some(vec![("x".into(), 0, false)]));
    let second = servers.commit_at(B, transaction(3, [(B, "x", put())]));
    assert!(second > first, "{second} must be higher than {first}");
}

#[test]
fn a_read_waits_for_a_prepared_transaction_and_sees_all_of_it() {
    let mut servers = ObjectServers::without(C);
    servers.run(transaction(
        1,
        [(B, "x", put()), (B, "y", put()), (C, "x", put())],
    ));
    assert_eq!(servers.read(B, &["x", "y"]), None);
    servers.come_back();
    let seen = vec![("x".into(), 1, true), ("y".into(), 1, true)];
    assert_eq!(servers.answer(), Some(seen));
}

#[test]
fn read_returns_each_object_once_in_key_order() {
    let mut servers = ObjectServers::new();
    servers.commit(transaction(1, [(B, "y", put())]));
    let seen = vec![("w".into(), 0, false), ("y".into(), 1, true)];
    assert_eq!(servers.read(B, &["y", "w", "y"]), Some(seen));
}

#[test]
fn read_only_transaction_returns_values_from_all_servers() {
    let mut servers = ObjectServers::new();
    servers.commit(transaction(1, [(A, "x", put()), (B, "x", put())]));
    let reads = [(B, "x", Operation::Read), (A, "x", Operation::Read)];
    let Some(Outcome::Read(seen)) = servers.run(transaction(2, reads)) else {
        panic!("expected a read outcome");
    };
    let seen: Vec<_> = seen.iter().map(|seen| (seen.home, seen.version)).collect();
    assert_eq!(seen, [(A, 1), (B, 1)]);
    assert_eq!(servers.nodes[&B].0.pending_count(), 0, "nothing is locked");
}

#[test]
fn coordinator_with_too_many_transactions_refuses_the_next() {
    let limits = Limits {
        pending_max: 1,
        ..Limits::default()
    };
    let mut servers = ObjectServers::with(limits);
    servers.away = Some(C);
    servers.run(transaction(1, [(C, "x", put())]));
    let end = servers.run(transaction(2, [(A, "y", put())]));
    assert_eq!(end, refused(Refusal::TooMany));
}

#[test]
fn a_participant_with_too_many_transactions_refuses_the_next() {
    let limits = Limits {
        pending_max: 1,
        ..Limits::default()
    };
    let mut servers = ObjectServers::with(limits);
    servers.away = Some(C);
    servers.run(transaction(1, [(B, "x", put()), (C, "x", put())]));
    servers.away = Some(A);
    let end = servers.run_at(C, transaction(2, [(B, "y", put())]));
    assert_eq!(end, refused(Refusal::TooMany));
}

#[test]
fn unresponsive_server_does_not_block_cleanup_at_other_servers() {
    let mut servers = ObjectServers::new();
    let (server, disk) = servers.nodes.get_mut(&A).expect("the server exists");
    let mut say = |input| {
        let mut effects = Vec::new();
        server.input(input, disk, &mut effects);
        let sent = effects.into_iter().filter_map(|effect| match effect {
            Effect::Send { to, message } => Some((to, message)),
            _ => None,
        });
        sent.collect::<BTreeMap<_, _>>()
    };
    let asked = say(Input::Run(transaction(
        1,
        [(B, "x", put()), (C, "x", put())],
    )));
    for (from, message) in asked {
        let seen = Vec::new();
        let message = Message {
            say: Say::Locked { version: 0, seen },
            ..message
        };
        say(Input::Message { from, message });
    }
    let both = [(B, "y", put()), (C, "y", put())];
    let asked = say(Input::Run(transaction(2, both.clone())));
    assert_eq!(
        asked[&B].over, asked[&C].over,
        "neither server has acknowledged the first transaction"
    );
    let first = Message {
        attempt: asked[&B].over,
        transaction: id(1),
        say: Say::Done,
        ..asked[&B].clone()
    };
    say(Input::Message {
        from: B,
        message: first,
    });
    let asked = say(Input::Run(transaction(3, both)));
    assert!(
        asked[&B].over > asked[&C].over,
        "only server B has acknowledged the first transaction"
    );
}

/// Returns servers with a transaction that waits at A and has not requested its locks at B yet.
fn with_one_that_waits(limits: Limits) -> ObjectServers {
    let mut servers = ObjectServers::with(limits);
    servers.away = Some(C);
    servers.run(transaction(1, [(A, "x", put()), (C, "x", put())]));
    let waits = servers.run(transaction(2, [(A, "x", put()), (B, "x", put())]));
    assert_eq!(
        waits, None,
        "the transaction waits at A and has sent no lock request"
    );
    servers
}

#[test]
fn waiting_transaction_does_not_fill_a_participant_with_completed_parts() {
    let mut servers = with_one_that_waits(Limits {
        read_bytes_max: usize::MAX,
        pending_max: 8,
        refusals_max: 8,
    });
    for number in 3..30 {
        let end = servers.run(transaction(number, [(A, "y", put()), (B, "y", put())]));
        let committed = matches!(end, Some(Outcome::Committed(..)));
        assert!(committed, "transaction {number}: {end:?}");
    }
}

#[test]
fn client_with_a_fast_clock_does_not_lock_out_other_clients() {
    let mut servers = ObjectServers::with(Limits {
        read_bytes_max: usize::MAX,
        pending_max: 8,
        refusals_max: 8,
    });
    // The version does not match, which causes an ordinary refusal.
    let expect = Operation::Expect(7);
    servers.run(transaction(
        1_000_000,
        [(A, "x", expect.clone()), (A, "y", put())],
    ));
    for number in 1..20 {
        servers.run(transaction(
            number,
            [(A, "x", expect.clone()), (A, "y", put())],
        ));
    }
    servers.commit(transaction(100, [(A, "x", put())]));
}

/// Returns the results of a committed transaction's `Add` operations as text.
fn sums(outcome: Option<Outcome>) -> Vec<String> {
    let Some(Outcome::Committed(_, sums)) = outcome else {
        panic!("expected a commit, and got {outcome:?}");
    };
    let text = |sum: Seen| String::from_utf8_lossy(&sum.value.expect("a sum")).into_owned();
    sums.into_iter().map(text).collect()
}

#[test]
fn an_addition_sees_the_earlier_steps_of_its_transaction() {
    let steps = [
        (B, "x", Operation::Put(b"40\n"[..].into())),
        (B, "x", Operation::Add(3)),
        (B, "x", Operation::Add(-1)),
    ];
    assert_eq!(
        sums(ObjectServers::new().run(transaction(1, steps))),
        ["42"]
    );
}

#[test]
fn a_repeated_addition_reports_its_original_sum() {
    let mut servers = ObjectServers::new();
    let add = |number| transaction(number, [(A, "x", Operation::Add(5))]);
    servers.commit(add(1));
    servers.commit(add(2));
    servers.told.clear();
    assert_eq!(sums(servers.run(add(1))), ["5"]);
}

#[test]
fn an_addition_that_overflows_or_finds_no_number_changes_nothing() {
    let mut servers = ObjectServers::new();
    servers.commit(transaction(
        1,
        [(B, "max", Operation::Add(i64::MAX)), (B, "bytes", put())],
    ));
    for (number, name) in [(2, "max"), (3, "bytes")] {
        let steps = [(A, "other", put()), (B, name, Operation::Add(1))];
        let end = servers.run(transaction(number, steps));
        assert!(
            matches!(end, Some(Outcome::Refused(Refusal::Rejected { .. }))),
            "{end:?}"
        );
    }
    assert_eq!(
        servers.read(A, &["other"]),
        Some(vec![("other".into(), 0, false)])
    );
}

/// Returns servers with a read limit of one byte, in which A and B each store a one-byte object.
fn with_one_byte_reads() -> ObjectServers {
    let mut servers = ObjectServers::with(Limits {
        read_bytes_max: 1,
        ..Limits::default()
    });
    servers.commit(transaction(1, [(A, "x", put()), (B, "x", put())]));
    servers
}

#[test]
fn an_object_that_is_named_twice_is_loaded_once() {
    let steps = [(B, "x", Operation::Read), (B, "x", Operation::Read)];
    let end = with_one_byte_reads().run(transaction(2, steps));
    assert!(
        matches!(&end, Some(Outcome::Read(seen)) if seen.len() == 1),
        "{end:?}"
    );
}

#[test]
fn the_read_limit_applies_to_all_servers_of_a_transaction_together() {
    let steps = [(A, "x", Operation::Read), (B, "x", Operation::Read)];
    let end = with_one_byte_reads().run(transaction(2, steps));
    assert!(
        matches!(end, Some(Outcome::Refused(Refusal::Rejected { .. }))),
        "{end:?}"
    );
}

#[test]
fn one_input_stops_loading_for_waiting_reads_at_the_limit() {
    let mut servers = with_one_byte_reads();
    servers.away = Some(B);
    servers.run(transaction(2, [(A, "x", put()), (B, "x", put())]));
    for token in 0..3 {
        let keys = vec![key("x")];
        servers.input(A, Input::Read { token, keys });
    }
    servers.withdraw(2);
    assert_eq!(servers.values.len(), 2);
    assert!(servers.nodes[&A].0.has_backlog());
    servers.input(A, Input::Resume);
    assert_eq!(servers.values.len(), 3);
}
