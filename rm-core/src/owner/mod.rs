//! The owner: a state machine that keeps one node's ledger for one resource.
//!
//! ```text
//! borrowed   credit lent by the creditor (at the root: the capital)
//! lent       credit lent to debtors, one loan per debtor
//! held       credit used by local requests                          PROTECT pins
//! cached     the remainder: borrowed - held - lent
//! waiting    pending local requests and debtors' wants, in order    TRACK pins
//! recall     the steps in which the creditor asks for credit back
//! wants      outstanding requests to the creditor
//! ```
//!
//! Each input records its data and then calls the single decision function, `balance`, which
//! examines the whole owner.
//!
//! **Barrier pins.** A request that has to wait reserves the free credit that it needs, so that
//! newer requests cannot starve it. This reservation is its barrier pin, set by `Walk::pin_barrier`
//! in `barrier.rs`. Each run of `balance` computes the pins again, so an older request that arrives
//! late overtakes, and a cancelled request leaves no pin behind.
//!
//! **Invariants.** Each unit of credit is in exactly one place, which [`Owner::check`] asserts. Two
//! conflicting holds never exist at the same time, because together they would exceed the capital.
//! A token is granted at most once.
//!
//! **Fairness.** All requests are totally ordered. A waiting request blocks only newer requests. A
//! held lock blocks every conflicting request.
//!
//! **Cancellation.** A canceled request is removed from the queue. The same call to `balance` frees
//! its reserved credit and withdraws its wants and recalls.
//!
//! **Shutdown.** An owner can be shut down immediately ([`Owner::shut_down`]) or gracefully
//! ([`Owner::shut_down_gracefully`]).

mod adaptive;
mod balance;
mod barrier;
mod batch;
mod blockers;
mod check;
mod claim;
mod commands;
mod compact;
mod compatibility;
mod confirm;
mod conversions;
mod debtors;
mod denial;
mod fast_path;
mod first_loan;
mod group;
mod hold;
mod hold_index;
mod intervals;
mod messages;
mod notice;
mod obtainable;
mod outage;
mod parking;
mod peer_map;
mod queue;
mod recall;
mod relay;
mod relay_restart;
mod request;
mod revoke;
mod sessions;
mod settings;
mod settle;
mod shutdown;
pub(crate) mod size;
mod tail;
mod takeover;
#[cfg(test)]
mod tests;
mod value;
#[cfg(feature = "testing")]
pub(crate) mod view;
mod wait_graph;
mod walk;

use core::marker::PhantomData;
use std::sync::Arc;

use smallvec::SmallVec;

use self::adaptive::UsagePattern;
use self::batch::InputBatch;
#[cfg(feature = "testing")]
pub(crate) use self::blockers::OwnerBlockers;
pub(crate) use self::blockers::{Blocked, QueryOrigin};
use self::claim::Orphan;
pub(crate) use self::compact::{CompactHold, CompactOwner};
pub(crate) use self::compatibility::level_in;
use self::debtors::Debtors;
pub(crate) use self::first_loan::FirstLoan;
pub use self::hold::Hold;
use self::hold::Holds;
pub use self::messages::Origin;
pub(crate) use self::outage::CreditorHealth;
use self::queue::WaitQueue;
pub use self::request::{Conversion, Request, WaitingView};
use self::request::{Requester, Waiting};
pub use self::settings::Settings;
use self::takeover::{RootTerm, Succession};
use self::value::KnownValue;
use crate::access::Access;
use crate::credit::{Classes, Credit, Level};
use crate::effect::Effects;
use crate::error::PeerMisbehaved;
use crate::event::Event;
use crate::fence::FenceClock;
use crate::id::{LoanId, Order, PeerId, Token, Version};
use crate::ledger::LoanHolder;
use crate::message::{Blockers, Step, Steps};
use crate::policy::Policy;
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// Maximum number of requests on whose behalf one recall asks for credit. One request per recall
/// would be sufficient, but listing more saves round trips.
pub const STEPS_MAX: usize = 64;

/// One node's ledger for one resource, as a deterministic state machine. See the module
/// documentation for details.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owner<T: ResourceType> {
    settings: Arc<Settings>,
    policy: Policy,
    /// The usage pattern learned by the adaptive policy.
    learned: UsagePattern,
    capital: T::Credit,
    /// The credit lent by the creditor. At the root, this is the resource's total credit.
    borrowed: T::Credit,
    /// The credit that is neither held nor lent.
    cached: T::Credit,
    /// The sum of all loans to debtors.
    lent: T::Credit,
    upstream: Upstream,
    debtors: Debtors<T::Credit>,
    /// The number of debtors with a pending recall.
    recalling: u32,
    holds: Holds<T::Credit>,
    /// Whether any holder may have been notified of contention.
    is_wanted: bool,
    /// Present while passes over the queue are expensive. See `batch`.
    batch: Option<Box<InputBatch>>,
    waiting: WaitQueue<T::Level>,
    /// The unsatisfied entries of the creditor's latest recall, sorted by request order. Each entry
    /// asks for credit back on behalf of one request.
    recall: Vec<RecallStep<T::Credit>>,
    /// The outstanding wants sent to the creditor, sorted by request order.
    wants: SmallVec<[PendingWant<T::Level>; 1]>,
    /// The version number of the last request sent to the creditor.
    version: Version,
    fence: FenceClock,
    known: KnownValue,
    /// The resource's compatibility class, if known.
    classes: Classes,
    /// Whether the owner has been shut down and makes no more decisions.
    is_shut: bool,
    /// Whether the creditor has revoked the loan while debtors still have part of it. See `revoke`.
    is_revoked: bool,
    /// Whether this relay lends nothing and recalls idle loans. See `relay`.
    is_withholding: bool,
    /// At a debtor, the loan that the current root has not yet confirmed.
    orphan: Option<Box<Orphan<T::Credit>>>,
    /// At a new root, the claims that it has not answered yet, and the queue positions that it
    /// reserves for requests that were waiting at the previous root.
    succession: Option<Box<Succession<T::Credit>>>,
    /// The graceful shutdown's position in the request order, if a shutdown has started. See
    /// `shutdown`.
    shutting_down: Option<Order>,
    /// The ID of the last loan that this owner issued.
    last_loan: LoanId,
    resource_type: PhantomData<T>,
}

/// The source of an owner's credit.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Upstream {
    /// The owner is the root. It has the resource's total credit, or will have it once it is
    /// active.
    Root(RootTerm),
    /// The owner borrows from a creditor.
    Debtor {
        /// The session with the creditor, if any.
        peer: Option<PeerId>,
        /// The ID of the loan that covers all borrowed credit.
        loan: LoanId,
        /// Loans up to this ID ended with their session. Late grants for those loans are rejected.
        dead: LoanId,
        /// The epoch since which the creditor has been the root, as far as this node knows.
        since: u32,
    },
}

/// A debtor's entry in its creditor's ledger.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Debtor<C> {
    loan: C,
    /// The ID of the loan, or `None` while nothing is lent.
    id: Option<LoanId>,
    /// The fencing limit: the highest token that may be issued under this loan.
    limit: u64,
    /// How many fencing tokens the debtor will be allotted next. Each exclusive hold uses one.
    room: u64,
    /// The time of the debtor's last request for a higher fencing limit.
    asked_at: Option<Time>,
    /// Whether the debtor is unresponsive, in which case its requests are skipped.
    unresponsive: bool,
    /// The strongest access that the access rules allow this debtor. The debtor's requests are
    /// within this bound, and any extra credit must be too.
    may_have: Access,
    name: LoanName,
    /// The loan holder, if the loan belongs to a debtor that has no session with this root yet.
    absent: Option<LoanHolder>,
    /// The unsatisfied entries of the last recall sent to this debtor.
    sent: Steps<C>,
}

/// Which ID a debtor uses to refer to its loan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum LoanName {
    /// The debtor uses the ID from its grants.
    Granted,
    /// The loan was created by a claim, and the debtor may still use the claimed ID.
    Claimed,
    /// The debtor has since claimed another loan, and sends back any grant that carries this loan's
    /// ID.
    Forgotten,
}

impl<C: Credit> Debtor<C> {
    /// Returns `true` if lending to this debtor would be useless, because it is unresponsive or
    /// would reject the grant. A loan in the `Forgotten` state ends once all of its credit has been
    /// returned.
    fn cannot_accept_grants(&self) -> bool {
        self.unresponsive || self.name == LoanName::Forgotten
    }

    /// Creates a debtor without a loan. Its first loan will come with enough fencing tokens for
    /// `room` exclusive holds.
    fn new(room: u64) -> Self {
        Self {
            loan: C::empty(),
            id: None,
            limit: 0,
            room: room.max(1),
            asked_at: None,
            unresponsive: false,
            may_have: Access::Exclusive,
            name: LoanName::Granted,
            absent: None,
            sent: Steps::new(),
        }
    }
}

/// One entry of the creditor's recall, which asks for credit back on behalf of one request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct RecallStep<C> {
    step: Step<C>,
    /// Whether the creditor has been told that this part of its recall cannot be satisfied
    /// immediately.
    busy_sent: bool,
    /// Debtors that reported that they cannot return the credit immediately.
    busy: SmallVec<[PeerId; 1]>,
    /// The blockers reported by the debtors in `busy`.
    blockers: Blockers,
}

impl<C> RecallStep<C> {
    fn new(step: Step<C>) -> Self {
        Self {
            step,
            busy_sent: false,
            busy: SmallVec::new(),
            blockers: Blockers::new(),
        }
    }
}

/// An outstanding want: a request for credit that this owner has sent to its creditor.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct PendingWant<L> {
    order: Order,
    version: Version,
    level: L,
}

/// Whether an input requires `balance` to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BalanceNeed {
    /// The input may have made a decision possible.
    Needed,
    /// The input has not made any decision possible.
    Unneeded,
}

/// What to do with cached credit that no request is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Spare {
    /// Keep the credit cached.
    Keep,
    /// Return the credit to the creditor.
    Return,
}

impl<T: ResourceType> Owner<T> {
    /// Creates a root owner, which starts with the resource's total credit, `capital`, and lends in
    /// `epoch`.
    ///
    /// `fence` and `last_loan` are the highest fencing counter and loan ID of any previously
    /// evicted owner of this resource.
    #[must_use]
    pub fn root(
        settings: Arc<Settings>,
        capital: T::Credit,
        epoch: u32,
        fence: u64,
        last_loan: LoanId,
    ) -> Self {
        let last_loan = last_loan.max(LoanId { epoch, counter: 0 });
        let mut owner = Self::empty(settings, capital, FenceClock::root(epoch, fence), last_loan);
        owner.borrowed = T::opening(&owner.capital, epoch);
        owner.cached = owner.borrowed.clone();
        owner
    }

    /// Creates a debtor owner, which borrows from a creditor once it has a session.
    ///
    /// `fence` and `last_loan` are the highest fencing counter and loan ID of any previously
    /// evicted owner of this resource.
    #[must_use]
    pub fn debtor(
        settings: Arc<Settings>,
        capital: T::Credit,
        fence: u64,
        last_loan: LoanId,
    ) -> Self {
        let mut owner = Self::empty(settings, capital, FenceClock::debtor(fence), last_loan);
        owner.upstream = Upstream::Debtor {
            peer: None,
            loan: last_loan,
            dead: last_loan,
            since: 0,
        };
        owner
    }

    fn empty(
        settings: Arc<Settings>,
        capital: T::Credit,
        fence: FenceClock,
        last_loan: LoanId,
    ) -> Self {
        let epoch = last_loan.epoch;
        Self {
            policy: settings.policy,
            settings,
            learned: UsagePattern::default(),
            capital,
            borrowed: T::Credit::empty(),
            cached: T::Credit::empty(),
            lent: T::Credit::empty(),
            upstream: Upstream::Root(RootTerm::active(epoch)),
            debtors: Debtors::new(),
            recalling: 0,
            holds: Holds::new(),
            is_wanted: false,
            batch: None,
            waiting: WaitQueue::new(),
            recall: Vec::new(),
            wants: SmallVec::new(),
            version: Version(0),
            fence,
            known: KnownValue::default(),
            classes: Classes::NONE,
            is_shut: false,
            is_revoked: false,
            is_withholding: false,
            orphan: None,
            succession: None,
            shutting_down: None,
            last_loan,
            resource_type: PhantomData,
        }
    }

    /// Overrides the lending policy from the owner's settings.
    #[must_use]
    pub const fn with_policy(mut self, policy: Policy) -> Self {
        self.policy = policy;
        self
    }

    /// Sets the policy in place, which avoids moving the large owner struct.
    pub(crate) const fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
    }

    /// Returns the policy that determines how much extra credit is added to grants and returns.
    pub(crate) const fn policy(&self) -> Policy {
        self.policy
    }

    /// Applies an input that is represented as an event.
    ///
    /// # Errors
    ///
    /// Returns an error, and leaves the owner unchanged, if the event is a message that violates
    /// the protocol.
    pub fn apply(
        &mut self,
        now: Time,
        event: Event<T>,
        fx: &mut Effects<T>,
    ) -> Result<(), PeerMisbehaved> {
        match event {
            Event::Acquire(request) => self.acquire(now, request, fx),
            Event::Activate { epoch, opening } => self.activate(now, epoch, opening, fx),
            Event::Cancel { token } => {
                self.cancel(now, token, fx);
            }
            Event::CloseLoans { peer, reason } => self.close_loans(now, peer, &reason, fx),
            Event::Convert(conversion) => self.convert(now, conversion, fx),
            Event::CreditorDown => {
                self.on_creditor_down(now, crate::error::LostReason::SessionEnded, fx);
            }
            Event::CreditorUp { peer, epoch } => self.on_creditor_up(now, peer, epoch, fx),
            Event::Deadline => self.on_deadline(now, fx),
            Event::DebtorDown { peer } => self.on_debtor_down(now, peer, fx),
            Event::DebtorHeard { peer } => self.on_debtor_heard(now, peer, fx),
            Event::DebtorSilent { peer } => self.on_debtor_unresponsive(now, peer, fx),
            Event::Epoch { epoch } => self.on_epoch(now, epoch, fx),
            Event::MergeHolds { into, from } => {
                self.merge_holds(now, into, from, fx);
            }
            Event::Message { from, message } => return self.on_message(now, from, message, fx),
            Event::OrphanLost { why } => self.on_orphan_lost(now, why, fx),
            Event::Reduce { token, keep } => {
                self.reduce(now, token, &keep, fx);
            }
            Event::Release { token } => self.release(now, token, fx),
            Event::Resume => self.resume(now, fx),
            Event::ReturnSpare => self.return_spare(now, fx),
            Event::Revoke { peer, reason } => self.revoke(peer, &reason, fx),
            Event::RootMoved => self.on_root_moved(now, fx),
            Event::ShutDown => self.shut_down(fx),
            Event::SplitHold { token, part, new } => self.split_hold(token, &part, new),
            Event::Suspend => self.suspend(),
            Event::View { epoch } => self.on_view(epoch),
            Event::WriteValue { token, bytes } => {
                // Events have no result. A rejected write changes nothing, so the error can be
                // ignored.
                let _ = self.write_value(token, &bytes);
            }
            Event::WindUp { order } => self.shut_down_gracefully(now, order, fx),
        }
        Ok(())
    }

    /// Returns the total credit of this resource.
    pub const fn capital(&self) -> &T::Credit {
        &self.capital
    }

    /// Returns the credit lent by the creditor. At the root, this is the resource's total credit.
    pub const fn borrowed(&self) -> &T::Credit {
        &self.borrowed
    }

    /// Returns the credit that is neither held nor lent.
    pub const fn cached(&self) -> &T::Credit {
        &self.cached
    }

    /// Returns the total credit lent to debtors.
    pub const fn lent(&self) -> &T::Credit {
        &self.lent
    }

    /// Returns the credit lent to `peer`.
    #[must_use]
    pub fn loan(&self, peer: PeerId) -> Option<&T::Credit> {
        self.debtors.get(peer).map(|d| &d.loan)
    }

    /// Returns the ID of the loan to `peer`.
    #[must_use]
    pub fn loan_id(&self, peer: PeerId) -> Option<LoanId> {
        self.debtors.get(peer).and_then(|d| d.id)
    }

    /// Returns the loans of all debtors.
    pub fn loans(&self) -> impl Iterator<Item = (PeerId, &T::Credit)> {
        self.debtors.loan_holders().map(|(peer, d)| (peer, &d.loan))
    }

    /// Returns `true` if `debtor` has a loan or a pending request.
    #[must_use]
    pub fn knows(&self, debtor: PeerId) -> bool {
        self.debtors.contains(debtor)
    }

    /// Returns the local holds.
    pub fn holds(&self) -> impl Iterator<Item = (Token, &Hold<T::Credit>)> {
        self.holds.iter()
    }

    /// Returns the hold with the given token.
    #[must_use]
    pub fn hold(&self, token: Token) -> Option<&Hold<T::Credit>> {
        self.holds.get(token)
    }

    /// Returns the waiting requests, oldest first.
    pub fn waiting(&self) -> impl ExactSizeIterator<Item = WaitingView<'_, T::Level>> {
        self.waiting.iter().map(Waiting::view)
    }

    /// Returns `true` if the creditor has recalled credit that has not been returned yet.
    #[must_use]
    pub fn is_recalled(&self) -> bool {
        !self.recall.is_empty()
    }

    /// Returns the session with the creditor, or `None` if this owner is the root or has no
    /// session.
    #[must_use]
    pub const fn creditor(&self) -> Option<PeerId> {
        match self.upstream {
            Upstream::Root(_) => None,
            Upstream::Debtor { peer, .. } => peer,
        }
    }

    /// Returns `true` if this owner is the root of its resource.
    #[must_use]
    pub const fn is_root(&self) -> bool {
        matches!(self.upstream, Upstream::Root(_))
    }

    /// Returns the fencing counter.
    pub const fn fence(&self) -> &FenceClock {
        &self.fence
    }

    /// Returns the highest loan ID that this owner has issued or, as a debtor, received.
    #[must_use]
    pub fn last_loan(&self) -> LoanId {
        match self.upstream {
            Upstream::Root(_) => self.last_loan,
            Upstream::Debtor { loan, dead, .. } => self.last_loan.max(loan).max(dead),
        }
    }

    /// Returns the credit that the root could lend at the start of its epoch.
    fn opening(&self) -> T::Credit {
        T::opening(&self.capital, self.last_loan.epoch)
    }

    /// Returns `true` if a request for the amount `level` can ever be granted. The amount must not
    /// exceed the resource's total credit. For consumable credit at a root, it must not exceed one
    /// epoch's supply.
    fn is_possible(&self, level: &T::Level) -> bool {
        let most = match T::LENDING {
            Lending::UsedUp if self.is_root() => T::Level::of(&self.opening()),
            Lending::Loaned | Lending::UsedUp => T::Level::of(&self.capital),
        };
        most.reaches(level)
    }

    /// Returns `true` if a hold on the credit `held` advances the fencing counter. Consumable
    /// credit never does, because each unit is held only once and its holds cannot conflict.
    fn advances_fence(&self, held: &T::Credit) -> bool {
        T::LENDING == Lending::Loaned && T::advances_fence(held, &self.capital)
    }

    /// Returns the next time at which [`on_deadline`](Self::on_deadline) must be called.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        let requests = self.waiting.next_due();
        let holds = self.next_yield_deadline();
        let bars = self.next_unbarring();
        let others = holds.into_iter().chain(bars).chain(self.batch_due());
        others.chain(requests).min()
    }
}

/// Adds two amounts that are parts of the same resource's total credit.
fn sum<C: Credit>(a: &C, b: &C) -> C {
    a.join(b)
        .expect("parts of one capital must add up without overflow")
}
