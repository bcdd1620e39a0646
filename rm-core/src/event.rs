//! The inputs to an owner, represented as data for logging, replay, fuzzing and state exploration.

use std::sync::Arc;

use crate::error::LostReason;
use crate::id::{Order, PeerId, Token};
use crate::ledger::Opening;
use crate::message::Message;
use crate::owner::{Conversion, Request};
use crate::resource::ResourceType;

/// An input to an [`Owner`](crate::owner::Owner), for use with
/// [`Owner::apply`](crate::owner::Owner::apply).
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
