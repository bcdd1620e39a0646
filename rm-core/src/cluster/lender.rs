//! The lender: one member's part as a root, from view to view.
//!
//! It drives a [`Domain`] of the role [`Root`](crate::runtime::Role::Root) that has no local holds: what its own process
//! uses is borrowed from it like by anybody else, so that an eviction does not take it.
//!
//! # The course of a view
//!
//! 1. **Adopt.** Resources that moved away stop at once: their books become *copies*, with the trust of each debtor
//!    frozen as it is. Resources that stay go on, with numbers above those of all older views. Resources that came are
//!    *gathering*: claims and requests are written down, and nothing is confirmed or granted.
//! 2. **Report.** Every other member is told that this one has adopted the view, in which views it was active, and the
//!    copies of what that member is now the root of.
//! 3. **Activate**, when every other member has told the same and the own membership is good. From then on no former
//!    root grants or extends anything. Each resource opens with the copy of the highest version, if everybody whom it
//!    was given to is a member; else with what is known of resources without a book ([`history`](super::history)).
//!
//! # Invariants
//!
//! * Nothing is granted, confirmed or extended at or past `good_until`, and no view becomes active.
//! * Very many resources are opened some at a time. A view is active, for others too, once all of them are.
//! * A copy that never was active here is dropped at the next view: its giver still has it.
//! * A copy of one's own is kept until its receiver says that it is active.
//! * A view without this registration ends it for good: all books are dropped.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::activation::PendingActivation;
use self::succession::InheritedLoans;
pub use self::succession::{MissingValues, SavedLedgers};
use super::history::History;
use super::lists::Lists;
use super::pseudo_debtors::PseudoDebtors;
use super::report::{Report, ReportedBook};
use super::reporting::{Arrival, Reporting, parts};
use crate::credit::Opaque;
use crate::id::{Party, PeerId, ResourceKey, TypeId};
use crate::ledger::{Book, BookLoan, Lessee};
use crate::runtime::{Domain, GivenUp, WeakDomain};
use crate::session::lease::LeaseTerms;
use crate::session::packet::Body;
use crate::time::Time;
use crate::view::{RootId, View};

mod activation;
mod succession;

/// The highest number of a resource type that every released version knows.
const FIRST_RELEASE_TYPE_MAX: TypeId = TypeId(5);
/// The lowest number of a resource type that an application defines.
const APPLICATION_TYPE_MIN: TypeId = TypeId(1_024);

/// The debtor of a session, and the time until which it may trust what it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "made by the driver")]
pub struct Frozen {
    /// Its run.
    pub party: Party,
    /// The time at which what it was lent would be taken back, by this node's clock, if it does not renew.
    pub until: Time,
}

/// The outcome of a view that came to a lender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "an evicted lender is over"]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle each")]
pub enum Adopted {
    /// This registration is no member: the lender is over, and its books are gone.
    Evicted,
    /// It changes nothing: it is older than the present one, or the same, or from before this registration joined.
    Known,
    /// It is the present one now.
    Present,
}

/// The book of a resource that is not active here.
#[derive(Clone, Debug)]
struct Copy {
    version: u32,
    given: Vec<RootId>,
    /// It was active here. If not, somebody reported it.
    is_own: bool,
    book: Book<Opaque>,
    /// Of each loan, when its trust is over, by this node's clock.
    until: Vec<Time>,
}

type Key = (TypeId, ResourceKey);

/// The most resources that one tick opens: a few hundred microseconds of work, for which the driver keeps others waiting.
const BOOKS_MAX: usize = 1 << 8;

/// One member's part as a root. The [module](crate::cluster) says what it does.
#[derive(Debug)]
pub struct Lender {
    me: RootId,
    /// Others keep it alive.
    domain: WeakDomain,
    history: History,
    pseudo_debtors: PseudoDebtors,
    reporting: Reporting,
    copies: BTreeMap<Key, Vec<Copy>>,
    /// The work that is left until the present view is active.
    pending: Option<PendingActivation>,
    good_until: Time,
    /// The longest lease under which anything may have been lent before its first view.
    former_lease: Duration,
    /// The runs that may still have credit lent before its first view, if all of them are known.
    first_borrowers: Option<BTreeSet<Party>>,
    /// The runs that may still have credit of a member that is gone, by the view in which they are waited for.
    waits: BTreeMap<u32, BTreeSet<Party>>,
    /// The runs that have claimed all they have by the present view, while somebody is waited for.
    claimed: BTreeSet<Party>,
    lists: Lists,
    /// The number of such waits that ended because all had claimed theirs.
    settled: u64,
    /// The predecessor's ledgers, until the first view decides whether they are current.
    saved: Option<SavedLedgers>,
    /// The loans in those ledgers, if the predecessor was a standalone server.
    inherited: Option<InheritedLoans>,
    /// The types of which a book was dropped because they are not registered here.
    dropped_types: BTreeSet<TypeId>,
    is_over: bool,
}

impl Lender {
    /// The lender of the registration `me`, that lends by `domain`.
    #[must_use]
    pub fn new(me: RootId, domain: &Domain) -> Self {
        let history = History::new(me);
        domain.set_tenure(&history);
        Self {
            me,
            domain: domain.downgrade(),
            history,
            pseudo_debtors: PseudoDebtors::new(),
            reporting: Reporting::default(),
            copies: BTreeMap::new(),
            pending: None,
            good_until: Time::ZERO,
            former_lease: Duration::ZERO,
            first_borrowers: None,
            waits: BTreeMap::new(),
            claimed: BTreeSet::new(),
            lists: Lists::default(),
            settled: 0,
            saved: None,
            inherited: None,
            dropped_types: BTreeSet::new(),
            is_over: false,
        }
    }

    /// Tells the lender that something may be trusted that was lent under a lease of that length, before its first view: a
    /// shorter one must not shorten the wait.
    #[must_use]
    pub const fn after_lease(mut self, former: Duration) -> Self {
        self.former_lease = former;
        self
    }

    /// Nobody else has anything that was lent before its first view: once they have claimed it, others need not wait for it.
    ///
    /// Only for a lender that is the one member of its views: others may have lent what nobody told of. To be called before
    /// the first view is adopted.
    pub fn know_borrowers(&mut self, former: BTreeSet<Party>) {
        self.first_borrowers = Some(former);
    }

    /// The longest lease under which a debtor may trust what it claims here.
    #[must_use]
    pub fn claimed_lease(&self, terms: LeaseTerms) -> Duration {
        self.former_lease.max(terms.length())
    }

    /// The identity of this member.
    #[must_use]
    pub const fn id(&self) -> RootId {
        self.me
    }

    /// The present view.
    #[must_use]
    pub fn view(&self) -> Option<&Arc<View>> {
        self.history.view()
    }

    /// A view came. `frozen` tells of each session with a debtor.
    ///
    /// Before, the driver has told it to every session, and answers no renewal under an older epoch from then on: an
    /// answer that comes after this must not extend what moved.
    pub fn adopt(
        &mut self,
        now: Time,
        view: &Arc<View>,
        frozen: &dyn Fn(PeerId) -> Option<Frozen>,
    ) -> Adopted {
        if self.is_over {
            return Adopted::Evicted;
        }
        let former = self.view().map_or(0, |view| view.epoch());
        if view.epoch() <= former {
            return Adopted::Known;
        }
        if !view.has(self.me) {
            if former == 0 {
                self.observe(view);
                return Adopted::Known;
            }
            self.end();
            return Adopted::Evicted;
        }
        let Some(domain) = self.domain.upgrade() else {
            return Adopted::Known;
        };
        self.resume(now, view);
        // What has begun to be active is so as a whole, before it moves on.
        self.go_on(now, &domain, usize::MAX);
        for copies in self.copies.values_mut() {
            copies.retain(|copy| copy.is_own);
        }
        self.history.adopt(Arc::clone(view));
        self.lists.adopt(view.epoch() == former + 1);
        self.claimed.clear();
        // From here on no resource comes to be that is another's.
        domain.set_tenure(&self.history);
        domain.on_epoch(view.epoch());
        let me = self.me;
        let is_mine = |type_id, key: &ResourceKey| view.root_id(type_id, key) == Some(me);
        self.give_up(&domain, &is_mine, former, frozen);
        self.give(view);
        self.report(now, &domain, view);
        self.activate(now);
        Adopted::Present
    }

    /// Takes the books of what is another's from now on out of the domain.
    fn give_up(
        &mut self,
        domain: &Domain,
        is_mine: &dyn Fn(TypeId, &ResourceKey) -> bool,
        version: u32,
        frozen: &dyn Fn(PeerId) -> Option<Frozen>,
    ) {
        let mut ends = BTreeMap::<Lessee, Time>::new();
        let pseudo_debtors = &self.pseudo_debtors;
        let mut lessee = |peer: PeerId| {
            let (lessee, until) = match (pseudo_debtors.find(peer), frozen(peer)) {
                (Some(pseudo_debtor), _) => (pseudo_debtor.lessee, pseudo_debtor.until),
                (None, Some(session)) => (Lessee::Party(session.party), session.until),
                // A session that is over, so that nobody trusts it any more, and whose loans are just being taken back.
                (None, None) => (Lessee::Party(Party::default()), Time::ZERO),
            };
            let end = ends.entry(lessee).or_insert(until);
            *end = until.max(*end);
            lessee
        };
        let books = domain.give_up(is_mine, &mut lessee);
        let last = ends.values().max().copied().unwrap_or(Time::ZERO);
        for GivenUp {
            type_id,
            key,
            book,
            is_collapsed,
        } in books
        {
            // Where a book had too many loans to be told apart, nobody knows whose they were.
            let until = |loan: &BookLoan<Opaque>| match is_collapsed {
                true => last,
                // One that is not there was a pseudo debtor, which is over: its loans are just being taken back.
                false => ends.get(&loan.lessee).copied().unwrap_or(Time::ZERO),
            };
            let until = book.loans.iter().map(until).collect();
            let copy = Copy {
                version,
                given: Vec::new(),
                is_own: true,
                book,
                until,
            };
            let copies = self.copies.entry((type_id, key)).or_default();
            // There is at most one of one's own, and this one is newer.
            copies.clear();
            copies.push(copy);
        }
    }

    /// Writes down to whom each copy is given now.
    fn give(&mut self, view: &View) {
        for copies in self.copies.values_mut() {
            // One that somebody was given who is no member any more can never be used again.
            copies.retain(|copy| copy.given.iter().all(|&id| view.has(id)));
        }
        self.copies.retain(|_, copies| !copies.is_empty());
        for ((type_id, key), copies) in &mut self.copies {
            let Some(root) = view.root_id(*type_id, key) else {
                continue;
            };
            for copy in copies.iter_mut().filter(|copy| !copy.given.contains(&root)) {
                copy.given.push(root);
            }
        }
    }

    fn report(&mut self, now: Time, domain: &Domain, view: &View) {
        let past = self.history.reported(now, &self.doubted_types(domain));
        let mut books = BTreeMap::<RootId, Vec<ReportedBook>>::new();
        for ((type_id, key), copies) in &self.copies {
            let root = view.root_id(*type_id, key).filter(|&root| root != self.me);
            let (Some(root), Some(copy)) = (root, copies.first()) else {
                continue;
            };
            let reported = copy.reported(now, *type_id, key.clone());
            books.entry(root).or_default().push(reported);
        }
        let kept = self.lists.of_gone(|id| view.has(id));
        let others = view.members().iter().map(|member| member.id());
        let reports = others.filter(|&id| id != self.me).map(|id| {
            let books = books.remove(&id).unwrap_or_default();
            (
                id,
                parts(view.epoch(), self.me.reg, past.clone(), &kept, books),
            )
        });
        let reports = reports.collect();
        self.reporting.begin(view.epoch(), view.lease(), reports);
    }

    /// Returns the types of which a resource lost its value at this member.
    fn doubted_types(&self, domain: &Domain) -> BTreeSet<TypeId> {
        let dropped = self.dropped_types.iter().copied();
        domain.doubted_types().chain(dropped).collect()
    }

    /// Marks the types that the first release does not know as doubted in a report of that release.
    ///
    /// Such a member drops the books of these types, and still reports that no value is lost.
    fn doubt_later_types(&self, report: &mut Report) {
        let Some(domain) = self.domain.upgrade().filter(|_| !report.keeps_borrowers) else {
            return;
        };
        let is_later = |id: &TypeId| FIRST_RELEASE_TYPE_MAX < *id && *id < APPLICATION_TYPE_MIN;
        let past = report.past.iter_mut();
        for past in past.filter(|past| past.remaining == Some(Duration::ZERO)) {
            past.doubted_types = domain.type_ids().filter(is_later).collect();
        }
    }

    /// A part of another member's report came. Returns the answer.
    ///
    /// One of a view that is not the present one is not answered: it is said again.
    #[must_use = "the reporter waits for the answer"]
    pub fn on_report(&mut self, now: Time, from: RootId, mut report: Report) -> Option<Body> {
        if self.is_over {
            return None;
        }
        let (epoch, part) = (report.epoch, report.part);
        let borrowers = report.borrowers.take();
        self.doubt_later_types(&mut report);
        match self.reporting.on_report(now, from, report) {
            Arrival::Stray => return None,
            Arrival::Known => {}
            Arrival::Fresh(books) => {
                for book in books {
                    self.take_copy(now, book);
                }
                self.activate(now);
            }
        }
        let borrowers = borrowers.map(|changes| self.lists.on_changes(from, changes));
        Some(self.ack((epoch, part), borrowers))
    }

    fn ack(&self, (epoch, part): (u32, u32), borrowers: Option<u64>) -> Body {
        Body::ReportAck {
            epoch,
            reg: self.me.reg,
            part,
            is_active: self.is_active(),
            borrowers,
        }
    }

    fn take_copy(&mut self, now: Time, reported: ReportedBook) {
        let is_mine = (self.view())
            .is_some_and(|view| view.root_id(reported.type_id, &reported.key) == Some(self.me));
        if !is_mine || reported.remaining.len() != reported.book.loans.len() {
            return;
        }
        let remaining = reported.remaining.into_iter();
        let until = remaining.map(|left| now.after(LeaseTerms::wait(left)));
        let copy = Copy {
            version: reported.version,
            given: reported.given,
            is_own: false,
            book: reported.book,
            until: until.collect(),
        };
        let key = (reported.type_id, reported.key);
        self.copies.entry(key).or_default().push(copy);
    }

    /// A member has this one's list of borrowers up to that change of it.
    pub fn on_borrowers_ack(&mut self, from: RootId, epoch: u32, next: u64) {
        if self.view().is_some_and(|view| view.epoch() == epoch) {
            self.lists.on_ack(from, next);
        }
    }

    /// A member has a part of this one's report.
    pub fn on_report_ack(&mut self, from: RootId, epoch: u32, part: u32, is_active: bool) {
        if self.reporting.on_ack(from, epoch, part, is_active) {
            // What it was given has a newer version there than here.
            let view = self.history.view().map(Arc::clone);
            let is_its = |(type_id, key): &Key| {
                let root = view.as_ref().and_then(|view| view.root_id(*type_id, key));
                root == Some(from)
            };
            self.copies.retain(|key, _| !is_its(key));
        }
        self.begin_list();
    }

    /// There is a new connection over which that member can be told, of a new session or of one that goes on: all that it may
    /// have missed is due at once.
    pub fn on_connected(&mut self, to: RootId) {
        self.reporting.on_connected(to);
        self.lists.on_connected(to);
    }

    /// Returns the next thing to be told to a member now. Ask until there is none: after each input, and at
    /// [`next_tick`](Self::next_tick).
    #[must_use]
    pub fn say(&mut self, now: Time, to: RootId) -> Option<Body> {
        if let Some(part) = self.reporting.take_due_ack(to).filter(|_| !self.is_over) {
            return Some(self.ack(part, self.lists.next_of(to)));
        }
        let report = self.reporting.say(now, to).or_else(|| {
            let mut report = self.reporting.last_part(to)?;
            report.borrowers = Some(self.lists.say(now, to, self.reporting.again())?);
            Some(report)
        });
        report.map(Body::Report)
    }

    /// The own membership is known to be good until then; in the past: not any more.
    pub fn on_good_until(&mut self, now: Time, until: Time) {
        self.good_until = until;
        if let Some(domain) = self.domain.upgrade().filter(|_| !self.is_over) {
            domain.set_good_until(now, until);
            self.activate(now);
        }
    }

    /// The time until which the own membership is known to be good.
    #[must_use]
    pub const fn good_until(&self) -> Time {
        self.good_until
    }

    /// A debtor has claimed all that it had of this member's resources by the view of `epoch`. Returns whether it knows of
    /// this life: so that it has nothing left of the one before.
    pub fn on_claims_said(&mut self, now: Time, party: Party, epoch: u32) -> bool {
        let is_recent = self.view().is_some_and(|view| epoch >= view.epoch());
        if is_recent && (!self.is_active() || !self.waits.is_empty()) {
            self.claimed.insert(party);
            for left in self.waits.values_mut() {
                left.remove(&party);
            }
            self.activate(now);
        }
        is_recent
    }

    /// A run asks for a session. Returns whether it may have one now: the others are to know of it first. If not, ask again
    /// ([`is_listed`](Self::is_listed)) after each acknowledgement and each view.
    pub fn on_borrower(&mut self, now: Time, party: Party) -> bool {
        self.lists.enter(now, party)
    }

    /// Returns whether a run that asked may have a session.
    #[must_use]
    pub fn is_listed(&self, party: Party) -> bool {
        self.lists.is_listed(party)
    }

    /// A run has a session more.
    pub fn on_session(&mut self, party: Party) {
        self.lists.open(party);
    }

    /// A run has one session less, and what was lent over that session is back.
    pub fn on_session_over(&mut self, party: Party) {
        self.lists.close(party);
    }

    /// A run that asked for a session got none.
    pub fn on_borrower_refused(&mut self, party: Party) {
        self.lists.leave(party);
    }

    /// Returns whether runs have waited for their sessions, and nobody was heard, for longer than `patience`.
    #[must_use]
    pub fn keeps_borrowers_waiting(&self, now: Time, patience: Duration) -> bool {
        self.lists.is_stuck(now, patience)
    }

    /// Returns whether another view is needed, of the same members, because none of them can be told of new debtors: in a new
    /// one nobody was told yet.
    ///
    /// That takes half of a lease. A member that is dead is out of the view by then, and no view may lie between the last one
    /// with it and the first one without it: its heirs know its debtors by the last.
    #[must_use]
    pub fn needs_epoch(&self, now: Time) -> bool {
        let lease = self.view().map(|view| view.lease().length());
        lease.is_some_and(|lease| self.keeps_borrowers_waiting(now, lease / 2))
    }

    /// The number of times that it waited no longer for what was lent before, because all who had borrowed had claimed theirs.
    #[must_use]
    pub const fn settled(&self) -> u64 {
        self.settled
    }

    /// Time passed: to be called at [`next_tick`](Self::next_tick).
    pub fn on_tick(&mut self, now: Time) {
        let Some(domain) = self.domain.upgrade().filter(|_| !self.is_over) else {
            return;
        };
        // Until all books are open, any pseudo debtor may come to owe more.
        if self.pending.is_none() {
            domain.on_debtors_down(self.pseudo_debtors.take_over(now));
        }
        self.activate(now);
    }

    /// The next time at which there is something to do for time.
    #[must_use]
    pub fn next_tick(&self) -> Option<Time> {
        let pending = self.pending.as_ref().map(|pending| pending.due);
        let lists = self
            .lists
            .next_say(self.reporting.again(), |to| self.reporting.has_all(to));
        let reports = self.reporting.next_say();
        let times = [self.pseudo_debtors.next_end(), reports, lists, pending];
        times.into_iter().flatten().min().filter(|_| !self.is_over)
    }

    /// Returns whether the books of the present view are open.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.history.is_active() && self.pending.is_none()
    }

    /// The members that have not told of the present view yet.
    pub fn missing(&self) -> impl Iterator<Item = RootId> + '_ {
        self.reporting.missing()
    }

    /// Returns whether all that was given away has been taken over: a member that leaves may go.
    #[must_use]
    pub fn is_relieved(&self) -> bool {
        self.is_active() && self.copies.is_empty() && self.reporting.is_heard()
    }

    /// The time for which something that this lender knows nothing of may still be in somebody's hands; zero: it knows all.
    #[must_use]
    pub fn grace(&self, now: Time) -> Duration {
        let inherited = self.inherited.as_ref().map(|loans| loans.remaining(now));
        self.history.grace(now).max(inherited.unwrap_or_default())
    }
}

impl Copy {
    fn reported(&self, now: Time, type_id: TypeId, key: ResourceKey) -> ReportedBook {
        let left = |until: &Time| LeaseTerms::remaining(until.since(now));
        let remaining = self.until.iter().map(left).collect();
        ReportedBook {
            type_id,
            key,
            version: self.version,
            given: self.given.clone(),
            book: self.book.clone(),
            remaining,
        }
    }
}
