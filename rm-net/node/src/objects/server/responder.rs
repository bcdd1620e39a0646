//! Sends the answer to a request, after applying the current access rules and charging the answer's
//! memory to the server's budget.

use std::sync::{Arc, Weak};

use prost::Message as _;
use rm_core::access::Identity;
use rm_txn::{Key, TransactionId};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::ObjectServerHandle;
use super::budget::{IdentityAccount, PoolCharge, SharedPool};
use super::driver::{ObjectEvent, ObjectQuery};
use super::submitters::OwnerEntry;
use crate::objects::send_queue::{Reservation, SendItem, SendQueue};
use crate::objects::wire::frame::weight::{self, PAGE_BYTES, UNIT_BYTES};
use crate::objects::wire::pb::failure::Code;
use crate::objects::wire::pb::response::Answer;
use crate::objects::wire::{FRAME_BYTES_MAX, Said, failed, frame, pb};

/// The state that all requests of one connection share.
#[derive(Debug)]
pub(super) struct ObjectCaller {
    pub(super) server: Weak<ObjectServerHandle>,
    pub(super) identity: Identity,
    pub(super) account: Arc<IdentityAccount>,
    pub(super) send_queue: SendQueue,
    /// Limits the memory for answers on this connection. Each query reserves the size of its
    /// largest possible answer.
    pub(super) answers: Arc<Semaphore>,
}

/// A handle for answering one request.
#[derive(Debug)]
pub(super) struct Responder {
    pub(super) caller: Arc<ObjectCaller>,
    number: u64,
    /// The flow-control permit that this request holds on its connection.
    slot: OwnedSemaphorePermit,
    /// Memory that stays reserved until the answer is written.
    pub(super) reserved: Vec<Reservation>,
    /// Memory reserved for the answer when the query has to be evaluated a second time.
    answer_charge: Option<PoolCharge>,
    pub(super) purpose: RequestPurpose,
}

/// The kind of a request, which determines how its answer is handled.
#[derive(Debug)]
pub(super) enum RequestPurpose {
    Run(OwnerEntry),
    Confirm(TransactionId),
    Withdraw(TransactionId),
    Query(RepeatableQuery),
    Other,
}

/// A request without side effects, which the server may evaluate again.
#[derive(Debug)]
pub(super) enum RepeatableQuery {
    Read(Vec<Key>),
    Find(pb::Find),
    Pending,
}

impl RepeatableQuery {
    pub(super) fn to_query(&self) -> ObjectQuery {
        match self {
            Self::Read(keys) => ObjectQuery::Read(keys.clone()),
            Self::Find(find) => ObjectQuery::Find(find.clone()),
            Self::Pending => ObjectQuery::Pending,
        }
    }
}

impl Responder {
    pub(super) fn new(caller: &Arc<ObjectCaller>, number: u64, slot: OwnedSemaphorePermit) -> Self {
        Self {
            caller: Arc::clone(caller),
            number,
            slot,
            reserved: Vec::new(),
            answer_charge: None,
            purpose: RequestPurpose::Other,
        }
    }

    pub(super) fn send(self, answer: Answer) {
        self.put(answer).write();
    }

    pub(super) fn fail(self, code: Code, text: impl Into<String>) {
        self.send(failed(code, text));
    }

    /// Queues the answer and returns the send queue. The caller must then call `write` or `wake` on
    /// the queue.
    pub(super) fn put(mut self, answer: Answer) -> SendQueue {
        let send_queue = self.caller.send_queue.clone();
        let Some(server) = self.caller.server.upgrade() else {
            return send_queue;
        };
        let Some(mut answer) = self.apply_rules(&server, answer) else {
            self.repeat(&server);
            return send_queue;
        };
        let bytes = answer.encoded_len();
        if !frame::fits(bytes) {
            let text = format!(
                "the answer has {bytes} bytes, and at most {FRAME_BYTES_MAX} are allowed: read fewer objects at once"
            );
            answer = failed(Code::Invalid, text);
        } else if !self.charge_answer(bytes) {
            self.repeat_with_memory(server, weight::units(bytes));
            return send_queue;
        }
        self.track_transaction(&server, &answer);
        let response = pb::Response {
            number: self.number,
            answer: Some(answer),
        };
        // This fails only if the connection has ended.
        send_queue.put(SendItem {
            said: Said::Response(response),
            slot: Some(self.slot),
            reserved: self.reserved,
        });
        send_queue
    }

    /// Filters the answer according to the current access rules. Returns `None` if the rules hide
    /// an entire page of `Find` results, because the caller would mistake an empty page for the end
    /// of the list.
    fn apply_rules(&mut self, server: &ObjectServerHandle, mut answer: Answer) -> Option<Answer> {
        let who = &self.caller.identity;
        match (&mut self.purpose, &mut answer) {
            (RequestPurpose::Query(RepeatableQuery::Find(find)), Answer::Values(found)) => {
                let last = found.values.last().map(|seen| seen.key.clone());
                server.filter_found(who, found);
                if let Some(last) = last.filter(|_| found.values.is_empty()) {
                    find.after = last;
                    return None;
                }
            }
            (RequestPurpose::Other, _) => {}
            (_, Answer::Values(values)) => {
                if let Err((code, text)) = server.check_values(who, values) {
                    return Some(failed(code, text));
                }
            }
            (_, Answer::Pending(pending)) => {
                truncate_to_page(pending);
                server.filter_pending(who, pending);
            }
            (RequestPurpose::Run(entry), Answer::Failure(refusal))
                if refusal.code() == Code::Withdrawn =>
            {
                if let Err(why) = server.check_pending(&entry.transaction) {
                    return Some(failed(Code::NotAllowed, why));
                }
            }
            _ => {}
        }
        Some(answer)
    }

    /// Charges the memory for a query's answer to the server's budget. Returns `false` if the
    /// budget is exhausted.
    fn charge_answer(&mut self, bytes: usize) -> bool {
        let waited_for = self.answer_charge.take();
        let is_covered = bytes <= self.slot.num_permits() * UNIT_BYTES;
        if is_covered || !matches!(self.purpose, RequestPurpose::Query(_)) {
            return true;
        }
        let (account, units) = (&self.caller.account, weight::units(bytes));
        let charge = waited_for
            .filter(|charge| charge.units() >= units as usize)
            .or_else(|| account.try_charge(SharedPool::Answers, units));
        let Some(charge) = charge else {
            return false;
        };
        self.reserved.push(Box::new(charge));
        true
    }

    /// Evaluates the query again once `units` of memory have been reserved for the answer.
    fn repeat_with_memory(mut self, server: Arc<ObjectServerHandle>, units: u32) {
        server.executor.clone().spawn(async move {
            let caller = Arc::clone(&self.caller);
            tokio::select! {
                charge = caller.account.charge(SharedPool::Answers, units) => {
                    self.answer_charge = Some(charge);
                    self.repeat(&server);
                }
                () = caller.send_queue.closed() => {}
            }
        });
    }

    fn repeat(self, server: &ObjectServerHandle) {
        if let RequestPurpose::Query(query) = &self.purpose
            && !self.caller.send_queue.is_closed()
        {
            server.send_event(ObjectEvent::Asked(query.to_query(), self));
        }
    }

    /// Updates the table of transaction owners for this answer. A prepared transaction stays in the
    /// table, because it is still waiting for a confirmation.
    fn track_transaction(&mut self, server: &ObjectServerHandle, answer: &Answer) {
        let purpose = std::mem::replace(&mut self.purpose, RequestPurpose::Other);
        let ended = match (purpose, answer) {
            (RequestPurpose::Run(entry), Answer::Prepared(_)) => {
                return entry.keep_until_confirmed(&server.executor);
            }
            (RequestPurpose::Run(entry), _) => {
                return self.reserved.push(Box::new(Arc::clone(&entry.transaction)));
            }
            // A refusal does not prove that the transaction has ended.
            (_, Answer::Failure(_) | Answer::Prepared(_)) => return,
            (RequestPurpose::Confirm(id) | RequestPurpose::Withdraw(id), _) => id,
            (RequestPurpose::Query(_) | RequestPurpose::Other, _) => return,
        };
        let owners = &server.callers.owners;
        self.reserved.push(Box::new(owners.submission(ended)));
        owners.on_ended(ended);
    }
}

/// Omits the entries that do not fit into one page.
fn truncate_to_page(pending: &mut pb::PendingList) {
    let mut bytes = 0;
    let fitting = pending.entries.iter().take_while(|entry| {
        bytes += entry.encoded_len();
        bytes <= PAGE_BYTES
    });
    let count = fitting.count();
    pending.omitted += (pending.entries.len() - count) as u64;
    pending.entries.truncate(count);
}
