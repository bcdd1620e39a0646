//! A node's registration at the cluster coordinator, and the heartbeats that keep it alive.

use core::time::Duration;

use rm_core::lease::LeaseTerms;
use rm_core::time::Time;

use super::probation::FIRST_PROBATION_MAX;
use super::refusal::Refusal;
use super::store::{Answer, Change, Compare, Key, RecordKey, RecordState, Transaction};
use super::{Beat, Command, Coordination, DEAD_MAX, MembershipPhase, Registration};

/// Maximum number of its own registrations that a process remembers. It can get an older number
/// again, as a restarted process can.
const OWN_REGS_MAX: usize = 256;

impl Coordination {
    pub(super) fn register(&mut self) -> Command {
        self.attempt = self.attempt.saturating_add(1);
        self.phase = MembershipPhase::Registering;
        self.has_news = false;
        self.record.is_uncontacted = self.reached.is_some();
        let key = self.key();
        let useless = self.useless.take().map(Change::Delete);
        let record = Change::PutRecord(key.clone(), self.record.clone());
        Command::Register(Transaction {
            compares: vec![Compare::Absent(Key::Record(key))],
            changes: useless.into_iter().chain([record]).collect(),
        })
    }

    /// Handles the result of a registration.
    pub fn on_registered(&mut self, now: Time, answer: Answer) {
        self.check_deadlines(now);
        if self.phase != MembershipPhase::Registering {
            return;
        }

        let Answer::Done { revision: reg } = answer else {
            let register_at = now.after(self.retry());
            self.phase = MembershipPhase::Out { register_at };
            return;
        };

        // Peers only compare registrations for equality. Waiting for a higher number would keep the
        // node out until a new store has caught up with the lost one.
        if let Some(&had) = self.own_regs.iter().find(|&&had| had == reg) {
            self.refusal = Some(Refusal::WentBack { had, got: reg });
            self.useless = Some(self.key());
            let register_at = now.after(self.retry());
            self.phase = MembershipPhase::Out { register_at };
            return;
        }

        if let Some(Refusal::WentBack { .. }) = self.refusal {
            self.refusal = None;
        }
        if self.own_regs.len() == OWN_REGS_MAX {
            self.own_regs.pop_front();
        }
        self.own_regs.push_back(reg);

        self.phase = MembershipPhase::In(Registration {
            reg,
            is_member: false,
            good_until: None,
            promised_until: None,
            answered: now,
            beating: None,
            beat_at: now,
        });
    }

    pub(super) fn beat(&mut self, now: Time, mut life: Registration) -> Option<Command> {
        // News waits for the heartbeat in flight, which could otherwise overwrite it.
        let is_due = now >= life.beat_at || (self.has_news && life.beating.is_none());
        if !is_due || self.is_known_to_leave(life.reg) {
            return None;
        }
        self.has_news = false;
        life.beating = Some(now);
        // This heartbeat may be slow or lost, so the next one does not wait for its result.
        life.beat_at = now.after(self.every() / 2);
        self.phase = MembershipPhase::In(life);
        let (reg, key) = (life.reg, self.key());
        let beat = Beat { reg, sent: now };
        let transaction = Transaction {
            compares: vec![Compare::Created(Key::Record(key.clone()), reg)],
            changes: vec![Change::PutRecord(key, self.record.clone())],
        };
        Some(Command::Heartbeat(beat, transaction))
    }

    /// Handles the result of a heartbeat.
    pub fn on_heartbeat(&mut self, now: Time, beat: Beat, answer: Answer) {
        self.check_deadlines(now);
        let (terms, retry, every) = (self.record.lease, self.retry(), self.every());
        let MembershipPhase::In(life) = &mut self.phase else {
            return;
        };
        // A heartbeat of an earlier registration must neither extend nor end this one.
        if life.reg != beat.reg {
            return;
        }

        if life.beating == Some(beat.sent) {
            life.beating = None;
            life.beat_at = match answer {
                Answer::Done { .. } if life.is_member => beat.sent.after(every),
                // Only a heartbeat can end a probation, so a long lease must not delay it.
                Answer::Done { .. } => beat.sent.after(every.min(FIRST_PROBATION_MAX / 2)),
                Answer::Refused | Answer::Unknown => life.beat_at.min(now.after(retry)),
            };
        }

        match answer {
            Answer::Done { revision } => {
                self.confirmation
                    .on_heartbeat(beat.sent, revision, self.revision);

                // Count from the send time. Other nodes start their eviction timers when they
                // observe the heartbeat, which may be long before this answer arrives.
                let until = beat
                    .sent
                    .after(LeaseTerms::local_validity(terms.member_length()));
                life.good_until = life.good_until.max(Some(until));

                let gap = now.since(life.answered);
                life.answered = now;
                if gap > terms.member_length() / 2 {
                    self.on_outage(now, gap);
                }
            }
            Answer::Refused => self.fall_out(now),
            Answer::Unknown => {}
        }
    }

    /// Gives the other nodes time to send a heartbeat, after none could be observed for `gap`.
    ///
    /// A short outage is usually an election at the coordinator, whose leader may have died with a
    /// member. The nodes reconnect quickly, so evictions wait only `5 M/8` from now. After a long
    /// outage, the nodes retry slowly, and all timers restart.
    pub(super) fn on_outage(&mut self, now: Time, gap: Duration) {
        let membership = self.record.lease.member_length();
        let silence = if gap <= membership * 3 / 2 {
            self.wait() - membership * 5 / 8
        } else {
            Duration::ZERO
        };
        self.liveness.limit_silence(now, silence);
    }

    /// Records that the process behind registration `reg` is known to be dead, for example because
    /// the caller has acquired the exclusive lock on its data directory.
    pub fn on_proof_of_death(&mut self, now: Time, reg: u64) {
        self.check_deadlines(now);
        self.note_death(reg);

        // Publish the proof. The members know the view's age, so they can replace it sooner.
        if let Some(entry) = self.liveness.entry(reg)
            && entry.key.name == self.name
            && entry.key.run != self.run
        {
            self.has_news |= self.record.succeeds != Some(entry.key.run);
            self.record.succeeds = Some(entry.key.run);
        }
    }

    pub(super) fn note_death(&mut self, reg: u64) {
        if self.reg() != Some(reg) {
            self.dead.insert(reg);
        }
        if self.dead.len() > DEAD_MAX {
            self.dead.pop_first();
        }
    }

    fn key(&self) -> RecordKey {
        RecordKey {
            name: self.name.clone(),
            run: self.run,
            attempt: self.attempt,
        }
    }

    /// Ends this node's registration after the node was evicted or its record was deleted. A node
    /// that was leaving has nothing left to hand over, so it does not register again.
    pub(super) fn fall_out(&mut self, now: Time) {
        self.phase = match self.record.state {
            RecordState::Full => MembershipPhase::Out { register_at: now },
            RecordState::Leaving | RecordState::Left => MembershipPhase::Left,
        };
    }
}
