//! Coordination: how a node becomes a member, for how long it knows that it is one, and how views come about.
//!
//! Nodes talk about membership through a *coordinator*, a linearizable store of keys. [`Coordination`] is the part of
//! one node: a state machine without clock and I/O. Its driver hands it what happened and asks it what to do:
//!
//! * [`poll`](Coordination::poll) gives the next [`Command`], until there is none; a command is a [`Transaction`];
//! * what became of it goes to [`on_registered`](Coordination::on_registered),
//!   [`on_heartbeat`](Coordination::on_heartbeat) or [`on_proposed`](Coordination::on_proposed): always, and within a
//!   time that the driver sets, if only as [`Answer::Unknown`];
//! * what stands at the coordinator goes to [`on_store`](Coordination::on_store), at each change;
//! * [`next_tick`](Coordination::next_tick) says when to poll again.
//!
//! # Rules
//!
//! * A node registers by writing a [`Record`]. The revision of that write is its `reg`; a later one is another life.
//! * Every `M/4` it writes the record again, guarded by its creation revision. A success for the write that was sent at
//!   `s` makes membership good until `s + trust(M)`. Later than that the node is *suspended*, until a write
//!   succeeds. It is *evicted* only by a view without it, or by the loss of its record: then it registers anew.
//! * Any registered node may propose a view. It evicts a member whose record stood at the same modification revision
//!   for `wait(M)` of its own clock, counted from receiving it, anew after an outage; or that has left; or of
//!   whose death it was given proof. The transaction compares the revision of the view, the unchanged record
//!   of every member that it evicts, and the presence of every one that it keeps.
//! * There is at most one new epoch a second, so joins and departures share epochs. Who proposes first is settled by
//!   rank; who loses reads again.
//! * A registration joins when its node has written it twice: a registration that was delayed, and of which its node
//!   knows nothing, never does. It joins when no other of its name is a member.
//!
//! # Why no node believes in a membership that is over
//!
//! The last write that succeeded was sent before its modification revision was seen by whoever evicts. Trust ends `M`
//! after the sending, the eviction begins `M` after the sight, each by a clock that is corrected for its own drift. The
//! comparison rules out that a later write succeeded. If one is still under way, the record is gone when it arrives.
//! The coordinator's own timers play no part in this.
//!
//! # A store that lost its past
//!
//! The first epoch of an empty store is the number of minutes since 2020. A node that remembers a
//! cluster which the store does not continue resets the cluster, as `recovery.rs` describes. A
//! process never accepts a registration number at or below one that it had before
//! ([`Refusal::WentBack`]), because its peers could confuse the two. It registers repeatedly until
//! the number is higher, which takes seconds in a young cluster.

mod liveness;
mod plan;
mod recovery;
mod refusal;
mod registration;
mod store;
#[cfg(test)]
mod tests;

use core::time::Duration;
use std::collections::BTreeSet;

use crate::session::lease::{GUARD, LeaseTerms};
use crate::time::Time;
use crate::view::View;

pub use self::recovery::{EPOCH_MARGIN, Remembered, SeenView};
pub use self::refusal::{LOST_PAST, Refusal};
pub use self::store::{
    Answer, BadRecord, Change, Compare, Key, Record, RecordKey, RecordState, Snapshot, Stored,
    Transaction,
};

use self::liveness::Liveness;
use self::recovery::Recovery;

/// The shortest time between two epochs, in true time.
pub const EPOCH_EVERY: Duration = Duration::from_secs(1);
/// The number of proofs of death that are remembered; of more, the smallest registration is forgotten.
pub const DEAD_MAX: usize = 256;

/// An operation that a node wants done at the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a driver must do each")]
pub enum Command {
    /// Register. The revision that does it is the node's `reg`.
    Register(Transaction),
    /// Say that the node is alive.
    Heartbeat(Beat, Transaction),
    /// Write a new view.
    Propose(Transaction),
}

/// The identity of a heartbeat: handed back with its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Beat {
    reg: u64,
    sent: Time,
}

/// The standing of a node: outside, on its way in, a member, or gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MembershipPhase {
    /// It is not registered, and registers at that time.
    Out { register_at: Time },
    /// A registration is under way.
    Registering,
    /// It has a record.
    In(Registration),
    /// It left, and is no member of any view.
    Left,
}

/// One registration of this node, and its heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Registration {
    reg: u64,
    /// Whether a view has it.
    is_member: bool,
    /// Until when the last heartbeat that succeeded lasts.
    good_until: Option<Time>,
    /// The arrival of the last answer of success.
    answered: Time,
    /// The heartbeat that is under way, by the time of its sending.
    beating: Option<Time>,
    /// The time at which the next one is due.
    beat_at: Time,
}

/// The proposals of one node.
#[derive(Clone, Debug, Default)]
struct Proposing {
    is_under_way: bool,
    /// Since when there is something to propose.
    due_since: Option<Time>,
    /// The earliest time to propose it. Known after each poll.
    at: Option<Time>,
    /// Not before this: the last one was answered.
    not_before: Time,
    /// A new epoch with the same members is wanted after this one.
    after: Option<u32>,
}

/// One node's part in the cluster: see the [module](self).
#[derive(Clone, Debug)]
pub struct Coordination {
    name: Vec<u8>,
    run: u64,
    attempt: u32,
    record: Record,
    /// It must be written, whenever the next heartbeat is due.
    has_news: bool,
    standing: MembershipPhase,
    is_connected: bool,
    /// The largest registration that this node had.
    last_reg: u64,
    liveness: Liveness,
    /// The revision as of which that is.
    revision: u64,
    /// The view at the coordinator, and since when it is known.
    stored: Option<Stored<View>>,
    stored_since: Time,
    /// The view of the largest epoch so far.
    view: Option<View>,
    dead: BTreeSet<u64>,
    proposing: Proposing,
    looked: Time,
    refusal: Option<Refusal>,
    /// A registration that came to nothing: its record goes with the next.
    useless: Option<RecordKey>,
    recovery: Recovery,
}

impl Coordination {
    /// A node that is not registered, and not connected to its coordinator. `run` is a number that the process drew at random
    /// at its start.
    ///
    /// # Errors
    /// Where no view could have it as a member: see [`BadRecord`].
    pub fn new(now: Time, name: &[u8], run: u64, record: Record) -> Result<Self, BadRecord> {
        record.check(name)?;
        Ok(Self {
            name: name.to_vec(),
            run,
            attempt: 0,
            record,
            has_news: false,
            standing: MembershipPhase::Out { register_at: now },
            is_connected: false,
            last_reg: 0,
            liveness: Liveness::default(),
            revision: 0,
            stored: None,
            stored_since: now,
            view: None,
            dead: BTreeSet::new(),
            proposing: Proposing::default(),
            looked: now,
            refusal: None,
            useless: None,
            recovery: Recovery::default(),
        })
    }

    /// The time until which membership is good; the moment itself is outside. `None` where the node is no member, or has given
    /// its membership up.
    ///
    /// Compare it with the clock before each use: past it the node is suspended, and nobody says so.
    #[must_use]
    pub fn good_until(&self) -> Option<Time> {
        match self.standing {
            MembershipPhase::In(life) if life.is_member && self.may_be_member() => life.good_until,
            _ => None,
        }
    }

    /// The registration, if there is one. Books of another one are void.
    #[must_use]
    pub fn reg(&self) -> Option<u64> {
        match self.standing {
            MembershipPhase::In(life) => Some(life.reg),
            MembershipPhase::Out { .. } | MembershipPhase::Registering | MembershipPhase::Left => {
                None
            }
        }
    }

    /// The view of the largest epoch that was seen.
    #[must_use]
    pub fn view(&self) -> Option<&View> {
        self.view.as_ref()
    }

    /// Returns whether this member has left: no view has it, and it will not register again.
    #[must_use]
    pub fn has_left(&self) -> bool {
        self.standing == MembershipPhase::Left
    }

    /// The reason why it can be no member.
    #[must_use]
    pub fn refusal(&self) -> Option<&Refusal> {
        self.refusal.as_ref()
    }

    /// Returns whether the refusal stands until somebody changes something.
    #[must_use]
    pub const fn is_refused_for_good(&self) -> bool {
        matches!(self.refusal, Some(Refusal::OtherLease { .. }))
    }

    /// The member that has this node's name, and must be out before this one joins.
    #[must_use]
    pub fn waits_for(&self) -> Option<u64> {
        let stored = self.stored.as_ref().filter(|_| !self.recovery.needs_reset);
        let view = &stored?.value;
        let holder = view.members().iter().find(|it| it.name == self.name)?;
        (self.reg() != Some(holder.reg)).then_some(holder.reg)
    }

    /// The time to poll again, if nothing happens before. It is [`Time::MAX`] while only the connection can change something.
    #[must_use]
    pub fn next_tick(&self) -> Time {
        if !self.is_connected || self.is_refused_for_good() {
            return Time::MAX;
        }
        let tick = match self.standing {
            MembershipPhase::Out { register_at } => register_at,
            MembershipPhase::Registering | MembershipPhase::Left => Time::MAX,
            MembershipPhase::In(life) => {
                let beat = if life.beating.is_some() || self.is_known_to_leave(life.reg) {
                    Time::MAX
                } else {
                    life.beat_at
                };
                let propose = if self.proposing.is_under_way {
                    Time::MAX
                } else {
                    let at = self.proposing.at.unwrap_or(Time::MAX);
                    at.min(self.next_silence().unwrap_or(Time::MAX))
                };
                // The pulse: who looks less often takes itself to have been paused.
                beat.min(propose).min(self.looked.after(self.every()))
            }
        };
        tick.min(self.reset_at().unwrap_or(Time::MAX))
    }

    /// Returns what to do next. Ask until it is `None`. `first_epoch` is the epoch of an empty store: the minutes since 2020 by
    /// the wall clock.
    #[must_use]
    pub fn poll(&mut self, now: Time, first_epoch: u32) -> Option<Command> {
        self.look(now);
        if !self.is_connected || self.is_refused_for_good() {
            return None;
        }
        let command = match self.standing {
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

    /// The coordinator can be reached again. Its driver reads it afresh.
    pub fn on_connected(&mut self, now: Time) {
        self.look(now);
        self.is_connected = true;
        self.revision = 0;
        self.liveness.start_anew(now);
        if let MembershipPhase::In(life) = &mut self.standing {
            life.beat_at = now;
        }
    }

    /// The coordinator cannot be reached. What is under way is answered all the same.
    pub fn on_disconnected(&mut self, now: Time) {
        self.look(now);
        self.is_connected = false;
    }

    /// Takes in the outcome of a proposal. Before the next one, the driver hands in what stands at the coordinator now.
    pub fn on_proposed(&mut self, now: Time, answer: Answer) {
        self.look(now);
        self.proposing.is_under_way = false;
        self.proposing.due_since = None;
        self.proposing.not_before = match answer {
            Answer::Done { .. } => now.after(LeaseTerms::wait(EPOCH_EVERY)),
            Answer::Refused | Answer::Unknown => now.after(self.retry()),
        };
    }

    /// Takes in what stands at the coordinator. One that is older than what was handed in before changes nothing.
    pub fn on_store(&mut self, now: Time, snapshot: &Snapshot) {
        self.look(now);
        if snapshot.revision < self.revision {
            return;
        }
        self.revision = snapshot.revision;
        self.check_history(now, snapshot);
        if let Some(stored) = &snapshot.view
            && !self.take_view(now, stored)
        {
            return;
        }
        if snapshot.view.is_none() {
            self.stored = None;
        }
        let view = self.stored.as_ref().map(|stored| &stored.value);
        self.liveness.update(now, snapshot, view);
        let MembershipPhase::In(life) = self.standing else {
            return;
        };
        // An answer may overtake the news of what it did.
        let is_known = snapshot.revision >= life.reg;
        let has_left = self.is_known_to_leave(life.reg) && !life.is_member;
        if has_left || (is_known && self.liveness.entry(life.reg).is_none()) {
            self.fall_out(now);
        }
    }

    /// Proof that the process behind a registration is dead, such as the exclusive lock of its data directory.
    pub fn on_proof_of_death(&mut self, now: Time, reg: u64) {
        self.look(now);
        if self.reg() != Some(reg) {
            self.dead.insert(reg);
        }
        if self.dead.len() > DEAD_MAX {
            self.dead.pop_first();
        }
    }

    /// Go, in good order: stay a member, but be the root of nothing. Where it is no member, it leaves.
    pub fn drain(&mut self, now: Time) {
        let is_member = matches!(self.standing, MembershipPhase::In(life) if life.is_member);
        if !is_member {
            self.leave(now);
        } else if self.record.state == RecordState::Full {
            self.look(now);
            self.set_state(RecordState::Leaving);
        }
    }

    /// Go now. Membership is given up at once, and the others may evict this node as soon as they are told.
    pub fn leave(&mut self, now: Time) {
        self.look(now);
        self.set_state(RecordState::Left);
        if !matches!(self.standing, MembershipPhase::In(_)) {
            self.standing = MembershipPhase::Left;
        }
    }

    /// Bid for resources with that weight from now on.
    ///
    /// # Errors
    /// Where it is out of bounds; nothing changes then.
    pub fn set_weight(&mut self, now: Time, weight: u32) -> Result<(), BadRecord> {
        self.look(now);
        let record = Record {
            weight,
            ..self.record.clone()
        };
        record.check(&self.name)?;
        self.has_news |= record != self.record;
        self.record = record;
        Ok(())
    }

    /// Ask for a new epoch with the same members. It follows within about a second, where the coordinator answers.
    pub fn request_epoch(&mut self, now: Time) {
        self.look(now);
        self.proposing.after = self.stored.as_ref().map(|stored| stored.value.epoch());
    }

    /// The time is `now`. Who looks up after so long was paused, and heard nobody meanwhile.
    fn look(&mut self, now: Time) {
        if now.since(self.looked) > self.record.lease.member_length() / 2 {
            self.liveness.start_anew(now);
        }
        self.looked = self.looked.max(now);
    }

    /// The interval of heartbeats.
    fn every(&self) -> Duration {
        (self.record.lease.member_length() / 4).max(GUARD)
    }

    /// The delay of a retry.
    fn retry(&self) -> Duration {
        (self.record.lease.member_length() / 16).max(GUARD)
    }

    /// Returns whether the record says that it left. An earlier heartbeat that was delayed may have unsaid it.
    fn is_known_to_leave(&self, reg: u64) -> bool {
        let entry = self.liveness.entry(reg);
        entry.is_some_and(|entry| entry.record.state == RecordState::Left)
    }

    fn may_be_member(&self) -> bool {
        let is_above_floor = self.view().map(View::epoch) > Some(self.recovery.epoch_floor);
        self.record.state != RecordState::Left && self.refusal.is_none() && is_above_floor
    }

    fn set_state(&mut self, state: RecordState) {
        self.has_news |= self.record.state != state;
        self.record.state = state;
    }

    /// Takes the view in. Returns whether this node can be a member where it stands.
    fn take_view(&mut self, now: Time, stored: &Stored<View>) -> bool {
        let (ours, cluster) = (self.record.lease.length(), stored.value.lease().length());
        if ours != cluster {
            self.refusal = Some(Refusal::OtherLease { ours, cluster });
            return false;
        }
        if self.stored.as_ref() != Some(stored) {
            self.stored = Some(stored.clone());
            self.stored_since = now;
        }
        let epoch = stored.value.epoch();
        if self.recovery.needs_reset || self.view().is_some_and(|view| view.epoch() >= epoch) {
            return true;
        }
        self.recovery.on_accepted(&stored.value);
        self.view = Some(stored.value.clone());
        if let MembershipPhase::In(life) = &mut self.standing {
            let (was_member, reg) = (life.is_member, life.reg);
            life.is_member = stored.value.members().iter().any(|it| it.reg == reg);
            if was_member && !life.is_member {
                self.fall_out(now);
            }
        }
        true
    }
}
