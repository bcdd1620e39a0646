//! The fuzz target for `Owner`. A root, two honest debtors and one hostile debtor share one
//! read-write lock. The fuzzer controls message delivery.
//!
//! Honest messages arrive in order, as they do over a session. The hostile peer's messages are
//! generated from the input and may reuse the loan IDs and ordering keys of other nodes. When the
//! root reports a protocol violation, the hostile peer's loan is reclaimed as if its lease had
//! expired, and a new hostile peer replaces it.
//!
//! **Invariants.** After every step:
//!
//! - Each owner passes `Owner::check`.
//! - On each honest link, the lent credit equals the borrowed credit plus the credit in flight.
//! - No honest hold conflicts with another, or with the hostile peer's loan in the ledger.
//!
//! At the end, the hostile peer is removed and all holders release. Every honest request must then
//! have been served, and all credit must be available to one writer.
//!
//! A second scenario puts an honest debtor under a hostile creditor. The only guarantee there is
//! that the debtor's ledger stays consistent.

use core::num::NonZero;
use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use arbitrary::{Result, Unstructured};
use rm_core::credit::Classes;
use rm_core::credit::Credit as _;
use rm_core::error::LostReason;
use rm_core::id::{Class, LoanId, Order, PeerId, Stamp, Token};
use rm_core::owner::effect::{Effect, Effects};
use rm_core::owner::{Owner, Request, Settings};
use rm_core::policy::Policy;
use rm_core::testing::{check_owner_settings, thresholds_for};
use rm_core::time::Time;
use rm_rwlock::{RwCredit, RwLockType};

use crate::hostile::{self, RwMessage};

/// Number of read shares in the lock. It is small so that the shares run out.
const SHARES: u64 = 4;

/// Maximum number of steps. Longer runs find nothing new.
const STEPS_MAX: usize = 400;

/// Maximum number of requests by honest nodes. More requests find no new bugs.
const REQUESTS_MAX: usize = 24;

/// The peer ID by which the debtors know the root.
const ROOT: PeerId = PeerId(0);

/// The peer ID of the first hostile peer. The honest debtors have the IDs 1 and 2.
const FIRST_HOSTILE: u64 = 10;

/// Runs the scenario encoded in `bytes`.
///
/// # Panics
///
/// Panics if an invariant is violated.
pub fn run(bytes: &[u8]) {
    let mut bytes = Unstructured::new(bytes);
    // Running out of input simply ends the scenario.
    if bytes.ratio(1, 8).unwrap_or_default() {
        let _ = below_a_hostile_creditor(&mut bytes);
        return;
    }
    let mut world = World::new(&mut bytes);
    let _ = world.play(&mut bytes);
    world.end();
}

type Node = usize;

struct Debtor {
    owner: Owner<RwLockType>,
    up: VecDeque<RwMessage>,
    down: VecDeque<RwMessage>,
    /// The active requests, each mapped to whether it has been granted.
    requests: BTreeMap<Token, bool>,
}

struct World {
    root: Owner<RwLockType>,
    debtors: [Debtor; 2],
    hostile: PeerId,
    now: Time,
    asked: u32,
    fx: Effects<RwLockType>,
}

impl World {
    fn new(bytes: &mut Unstructured<'_>) -> Self {
        let parts = NonZero::new(2).expect("not zero");
        let policies = [
            Policy::Exact,
            Policy::Slice(parts),
            Policy::Max,
            Policy::Adaptive(parts),
        ];
        let policy = bytes.choose(&policies).copied().unwrap_or(Policy::Exact);
        let capital = RwLockType::with_shares(SHARES).write();
        let settings = |node| Arc::new(honest_settings(node, bytes).with_policy(policy));
        let debtor = |node| {
            let mut owner = Owner::debtor(settings(node), capital, 0, LoanId::default());
            owner.on_creditor_up(Time::ZERO, ROOT, 0, &mut Effects::new());
            Debtor {
                owner,
                up: VecDeque::new(),
                down: VecDeque::new(),
                requests: BTreeMap::new(),
            }
        };
        Self {
            root: Owner::root(settings(0), capital, 1, 0, LoanId::default()),
            debtors: [debtor(1), debtor(2)],
            hostile: PeerId(FIRST_HOSTILE),
            now: Time::ZERO,
            asked: 0,
            fx: Effects::new(),
        }
    }

    fn play(&mut self, bytes: &mut Unstructured<'_>) -> Result<()> {
        for _ in 0..STEPS_MAX {
            if bytes.is_empty() {
                break;
            }
            let node = usize::from(bytes.arbitrary::<bool>()?);
            match bytes.int_in_range(0..=11)? {
                0 | 1 => self.acquire(node, bytes)?,
                2 => self.finish(node, bytes.arbitrary()?),
                3 | 4 => self.deliver_up(node),
                5 | 6 => self.deliver_down(node),
                7 => self.pass_time(Duration::from_millis(hostile::number(bytes)? % 2_000)),
                8 => self.silence(node, bytes.arbitrary()?),
                9 => {
                    self.debtors[node]
                        .owner
                        .return_spare(self.now, &mut self.fx);
                    self.settle_debtor(node);
                }
                _ => self.misbehave(bytes)?,
            }
            self.check();
        }
        Ok(())
    }

    fn acquire(&mut self, node: Node, bytes: &mut Unstructured<'_>) -> Result<()> {
        if self.asked as usize >= REQUESTS_MAX {
            return Ok(());
        }
        self.asked += 1;
        let ask = match bytes.int_in_range(0..=2)? {
            0 => RwCredit::READ,
            1 => RwCredit::UPGRADABLE,
            _ => *self.root.capital(),
        };
        let order = Order {
            class: Class::New,
            stamp: Stamp(u64::from(self.asked)),
            party: hostile::incarnation(node as u64 + 1),
            seq: u64::from(self.asked),
        };
        let token = Token {
            index: self.asked,
            generation: 0,
        };
        let mut request = Request::new(token, order, ask);
        request.try_only = bytes.ratio(1, 6)?;
        let debtor = &mut self.debtors[node];
        debtor.requests.insert(token, false);
        debtor.owner.acquire(self.now, request, &mut self.fx);
        self.settle_debtor(node);
        Ok(())
    }

    /// Releases or cancels one of a node's requests.
    fn finish(&mut self, node: Node, which: u8) {
        let debtor = &mut self.debtors[node];
        let Some(nth) = usize::from(which).checked_rem(debtor.requests.len()) else {
            return;
        };
        let (&token, &holds) = debtor
            .requests
            .iter()
            .nth(nth)
            .expect("the index is in range");
        debtor.requests.remove(&token);
        if holds {
            debtor.owner.release(self.now, token, &mut self.fx);
        } else {
            debtor.owner.cancel(self.now, token, &mut self.fx);
        }
        self.settle_debtor(node);
    }

    fn deliver_up(&mut self, node: Node) {
        let Some(message) = self.debtors[node].up.pop_front() else {
            return;
        };
        let peer = PeerId(node as u64 + 1);
        let outcome = self.root.on_message(self.now, peer, message, &mut self.fx);
        outcome.expect("an honest debtor breaks no rule");
        self.settle_root();
    }

    fn deliver_down(&mut self, node: Node) {
        let debtor = &mut self.debtors[node];
        let Some(message) = debtor.down.pop_front() else {
            return;
        };
        let outcome = debtor
            .owner
            .on_message(self.now, ROOT, message, &mut self.fx);
        outcome.expect("an honest root breaks no rule");
        self.settle_debtor(node);
    }

    fn pass_time(&mut self, duration: Duration) {
        self.now = self.now.after(duration);
        self.root.on_deadline(self.now, &mut self.fx);
        self.settle_root();
        for node in 0..self.debtors.len() {
            self.debtors[node].owner.on_deadline(self.now, &mut self.fx);
            self.settle_debtor(node);
        }
    }

    fn silence(&mut self, node: Node, is_unresponsive: bool) {
        let peer = [PeerId(node as u64 + 1), self.hostile][usize::from(is_unresponsive)];
        self.root
            .on_debtor_unresponsive(self.now, peer, &mut self.fx);
        self.settle_root();
        self.check();
        self.root.on_debtor_heard(self.now, peer, &mut self.fx);
        self.settle_root();
    }

    fn misbehave(&mut self, bytes: &mut Unstructured<'_>) -> Result<()> {
        let message = match bytes.int_in_range(0..=7)? {
            // A message that only a creditor may send.
            0 => hostile::downward(bytes)?,
            // Return part of the loan, all of it, or too much, under the correct loan ID.
            1 | 2 => match (
                self.root.loan_id(self.hostile),
                self.root.loan(self.hostile),
            ) {
                (Some(loan), Some(&all)) => RwMessage::Return {
                    loan,
                    delta: match bytes.int_in_range(0..=2)? {
                        0 => all,
                        1 => all.meet(&RwCredit::READ),
                        _ => all.join(&RwCredit::READ).unwrap_or(all),
                    },
                    fence: hostile::number(bytes)?,
                    value: None,
                    classes: Classes::NONE,
                },
                _ => hostile::upward(bytes)?,
            },
            3 => {
                let peer = self.hostile;
                self.hostile = PeerId(peer.0 + 1);
                self.root.on_debtor_down(self.now, peer, &mut self.fx);
                self.settle_root();
                return Ok(());
            }
            _ => hostile::upward(bytes)?,
        };
        let outcome = self
            .root
            .on_message(self.now, self.hostile, message, &mut self.fx);
        self.settle_root();
        if outcome.is_err() {
            self.check();
            let peer = self.hostile;
            self.hostile = PeerId(peer.0 + 1);
            self.root.on_debtor_down(self.now, peer, &mut self.fx);
            self.settle_root();
        }
        Ok(())
    }

    fn settle_root(&mut self) {
        for effect in self.fx.drain() {
            let Effect::Send { to, message } = effect else {
                continue;
            };
            match to.0 {
                1 | 2 => self.debtors[to.0 as usize - 1].down.push_back(message),
                // Messages to the hostile peer are discarded.
                _ => {}
            }
        }
    }

    fn settle_debtor(&mut self, node: Node) {
        let debtor = &mut self.debtors[node];
        for effect in self.fx.drain() {
            match effect {
                Effect::Grant { token, .. } => {
                    debtor.requests.insert(token, true);
                }
                Effect::Deny { token, .. } => {
                    debtor.requests.remove(&token);
                }
                Effect::Lost { .. } => panic!("a hold was lost without being revoked"),
                Effect::Send { to, message } => {
                    assert_eq!(to, ROOT, "a debtor sends only to its creditor");
                    debtor.up.push_back(message);
                }
                Effect::Leaving | Effect::Wanted { .. } => {}
            }
        }
    }

    fn check(&self) {
        self.root.check();
        let capital = *self.root.capital();
        let mut holds = Vec::new();
        for (index, debtor) in self.debtors.iter().enumerate() {
            debtor.owner.check();
            let mut all = *debtor.owner.borrowed();
            let mail = debtor.up.iter().chain(&debtor.down);
            for in_flight in mail.filter_map(RwMessage::credit) {
                all = all.join(in_flight).expect("no more than the capital");
            }
            let loan = self.root.loan(PeerId(index as u64 + 1));
            assert_eq!(
                all,
                loan.copied().unwrap_or_default(),
                "the loan of an honest debtor is accounted for"
            );
            holds.extend(debtor.owner.holds().map(|(_, hold)| hold.credit));
        }
        // The hostile peer may use its whole loan in any way, so treat the loan as a hold.
        holds.extend(self.root.loan(self.hostile).copied());
        for (index, one) in holds.iter().enumerate() {
            for other in &holds[..index] {
                assert!(
                    !one.conflicts(other, &capital),
                    "{one:?} and {other:?} are held concurrently"
                );
            }
        }
    }

    /// Removes the hostile peer, completes all honest requests, and checks the final state.
    fn end(&mut self) {
        self.root
            .on_debtor_down(self.now, self.hostile, &mut self.fx);
        self.settle_root();
        self.exhaust();
        for node in 0..self.debtors.len() {
            let left = &self.debtors[node].requests;
            assert!(left.is_empty(), "requests were never served: {left:?}");
            self.debtors[node]
                .owner
                .return_spare(self.now, &mut self.fx);
            self.settle_debtor(node);
        }
        self.exhaust();
        assert_eq!(
            self.root.cached(),
            self.root.capital(),
            "all unused credit returns to the root"
        );
    }

    /// Delivers all messages and releases all holds until the system is idle.
    fn exhaust(&mut self) {
        for _ in 0..10_000 {
            // The timer answers inquiries, and continues the walks that were cut or batched.
            self.pass_time(Duration::ZERO);
            let owners = self.debtors.iter().map(|debtor| &debtor.owner);
            let is_due = |owner: &Owner<_>| owner.next_deadline().is_some_and(|at| at <= self.now);
            if owners.chain([&self.root]).any(is_due) {
                continue;
            }

            let busy = |debtor: &Debtor| !debtor.up.is_empty() || !debtor.down.is_empty();
            let Some(node) = self.debtors.iter().position(busy) else {
                let holder = |debtor: &Debtor| debtor.requests.values().any(|holds| *holds);
                let Some(node) = self.debtors.iter().position(holder) else {
                    return;
                };
                let debtor = &mut self.debtors[node];
                let token = debtor.requests.iter().find(|(_, holds)| **holds);
                let token = *token.expect("the node has a holder").0;
                debtor.requests.remove(&token);
                debtor.owner.release(self.now, token, &mut self.fx);
                self.settle_debtor(node);
                continue;
            };
            self.deliver_up(node);
            self.deliver_down(node);
            self.check();
        }
        panic!("the owners exchange messages endlessly");
    }
}

/// Returns the settings of an honest node. The length of the input chooses the thresholds.
fn honest_settings(node: u64, bytes: &Unstructured<'_>) -> Settings {
    let mut settings = Settings::default().with_incarnation(hostile::incarnation(node), "honest");
    settings.thresholds = thresholds_for(bytes.len() as u64);
    check_owner_settings(&settings);
    settings
}

/// Runs an honest debtor whose creditor's messages are generated from the input.
#[expect(clippy::too_many_lines, reason = "one scenario")]
fn below_a_hostile_creditor(bytes: &mut Unstructured<'_>) -> Result<()> {
    let capital = RwLockType::with_shares(SHARES).write();
    let settings = honest_settings(1, bytes);
    let mut owner = Owner::<RwLockType>::debtor(Arc::new(settings), capital, 0, LoanId::default());
    let mut fx = Effects::new();
    let mut now = Time::ZERO;
    let mut creditor = PeerId(FIRST_HOSTILE);
    owner.on_creditor_up(now, creditor, 0, &mut fx);
    let mut ours = BTreeMap::<Token, bool>::new();
    for step in 0..STEPS_MAX as u32 {
        if bytes.is_empty() {
            break;
        }
        now = now.after(Duration::from_millis(10));
        match bytes.int_in_range(0..=5)? {
            0 => {
                let ask = *bytes.choose(&[RwCredit::READ, RwCredit::UPGRADABLE, capital])?;
                let token = Token {
                    index: step,
                    generation: 1,
                };
                ours.insert(token, false);
                let order = Order {
                    class: Class::New,
                    stamp: Stamp(hostile::number(bytes)?),
                    party: hostile::incarnation(1),
                    seq: u64::from(step),
                };
                owner.acquire(now, Request::new(token, order, ask), &mut fx);
            }
            1 => {
                if let Some((token, holds)) = ours.pop_first() {
                    if holds {
                        owner.release(now, token, &mut fx);
                    } else {
                        owner.cancel(now, token, &mut fx);
                    }
                }
            }
            2 => owner.on_deadline(now, &mut fx),
            _ => {
                let message = hostile::downward(bytes)?;
                if owner.on_message(now, creditor, message, &mut fx).is_err() {
                    owner.check();
                    owner.on_creditor_down(now, LostReason::LeaseExpired, &mut fx);
                    creditor = PeerId(creditor.0 + 1);
                    owner.on_creditor_up(now, creditor, 0, &mut fx);
                }
            }
        }
        for effect in fx.drain() {
            match effect {
                Effect::Grant { token, .. } => {
                    ours.insert(token, true);
                }
                Effect::Deny { token, .. } | Effect::Lost { token, .. } => {
                    ours.remove(&token);
                }
                Effect::Leaving | Effect::Send { .. } | Effect::Wanted { .. } => {}
            }
        }
        owner.check();
        let used = owner.holds().map(|(_, hold)| hold.credit);
        let used = used.fold(RwCredit::default(), |sum, one| {
            sum.join(&one).expect("no more than the capital")
        });
        assert!(
            owner.borrowed().covers(&used),
            "holds must not exceed the borrowed credit"
        );
    }
    Ok(())
}
