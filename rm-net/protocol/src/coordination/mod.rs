//! Cluster membership: how a node joins, how long its membership is valid, and how views are
//! created.
//!
//! Nodes agree on membership through a *cluster coordinator*, which is a linearizable key-value
//! store. [`Coordination`] implements the protocol for one node, as a state machine without a clock
//! or I/O. The driver feeds it events and polls it for commands:
//!
//! * Call [`poll`](Coordination::poll) until it returns no more [`Command`]s. Each command contains
//!   a [`Transaction`].
//! * Pass the result of each command to [`on_registered`](Coordination::on_registered),
//!   [`on_heartbeat`](Coordination::on_heartbeat) or [`on_proposed`](Coordination::on_proposed).
//!   Every command needs a result within a timeout that the driver chooses, even if the result is
//!   [`Answer::Unknown`].
//! * Pass the coordinator's contents to [`on_store`](Coordination::on_store) whenever they change.
//! * Poll again at [`next_tick`](Coordination::next_tick).
//!
//! # Rules
//!
//! `M` is the duration of the membership lease. `local_validity(M)` and `wait(M)` are `M` shortened
//! and lengthened, respectively, to allow for clock drift.
//!
//! * A node registers by writing a [`Record`]. The revision of that write is its registration
//!   number, `reg`. A later registration is a different incarnation of the member.
//! * Every `M/4`, the node rewrites the record, conditional on its creation revision. If a write
//!   sent at time `s` succeeds, the membership is valid until `s + local_validity(M)`. After that,
//!   the node is *suspended* until another write succeeds. It is *evicted* only by a view that
//!   omits it or by the loss of its record, and then it registers again. While the latest write has
//!   no result, another one follows every `M/8`.
//! * Any registered node may propose a view. The proposal evicts a member that has left, that is
//!   proven dead, or whose record has not been modified for `wait(M)`. That time is measured on the
//!   proposer's clock from the receipt of the revision, and an outage extends it. The
//!   transaction checks that the view is unchanged, that the record of each evicted member is
//!   unchanged, and that the record of each remaining member exists.
//! * There is at most one new epoch per second, so several joins and departures can share an epoch.
//!   Nodes propose in rank order. A node whose proposal loses reads the store again.
//! * A registration joins the view only after its node has written the record twice. A delayed
//!   registration that its node does not know about therefore never joins. A registration also
//!   waits until no other member has its name, until its probation ends (`probation.rs`), and until
//!   a member has reached it (`reachability.rs`).
//! * Members can also extend each other's membership. `promises.rs` has the additional rules.
//!
//! # Why a node never relies on a membership that has ended
//!
//! An evicted node sent its last successful heartbeat before the evicting node observed it. With a
//! membership lease of `M`, the membership ends `M` after the heartbeat was sent, and the eviction
//! starts `M` after it was observed. Each side corrects for the drift of its own clock. The
//! evicting transaction checks that no later heartbeat has succeeded. A heartbeat that is still in
//! flight finds the node's registration record gone. This argument does not depend on the
//! coordinator's own timers.
//!
//! # Loss of the store's history
//!
//! An empty store starts with an epoch equal to the number of minutes since 2020. If the stored
//! view does not descend from the last view that a node remembers, the node resets the cluster (see
//! `recovery.rs`). The store's revisions then start again, so a registration number can be lower
//! than an earlier one. A process rejects only a number that it has had before
//! ([`Refusal::WentBack`]), because its peers could confuse the two registrations.

mod cold_start;
mod confirmation;
mod former_members;
mod lease_change;
mod liveness;
mod plan;
mod probation;
mod promises;
mod reachability;
mod recovery;
mod refusal;
mod registration;
mod store;
#[cfg(test)]
mod tests;

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use rm_core::lease::{GUARD, LeaseTerms};
use rm_core::time::Time;
use rm_core::view::{Member, View};

pub use self::confirmation::CONFIRMATION_LIMIT;
pub use self::lease_change::{LeaseChange, LeaseChangeRefusal};
pub use self::probation::Probation;
pub use self::recovery::{EPOCH_MARGIN, Remembered, SeenView};
pub use self::refusal::{LOST_PAST, Refusal};
pub use self::store::{
    Answer, BadRecord, Change, Compare, Key, Record, RecordKey, RecordState, Snapshot, Stored,
    Transaction,
};

use self::cold_start::ColdStart;
use self::confirmation::Confirmation;
use self::former_members::FormerMembers;
use self::liveness::Liveness;
use self::probation::FailureExpiry;
use self::promises::Promises;
use self::recovery::Recovery;

/// Minimum interval between two epochs, in real time.
pub const EPOCH_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of registrations that are remembered as belonging to dead processes. Beyond this
/// limit, the one with the lowest number is forgotten.
pub const DEAD_MAX: usize = 256;

/// An operation for the driver to run at the cluster coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_enums,
    reason = "a driver must implement every variant"
)]
pub enum Command {
    /// Register the node. The store revision of this write becomes the node's registration number.
    Register(Transaction),
    /// Send a heartbeat, which shows that the node is alive.
    Heartbeat(Beat, Transaction),
    /// Write a new view.
    Propose(Transaction),
}

/// Identifies a heartbeat. The driver passes it back with the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Beat {
    reg: u64,
    sent: Time,
}

/// The phase of a node's membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MembershipPhase {
    /// The node is not registered and will register at `register_at`.
    Out { register_at: Time },
    /// A registration is in flight.
    Registering,
    /// The node has a registration record at the cluster coordinator.
    In(Registration),
    /// The node has left the cluster and will not register again.
    Left,
}

/// One registration of this node, and the state of its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Registration {
    reg: u64,
    /// Whether a view lists this registration as a member.
    is_member: bool,
    /// The time until which the last successful heartbeat keeps the membership valid.
    good_until: Option<Time>,
    /// The time until which the other members' promises keep the membership valid.
    promised_until: Option<Time>,
    /// The time at which the last successful answer from the cluster coordinator arrived.
    answered: Time,
    /// The send time of the latest heartbeat, if it is still in flight.
    beating: Option<Time>,
    /// The time at which the next heartbeat is due.
    beat_at: Time,
}

/// The state of this node's view proposals.
#[derive(Clone, Debug, Default)]
struct Proposing {
    is_in_flight: bool,
    /// The time since which a view change has been pending.
    due_since: Option<Time>,
    /// The earliest time to propose the pending view change. Updated by each poll.
    at: Option<Time>,
    /// The end of the backoff period after the last view proposal completed.
    not_before: Time,
    /// If set, this node wants a view with a higher epoch than this value, even if the members do
    /// not change.
    after: Option<u32>,
}

/// The membership state machine of one node. See the [module documentation](self).
#[derive(Clone, Debug)]
pub struct Coordination {
    name: Vec<u8>,
    run: u64,
    attempt: u32,
    record: Record,
    /// Whether this node's registration record has changed and must be written without waiting for
    /// the next heartbeat.
    has_news: bool,
    phase: MembershipPhase,
    is_connected: bool,
    /// The latest registration numbers that this process has had, oldest first.
    own_regs: VecDeque<u64>,
    liveness: Liveness,
    /// The revision of the latest snapshot read from the cluster coordinator.
    revision: u64,
    /// The view stored at the coordinator. `stored_since` is the time at which it was first
    /// observed.
    stored: Option<Stored<View>>,
    stored_since: Time,
    /// The view with the highest epoch seen so far.
    view: Option<View>,
    dead: BTreeSet<u64>,
    failure_expiry: FailureExpiry,
    proposing: Proposing,
    checked_at: Time,
    refusal: Option<Refusal>,
    /// The key of an earlier registration record that this node cannot use. It is deleted when the
    /// node next registers.
    useless: Option<RecordKey>,
    recovery: Recovery,
    former: FormerMembers,
    promises: Promises,
    confirmation: Confirmation,
    cold_start: ColdStart,
    /// The candidates that have answered, or `None` if the driver tries no addresses.
    reached: Option<BTreeSet<u64>>,
}

impl Coordination {
    /// Creates the state of a node that is neither registered nor connected to the cluster
    /// coordinator. `run` is a random number that the process chose at startup.
    ///
    /// # Errors
    ///
    /// Returns [`BadRecord`] if `name` or `record` is not valid for a cluster member.
    pub fn new(now: Time, name: &[u8], run: u64, record: Record) -> Result<Self, BadRecord> {
        record.check(name)?;

        Ok(Self {
            name: name.to_vec(),
            run,
            attempt: 0,
            record,
            has_news: false,
            phase: MembershipPhase::Out { register_at: now },
            is_connected: false,
            own_regs: VecDeque::new(),
            liveness: Liveness::default(),
            revision: 0,
            stored: None,
            stored_since: now,
            view: None,
            dead: BTreeSet::new(),
            failure_expiry: FailureExpiry::new(),
            proposing: Proposing::default(),
            checked_at: now,
            refusal: None,
            useless: None,
            recovery: Recovery::default(),
            former: FormerMembers::default(),
            promises: Promises::default(),
            confirmation: Confirmation::default(),
            cold_start: ColdStart::default(),
            reached: None,
        })
    }

    /// Returns the time until which the membership is valid, exclusive. Returns `None` if the node
    /// is not a member or has given up its membership.
    ///
    /// Compare the returned time with the clock each time you rely on the membership. Once that
    /// time has passed, the node is suspended, and no event signals the suspension.
    #[must_use]
    pub fn good_until(&self) -> Option<Time> {
        match self.phase {
            MembershipPhase::In(life) if life.is_member && self.may_be_member() => {
                life.good_until.max(life.promised_until)
            }
            _ => None,
        }
    }

    /// Returns this node's current registration number, if any. Ledgers created under any other
    /// registration are invalid.
    #[must_use]
    pub fn reg(&self) -> Option<u64> {
        Some(self.registration()?.reg)
    }

    /// Returns the view with the highest epoch seen so far.
    #[must_use]
    pub fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    /// Returns `true` if this node has left, which means that it is not in the view and will not
    /// register again.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.phase == MembershipPhase::Left
    }

    /// Returns the reason why this node cannot become a member, if any.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        self.refusal.as_ref()
    }

    /// Returns `true` if this node is permanently barred from joining the cluster, so that an
    /// operator must intervene.
    #[must_use]
    pub const fn is_refused_permanently(&self) -> bool {
        matches!(self.refusal, Some(Refusal::OtherLease { .. }))
    }

    /// Returns the registration number of another member that has the same name as this node, if
    /// any. That member must leave the view before this node can join.
    #[must_use]
    pub fn waits_for(&self) -> Option<u64> {
        let view = self.stored_view().filter(|_| !self.recovery.needs_reset)?;
        let holder = view.members().iter().find(|it| it.name == self.name)?;
        (self.reg() != Some(holder.reg)).then_some(holder.reg)
    }

    /// Returns the time at which to poll again if no event occurs earlier. Returns [`Time::MAX`] if
    /// no timer is pending, for example while disconnected.
    #[must_use]
    pub fn next_tick(&self) -> Time {
        if !self.may_write() {
            return Time::MAX;
        }

        let tick = match self.phase {
            MembershipPhase::Out { register_at } => register_at,
            MembershipPhase::Registering | MembershipPhase::Left => Time::MAX,
            MembershipPhase::In(life) => {
                let beat = if self.is_known_to_leave(life.reg) {
                    Time::MAX
                } else {
                    life.beat_at
                };
                let propose = if self.proposing.is_in_flight {
                    Time::MAX
                } else {
                    let at = self.proposing.at.unwrap_or(Time::MAX);
                    at.min(self.next_silence().unwrap_or(Time::MAX))
                };
                // Also schedule a periodic tick. Otherwise the node would mistake a long gap
                // between polls for a pause of the process.
                beat.min(propose).min(self.checked_at.after(self.every()))
            }
        };

        tick.min(self.reset_at().unwrap_or(Time::MAX))
    }

    /// Returns the next command to run. Call this repeatedly until it returns `None`. `first_epoch`
    /// is the epoch to use for an empty store, which is the number of minutes since 2020 on the
    /// wall clock.
    #[must_use]
    pub fn poll(&mut self, now: Time, first_epoch: u32) -> Option<Command> {
        self.check_deadlines(now);
        if !self.may_write() {
            return None;
        }
        let command = match self.phase {
            MembershipPhase::Out { register_at } if now >= register_at => Some(self.register()),
            MembershipPhase::In(life) => {
                let beat = self.beat(now, life);
                beat.or_else(|| self.propose(now, first_epoch))
            }
            MembershipPhase::Out { .. } | MembershipPhase::Registering | MembershipPhase::Left => {
                None
            }
        };
        command.or_else(|| self.reset(now, first_epoch))
    }

    /// Records that the cluster coordinator is reachable again. The driver must then read a fresh
    /// snapshot.
    pub fn on_connected(&mut self, now: Time) {
        self.check_deadlines(now);
        self.is_connected = true;
        self.revision = 0;
        self.forget_confirmation();
        self.former.forget_outcome();
        self.cold_start.interrupt();
        let mut gap = Duration::MAX;
        if let MembershipPhase::In(life) = &mut self.phase {
            life.beat_at = now;
            gap = now.since(life.answered);
        }
        self.on_outage(now, gap);
    }

    /// Records that the cluster coordinator is unreachable. The driver must still report a result
    /// for each command in flight.
    pub fn on_disconnected(&mut self, now: Time) {
        self.check_deadlines(now);
        self.is_connected = false;
    }

    /// Handles the result of a view proposal. The driver must pass in a current snapshot of the
    /// coordinator's store before the next proposal.
    pub fn on_proposed(&mut self, now: Time, answer: Answer) {
        self.check_deadlines(now);
        self.proposing.is_in_flight = false;
        self.proposing.due_since = None;
        if let Some(epoch) = self.promises.replacing.take()
            && answer != Answer::Refused
        {
            // The proposal may still be committed, so promises can resume only in a new view.
            self.promises.sealed = Some(epoch);
            self.proposing.after = self.proposing.after.max(Some(epoch));
        }
        self.proposing.not_before = match answer {
            Answer::Done { .. } => now.after(LeaseTerms::wait(EPOCH_EVERY)),
            Answer::Refused | Answer::Unknown => now.after(self.retry()),
        };
    }

    /// Handles a snapshot of the cluster coordinator. Ignores a snapshot that is older than the
    /// previous one.
    pub fn on_store(&mut self, now: Time, snapshot: &Snapshot) {
        self.check_deadlines(now);
        if snapshot.revision < self.revision {
            return;
        }

        // The previous revision shows whether the confirmation has just appeared.
        self.read_confirmation(now, snapshot);
        self.revision = snapshot.revision;

        // Read the validity first, because `check_history` ends the membership after data loss.
        let was_valid = self.good_until() > Some(now);
        self.check_history(now, snapshot);
        self.allow_reset(now, snapshot, was_valid);

        // A new view replaces the remembered one, so taking it before the check of the history
        // would hide data loss.
        if let Some(stored) = &snapshot.view
            && !self.take_view(now, stored)
        {
            return;
        }
        if snapshot.view.is_none() {
            self.stored = None;
        }

        // Update the records after the view. A member that has left would otherwise count as
        // failed, because its record is deleted with its eviction.
        let view = self.stored.as_ref().map(|stored| &stored.value);
        self.liveness.update(now, snapshot, view);
        for reg in self.liveness.succeeded() {
            self.note_death(reg);
        }
        self.forget_failures(now);

        let MembershipPhase::In(life) = self.phase else {
            return;
        };
        // The coordinator may confirm a registration before this node receives a snapshot that
        // contains it.
        let is_known = snapshot.revision >= life.reg;
        let has_left = self.is_known_to_leave(life.reg) && !life.is_member;
        if has_left || (is_known && self.liveness.entry(life.reg).is_none()) {
            self.fall_out(now);
        }
    }

    /// Starts draining the node, which then remains a member but hands over all its resources. A
    /// node that is not a member leaves immediately.
    pub fn drain(&mut self, now: Time) {
        if !self.is_member() {
            self.leave(now);
        } else if self.record.state == RecordState::Full {
            self.check_deadlines(now);
            self.set_state(RecordState::Leaving);
        }
    }

    /// Leaves the cluster. The node gives up its membership immediately, and other nodes may evict
    /// it as soon as they see its updated record.
    pub fn leave(&mut self, now: Time) {
        self.check_deadlines(now);
        self.set_state(RecordState::Left);
        if !matches!(self.phase, MembershipPhase::In(_)) {
            self.phase = MembershipPhase::Left;
        }
    }

    /// Sets the weight that determines this node's share of the resources.
    ///
    /// # Errors
    ///
    /// Returns [`BadRecord`] and changes nothing if the weight is out of range.
    pub fn set_weight(&mut self, now: Time, weight: u32) -> Result<(), BadRecord> {
        self.check_deadlines(now);
        let record = Record {
            weight,
            ..self.record.clone()
        };
        record.check(&self.name)?;
        self.has_news |= record != self.record;
        self.record = record;
        Ok(())
    }

    /// Requests a new epoch with the same members. If the cluster coordinator is reachable, the
    /// epoch starts within about one second.
    pub fn request_epoch(&mut self, now: Time) {
        self.check_deadlines(now);
        self.proposing.after = self.stored_view().map(View::epoch);
    }

    /// Advances the time to `now`. A gap of more than half the membership lease means that this
    /// process was paused and could not observe heartbeats, which counts as an outage.
    fn check_deadlines(&mut self, now: Time) {
        let gap = now.since(self.checked_at);
        if gap > self.record.lease.member_length() / 2 {
            self.on_outage(now, gap);
        }
        self.checked_at = self.checked_at.max(now);
        self.expire_confirmation(now);
    }

    fn may_write(&self) -> bool {
        self.is_connected && !self.is_refused_permanently() && !self.awaits_former_members()
    }

    /// Returns the heartbeat interval.
    fn every(&self) -> Duration {
        (self.record.lease.member_length() / 4).max(GUARD)
    }

    /// Returns the retry delay.
    fn retry(&self) -> Duration {
        (self.record.lease.member_length() / 16).max(GUARD)
    }

    /// Returns `true` if the cluster coordinator has stored the state `Left` for registration
    /// `reg`. Having written that state is not enough, because a delayed earlier heartbeat may have
    /// overwritten it.
    fn is_known_to_leave(&self, reg: u64) -> bool {
        let entry = self.liveness.entry(reg);
        entry.is_some_and(|entry| entry.record.state == RecordState::Left)
    }

    const fn is_member(&self) -> bool {
        matches!(self.phase, MembershipPhase::In(life) if life.is_member)
    }

    /// Returns this node's current registration, if it has one.
    const fn registration(&self) -> Option<&Registration> {
        let MembershipPhase::In(life) = &self.phase else {
            return None;
        };
        Some(life)
    }

    /// Returns the coordinator's view, which this node may not have accepted.
    fn stored_view(&self) -> Option<&View> {
        self.stored.as_ref().map(|stored| &stored.value)
    }

    /// Returns the members of the coordinator's view, or none if it has no view.
    fn stored_members(&self) -> &[Member] {
        self.stored_view().map_or(&[], View::members)
    }

    fn may_be_member(&self) -> bool {
        let is_above_floor = self.view().map(View::epoch) > Some(self.recovery.epoch_floor);
        self.record.state != RecordState::Left && self.refusal.is_none() && is_above_floor
    }

    fn set_state(&mut self, state: RecordState) {
        self.has_news |= self.record.state != state;
        self.record.state = state;
    }

    /// Processes the view read from the cluster coordinator. Returns `false` if this node cannot be
    /// a member of that view's cluster.
    fn take_view(&mut self, now: Time, stored: &Stored<View>) -> bool {
        let (ours, cluster) = (self.record.lease.length(), stored.value.lease().length());
        if ours != cluster && !self.predates_lease_change(&stored.value) {
            self.refusal = Some(Refusal::OtherLease { ours, cluster });
            return false;
        }

        if self.stored.as_ref() != Some(stored) {
            self.stored = Some(stored.clone());
            self.stored_since = now;
            self.cold_start.interrupt();
        }

        let epoch = stored.value.epoch();
        if self.recovery.needs_reset || self.view().is_some_and(|view| view.epoch() >= epoch) {
            return true;
        }

        // Failures and outstanding promises depend on the previous view and membership, so record
        // them before either changes.
        self.count_failures(now, &stored.value);
        self.begin_promises(now, &stored.value);
        self.recovery.on_accepted(&stored.value);
        self.former.on_view(&stored.value);
        self.view = Some(stored.value.clone());

        if let MembershipPhase::In(life) = &mut self.phase {
            let (was_member, reg) = (life.is_member, life.reg);
            life.is_member = stored.value.members().iter().any(|it| it.reg == reg);
            if was_member && !life.is_member {
                self.fall_out(now);
            }
        }
        true
    }
}
