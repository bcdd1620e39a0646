//! Handles disk failures: answers clients and peers while the disk cannot be written, and rebuilds
//! the state machine afterward.

use std::time::Instant;

use rm_txn::{Effect, Input, Known, Message, Outcome, Refusal, Say, ServerId, TransactionId};

use super::{Broken, ObjectDriver, ObjectEvent, ObjectQuery, RECOVERY_INTERVAL};
use crate::objects::server::Responder;
use crate::objects::wire;
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::pb::response::Answer;

const LOG_TARGET: &str = "rm_net::objects::home::driver::failure";

/// Maximum number of requests that may wait for the same transaction while its outcome is unknown.
const WAITING_MAX: usize = 8;

impl ObjectDriver {
    /// Handles an event while the disk cannot be written.
    pub(super) fn take_while_broken(&mut self, event: ObjectEvent, why: String, is_readable: bool) {
        match event {
            ObjectEvent::Asked(ObjectQuery::Outcome(id), reply)
                if self.log.in_doubt().contains(id) =>
            {
                let text = format!("its outcome is not known yet: {why}");
                reply.fail(Code::Unavailable, text);
            }
            ObjectEvent::Asked(
                query @ (ObjectQuery::Read(_) | ObjectQuery::Outcome(_) | ObjectQuery::Pending),
                reply,
            ) if is_readable => self.on_query(query, reply),
            ObjectEvent::Asked(query @ ObjectQuery::Maintenance(..), reply) => {
                self.on_query(query, reply);
            }
            // The disk failure ended the attempt. The client learns the outcome when it resubmits
            // the transaction.
            ObjectEvent::Asked(ObjectQuery::Confirm(_), reply) => reply.fail(Code::Nothing, why),
            ObjectEvent::Asked(ObjectQuery::Run(run), reply) => {
                self.fail(run.id, vec![reply], &why)
            }
            ObjectEvent::Asked(_, reply) => reply.fail(Code::Unavailable, why),
            ObjectEvent::Input(Input::Message { from, message })
                if matches!(message.say, Say::Lock { .. }) =>
            {
                let why = why.into();
                self.refuse_lock(from, message, Refusal::Unavailable { why });
            }
            // Keep answering participants where possible, because they keep objects locked until
            // they learn how a transaction ended.
            ObjectEvent::Input(Input::Message { from, message })
                if is_readable && self.log.in_doubt().may_answer(&message.say) =>
            {
                self.input(Input::Message { from, message });
            }
            _ => {}
        }
    }

    /// Handles a failed write. At this point, none of the batch's messages or answers have been
    /// sent.
    pub(super) fn on_failure(&mut self, error: &rusqlite::Error) {
        tracing::error!(target: LOG_TARGET, %error, "cannot write to the object database: transactions will fail until the disk works again");
        let why = self.cannot_write(error);
        for effect in std::mem::take(&mut self.effects) {
            if let Effect::Send { to, message } = effect
                && matches!(message.say, Say::Locked { .. })
            {
                let why = why.as_str().into();
                self.refuse_lock(to, message, Refusal::Unavailable { why });
            }
        }
        self.restart(why);
    }

    /// Fails the pending requests with `why`, and starts again from the contents of the database.
    pub(super) fn restart(&mut self, why: String) {
        self.broken = Some(Broken {
            why,
            until: Instant::now(),
            is_readable: false,
        });
        self.recover();
    }

    pub(super) fn cannot_write(&self, error: &rusqlite::Error) -> String {
        let handle = self.handle.upgrade();
        let node = handle.as_ref().map_or("", |handle| &handle.node);
        format!("the object server '{node}' cannot write to its disk: {error}")
    }

    /// Immediately tells the transaction coordinator that this server refuses its part of the
    /// transaction, so that the coordinator does not wait for a timeout.
    pub(super) fn refuse_lock(&self, coordinator: ServerId, message: Message, refusal: Refusal) {
        if let Some(handle) = self.handle.upgrade() {
            let say = Say::Refused(refusal);
            let message = Message { say, ..message };
            let said = wire::message_out((handle.id, coordinator), &message);
            handle.send_to_peer(coordinator, said);
        }
    }

    /// Notifies the clients of a transaction that it was refused, unless it was committed before
    /// the disk failed. While its outcome is unknown, the clients keep waiting, and a client that
    /// times out reports an unknown outcome.
    pub(super) fn fail(&mut self, id: TransactionId, replies: Vec<Responder>, why: &str) {
        if replies.is_empty() {
            return;
        }
        let known = self.log.known(id).ok();
        let answer = match known.filter(|_| !self.log.in_doubt().contains(id)) {
            Some(Known::Committed(version, sums)) => {
                self.outcome_out(Outcome::Committed(version, sums))
            }
            Some(Known::Nothing | Known::Refused) => wire::failed(Code::Unavailable, why),
            Some(Known::Forgotten) => self.outcome_out(Outcome::Forgotten),
            None => {
                let waiting = self.clients.entry(id).or_default();
                waiting.extend(replies);
                waiting.drain(..waiting.len().saturating_sub(WAITING_MAX));
                return;
            }
        };
        replies
            .into_iter()
            .for_each(|reply| reply.send(answer.clone()));
    }

    /// Rebuilds the state machine from the disk. The server stays read-only until a write succeeds.
    pub(super) fn recover(&mut self) {
        let Some(why) = self.broken.as_ref().map(|broken| broken.why.clone()) else {
            return;
        };
        // Write to the disk before answering any client. A successful write overwrites the failed
        // one, so the outcome of the failed write is then known.
        let begun = self.log.next_run();
        let clients = self.clients.iter_mut();
        let clients = clients.map(|(id, replies)| (*id, std::mem::take(replies)));
        for (id, replies) in clients.collect::<Vec<_>>() {
            self.fail(id, replies, &why);
        }
        for (_, reply) in self.reads.drain() {
            reply.fail(Code::Unavailable, why.clone());
        }
        for (reply, answer) in self.answers.drain(..) {
            let note = match answer {
                Answer::Settled(_) => "; the request may still take effect",
                _ => "",
            };
            reply.fail(Code::Unavailable, format!("{why}{note}"));
        }
        self.awaiting.clear();
        self.effects.clear();
        let records = self.log.records();
        let is_readable = records.is_ok();
        let failed = match records {
            Ok(records) => {
                let answered = self.clients.extract_if(|_, waiting| waiting.is_empty());
                let refused = answered.map(|(id, _)| id);
                let former = self.server.clone();
                let run = self.log.run();
                let effects = &mut self.effects;
                self.server = former.restart(run, (records, refused), &self.log, effects);
                self.alarms.clear();
                begun.err()
            }
            Err(error) => Some(error),
        };
        if let Some(error) = failed {
            // Send no messages while the disk is failing, because the replies could not be stored.
            self.effects.clear();
            self.broken = Some(Broken {
                why: self.cannot_write(&error),
                until: Instant::now() + RECOVERY_INTERVAL,
                is_readable,
            });
            return;
        }
        self.broken = None;
        self.carry_out();
        self.finish_jobs();
        if let Some(handle) = self.handle.upgrade() {
            handle.greet();
        }
    }
}
