//! A disk that fails: who hears what, and how the home begins anew.

use std::time::Instant;

use rm_txn::{Effect, HomeId, Known, Message, Outcome, Refusal, Say, TransactionId};

use super::{Broken, HomeDriver, RECOVER};
use crate::objects::home::Responder;
use crate::objects::wire::{self, pb};

impl HomeDriver {
    /// The write failed: nothing of this batch is there, and nothing of it was said.
    pub(super) fn on_failure(&mut self, error: &rusqlite::Error) {
        tracing::error!(%error, "cannot write to the database of objects: all transactions under way are refused");
        let why = self.cannot_write(error);
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Send { to, message } if matches!(message.say, Say::Locked { .. }) => {
                    let why = why.as_str().into();
                    self.refuse_lock(to, message, Refusal::Unavailable { why });
                }
                _ => {}
            }
        }
        self.broken = Some(Broken {
            why,
            until: Instant::now(),
            is_readable: false,
        });
        self.recover();
    }

    pub(super) fn cannot_write(&self, error: &rusqlite::Error) -> String {
        let face = self.face.upgrade();
        let node = face.as_ref().map_or("", |face| &face.node);
        format!("the home '{node}' cannot write to its disk: {error}")
    }

    /// Tells the coordinator of a part at once that it cannot be kept, rather than letting it wait in vain.
    pub(super) fn refuse_lock(&self, coordinator: HomeId, message: Message, refusal: Refusal) {
        if let Some(face) = self.face.upgrade() {
            let say = Say::Refused(refusal);
            let message = Message { say, ..message };
            let said = wire::message_out((face.id, coordinator), &message);
            face.say_to(coordinator, said);
        }
    }

    /// Tells the clients of a transaction that it was not carried out, unless it was before the disk failed.
    pub(super) fn fail(&self, id: TransactionId, replies: Vec<Responder>, why: &str) {
        use pb::response::Answer;
        if replies.is_empty() {
            return;
        }
        let failure = |code, text| Answer::Failure(wire::failure(code, text));
        let answer = match self.log.known(id) {
            Ok(Known::Committed(version)) => Answer::Committed(version),
            Ok(Known::Nothing | Known::Refused) => {
                failure(pb::failure::Code::Unavailable, why.to_owned())
            }
            Ok(Known::Forgotten) => self.outcome_out(Outcome::Forgotten),
            Err(error) => {
                let text = format!("what became of it cannot be read: {error}");
                failure(pb::failure::Code::Forgotten, text)
            }
        };
        replies
            .into_iter()
            .for_each(|reply| reply.send(answer.clone()));
    }

    /// Begins anew with what is on disk. Until that can be written, it is only read.
    pub(super) fn recover(&mut self) {
        let Some(why) = self.broken.as_ref().map(|broken| broken.why.clone()) else {
            return;
        };
        let clients = self.clients.iter_mut();
        let clients = clients.map(|(id, replies)| (*id, std::mem::take(replies)));
        for (id, replies) in clients.collect::<Vec<_>>() {
            self.fail(id, replies, &why);
        }
        let replies = self.reads.drain().map(|(_, reply)| reply);
        let replies = replies.chain(self.answers.drain(..).map(|(reply, _)| reply));
        replies.for_each(|reply| reply.fail(pb::failure::Code::Unavailable, why.clone()));
        self.awaiting.clear();
        self.effects.clear();
        let begun = self.log.next_run();
        let records = self.log.records();
        let is_readable = records.is_ok();
        let failed = match records {
            Ok(records) => {
                let refused = self.clients.drain().map(|(id, _)| id);
                let former = self.home.clone();
                let run = self.log.run();
                let effects = &mut self.effects;
                self.home = former.restart(run, (records, refused), &self.log, effects);
                self.alarms.clear();
                begun.err()
            }
            Err(error) => Some(error),
        };
        if let Some(error) = failed {
            // Nobody is told anything before what they answer can be kept.
            self.effects.clear();
            self.broken = Some(Broken {
                why: self.cannot_write(&error),
                until: Instant::now() + RECOVER,
                is_readable,
            });
            return;
        }
        self.broken = None;
        self.carry_out();
        self.finish_jobs();
        if let Some(face) = self.face.upgrade() {
            face.greet();
        }
    }
}
