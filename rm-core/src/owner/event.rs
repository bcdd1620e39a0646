//! The inputs to an owner, represented as data for logging, replay, fuzzing and state exploration.

use std::sync::Arc;

use super::{Conversion, Owner, Request};
use crate::error::{LostReason, PeerMisbehaved};
use crate::id::{Order, PeerId, Token};
use crate::ledger::Opening;
use crate::message::Message;
use crate::owner::effect::Effects;
use crate::resource::ResourceType;
use crate::time::Time;

/// An input to an [`Owner`], for use with [`Owner::apply`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_enums, reason = "mirrors the inputs one to one")]
pub enum Event<T: ResourceType> {
    /// A local request.
    Acquire(Request<T::Level>),
    /// Every cluster member has adopted the view, so a root that was recovering its loans becomes
    /// active.
    Activate {
        /// The epoch of the view.
        epoch: u32,
        /// The loans and other state that the root starts with. The state must be consistent.
        opening: Opening<T::Credit>,
    },
    /// The caller cancels a request.
    Cancel {
        /// The request.
        token: Token,
    },
    /// An operator closes loans immediately.
    CloseLoans {
        /// The debtor whose loans are closed, or `None` for all debtors.
        peer: Option<PeerId>,
        /// Human-readable reason for the forced release.
        reason: Arc<str>,
    },
    /// A holder requests a conversion to more credit or to different credit.
    Convert(Conversion<T::Level>),
    /// The session with the creditor has ended, and all credit borrowed over it is lost.
    CreditorDown,
    /// A session with the creditor has started.
    CreditorUp {
        /// The creditor's peer ID.
        peer: PeerId,
        /// The epoch of the view in which the creditor is the root, or 0 if there are no views.
        epoch: u32,
    },
    /// A deadline may have passed.
    Deadline,
    /// The session with a debtor has ended, and so has its lease.
    DebtorDown {
        /// The debtor's peer ID.
        peer: PeerId,
    },
    /// An unresponsive debtor is responding again.
    DebtorHeard {
        /// The debtor's peer ID.
        peer: PeerId,
    },
    /// A debtor is unresponsive and may not be receiving messages.
    DebtorSilent {
        /// The debtor's peer ID.
        peer: PeerId,
    },
    /// A root enters a new epoch.
    Epoch {
        /// The new epoch.
        epoch: u32,
    },
    /// Two holds are merged into one.
    MergeHolds {
        /// The hold that receives the combined credit.
        into: Token,
        /// The hold that ends.
        from: Token,
    },
    /// A message from the creditor or from a debtor.
    Message {
        /// The sender.
        from: PeerId,
        /// The message.
        message: Message<T::Credit, T::Level>,
    },
    /// The deadline has passed for an orphaned loan, that is, a loan that has lost its creditor and
    /// can no longer be renewed.
    OrphanLost {
        /// The reason why the holds on the loan's credit are lost.
        why: LostReason,
    },
    /// A hold is reduced to a part of its credit.
    Reduce {
        /// The hold.
        token: Token,
        /// The credit that the hold keeps.
        keep: T::Credit,
    },
    /// A holder releases its hold.
    Release {
        /// The hold.
        token: Token,
    },
    /// The root's cluster membership is valid again.
    Resume,
    /// Return the cached credit that no local request is waiting for.
    ReturnSpare,
    /// An operator asks debtors to return their loans.
    Revoke {
        /// The debtor whose loans are revoked, or `None` for all debtors.
        peer: Option<PeerId>,
        /// Human-readable reason for the forced release.
        reason: Arc<str>,
    },
    /// The resource has a different root in the new cluster view, or this node skipped some epochs.
    RootMoved,
    /// The node stops.
    ShutDown,
    /// A hold is split in two.
    SplitHold {
        /// The hold.
        token: Token,
        /// The credit that moves to the new hold.
        part: T::Credit,
        /// The new hold.
        new: Token,
    },
    /// The root can no longer be sure that its cluster membership is valid.
    Suspend,
    /// The resource has the same root in the next cluster view.
    View {
        /// The epoch of the view.
        epoch: u32,
    },
    /// A holder of the resource's entire credit writes the value attached to the resource. The
    /// event has no effect if the holder is not allowed to write.
    WriteValue {
        /// The hold.
        token: Token,
        /// The value to write.
        bytes: Box<[u8]>,
    },
    /// The owner starts a graceful shutdown. It grants no new requests and waits for outstanding
    /// credit.
    WindUp {
        /// The position of the shutdown in the global request order. The shutdown is ranked like a
        /// new request (`Class::New`).
        order: Order,
    },
}

impl<T: ResourceType> Owner<T> {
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
                self.on_creditor_down(now, LostReason::SessionEnded, fx);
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
            Event::SplitHold { token, part, new } => {
                self.split_hold(token, &part, new);
                self.notify_split(now, token, new, fx);
            }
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
}
