//! Asks a client to confirm, just before the commit, that it still holds the locks that fence its
//! transaction.

use std::hash::BuildHasher as _;
use std::time::Duration;

use rm_txn::{Attempt, Input, TransactionId};

use super::{ObjectDriver, TxnTimer};
use crate::objects::server::Responder;
use crate::objects::wire::{self, pb};

/// Maximum time that a transaction's objects stay locked while the server waits for the client's
/// confirmation.
///
/// This is shorter than the timeout of a read, so a stalled client cannot cause reads to fail.
const CONFIRM_WITHIN: Duration = Duration::from_secs(3);

impl ObjectDriver {
    /// Starts the confirmation timer, and returns the answer that asks the client to confirm.
    pub(super) fn ask_client(
        &mut self,
        id: TransactionId,
        attempt: Attempt,
    ) -> pb::response::Answer {
        self.alarm(CONFIRM_WITHIN, TxnTimer::Unconfirmed(id, attempt));
        pb::response::Answer::Prepared(pb::Confirmation {
            id: Some(wire::id_out(id)),
            attempt: Some(wire::attempt_out(attempt)),
            ticket: self.tickets.hash_one((id, attempt)),
        })
    }

    /// Handles the client's confirmation by committing the transaction. If this attempt has already
    /// ended, responds with an error that makes the client resubmit the transaction.
    pub(super) fn confirm(&mut self, confirmation: &pb::Confirmation, reply: Responder) {
        let attempt = wire::attempt_in(confirmation.attempt);
        let id = confirmation.id.as_ref().map(wire::id_in).filter(|id| {
            confirmation.ticket == self.tickets.hash_one((id, attempt))
                && self.server.awaits_confirmation(*id) == Some(attempt)
        });
        let Some(id) = id else {
            return reply.fail(pb::failure::Code::Nothing, "the attempt is over");
        };
        self.clients.entry(id).or_default().push(reply);
        self.input(Input::Confirm(id, attempt));
    }
}
