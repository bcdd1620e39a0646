//! A node's registration at the cluster coordinator, and the heartbeats that keep it alive.

use crate::session::lease::LeaseTerms;
use crate::time::Time;

use super::refusal::Refusal;
use super::store::{Answer, Change, Compare, Key, RecordKey, RecordState, Transaction};
use super::{Beat, Command, Coordination, MembershipPhase, Registration};

impl Coordination {
    pub(super) fn register(&mut self) -> Command {
        self.attempt = self.attempt.saturating_add(1);
        self.phase = MembershipPhase::Registering;
        self.has_news = false;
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
        if reg <= self.last_reg {
            let had = self.last_reg;
            self.refusal = Some(Refusal::WentBack { had, got: reg });
            self.useless = Some(self.key());
            let register_at = now.after(self.retry());
            self.phase = MembershipPhase::Out { register_at };
            return;
        }
        if let Some(Refusal::WentBack { .. }) = self.refusal {
            self.refusal = None;
        }
        self.last_reg = reg;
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
        let is_due = now >= life.beat_at || self.has_news;
        if !is_due || life.beating.is_some() || self.is_known_to_leave(life.reg) {
            return None;
        }
        self.has_news = false;
        life.beating = Some(now);
        life.beat_at = now.after(self.every());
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
        let (terms, retry) = (self.record.lease, self.retry());
        let MembershipPhase::In(life) = &mut self.phase else {
            return;
        };
        if life.reg != beat.reg {
            return;
        }
        if life.beating == Some(beat.sent) {
            life.beating = None;
        }
        match answer {
            Answer::Done { revision } => {
                self.confirmation
                    .on_heartbeat(beat.sent, revision, self.revision);
                let until = beat
                    .sent
                    .after(LeaseTerms::local_validity(terms.member_length()));
                life.good_until = life.good_until.max(Some(until));
                let was_out = now.since(life.answered) > terms.member_length() / 2;
                life.answered = now;
                if was_out {
                    self.liveness.restart(now);
                }
            }
            Answer::Refused => self.fall_out(now),
            // This heartbeat may have been lost, so send the next one soon.
            Answer::Unknown => life.beat_at = life.beat_at.min(now.after(retry)),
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
