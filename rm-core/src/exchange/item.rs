//! The data that a domain exchanges with its sessions: credit messages with the name of their
//! resource, and the capitals that two nodes compare.

#![expect(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field and variant"
)]

use std::sync::Arc;

use crate::credit::Opaque;
use crate::id::{Note, ResourceKey, TypeId};
use crate::message::{Blocker, Message, Step};
use crate::time::Time;
use crate::value::Value;

/// Maximum number of unacknowledged items that a session has in flight.
pub const IN_FLIGHT_ITEMS: usize = 4_096;

/// A sequenced credit message for one resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The type of the resource.
    pub type_id: TypeId,
    /// The name of the resource.
    pub key: ResourceKey,
    /// The message.
    pub message: Message<Opaque>,
    /// The request that last released the transferred credit, if that request is part of a
    /// distributed trace. Used only for diagnostics.
    pub let_go: Option<Arc<Note>>,
    /// The resource's total credit as the debtor defines it. It is sent with requests and claims if
    /// the type is a custom one, or if it differs from the type's default.
    pub capital: Option<Box<StatedCapital>>,
}

impl Item {
    /// Returns the item's approximate size in bytes, in memory and on the wire. Windows are
    /// measured in this unit.
    #[inline]
    #[must_use]
    pub fn weight(&self) -> usize {
        // Count the `capital` field only if it is set, because a window holds many wants and few of
        // them use it.
        let capital = self.capital.as_ref();
        size_of::<Self>() - size_of_val(&self.capital)
            + capital.map_or(0, |_| size_of_val(&self.capital) + size_of::<Opaque>())
            + self.key.as_bytes().len()
            + message_weight(&self.message)
            + note_weight(self.let_go.as_deref())
    }
}

/// Returns the size of a message's variable-length parts.
fn message_weight(message: &Message<Opaque>) -> usize {
    let steps = |steps: &[Step<Opaque>]| steps.iter().map(step_weight).sum::<usize>();
    let blockers = |list: &[Blocker]| list.iter().map(blocker_weight).sum::<usize>();

    match message {
        Message::AskLimit { .. }
        | Message::Limit { .. }
        | Message::Unclaimed { .. }
        | Message::Unwant { .. } => 0,
        Message::Busy { blockers: list, .. } | Message::Deny { blockers: list, .. } => {
            blockers(list)
        }
        Message::Claim(claim) => claim.amount.0.len() + value_weight(claim.value.as_deref()),
        Message::Claimed(claimed) => value_weight(claimed.value.as_deref()),
        Message::Fragment(fragment) => fragment.bytes.len(),
        Message::Revoke { reason, .. } => reason.len(),
        Message::Grant(grant) => {
            grant.delta.0.len() + steps(&grant.steps) + value_weight(grant.value.as_deref())
        }
        Message::Recall { steps: list, .. } => steps(list),
        Message::Return { delta, value, .. } => delta.0.len() + value_weight(value.as_deref()),
        Message::Want(want) => want.level.0.len() + note_weight(want.note.as_deref()),
    }
}

fn step_weight(step: &Step<Opaque>) -> usize {
    size_of::<Step<Opaque>>() + step.keep.0.len() + note_weight(step.note.as_deref())
}

fn blocker_weight(blocker: &Blocker) -> usize {
    size_of::<Blocker>()
        + note_weight(blocker.note.as_deref())
        + value_weight(blocker.value.as_deref())
}

fn value_weight(value: Option<&Value>) -> usize {
    value.map_or(0, |value| size_of::<Value>() + value.bytes.len())
}

fn note_weight(note: Option<&Note>) -> usize {
    note.map_or(0, |note| {
        let trace = note.trace().map_or(0, |trace| size_of_val(&trace));
        let texts = note.label.len() + note.mode.len() + note.node.len();
        size_of::<Note>() + texts + trace + note.conversion().map_or(0, <[u8]>::len)
    })
}

/// The total credit per resource of one resource type, as one node defines it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Capital {
    /// The ID of the resource type.
    pub type_id: TypeId,
    /// The total credit of a sample resource of this type, whose name is `any`.
    pub amount: Opaque,
}

/// The capital of one resource, as a debtor states it in a request or claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StatedCapital {
    /// The encoded amount, of at most [`CAPITAL_BYTES_MAX`] bytes.
    Amount(Opaque),
    /// The digest of a longer encoding.
    Digest(u128),
}

impl StatedCapital {
    /// Returns the statement of an encoded capital.
    #[must_use]
    pub fn of(capital: Opaque) -> Self {
        match capital.0.len() {
            0..=CAPITAL_BYTES_MAX => Self::Amount(capital),
            _ => Self::Digest(capital.digest()),
        }
    }
}

/// Maximum encoded size, in bytes, of a resource's total credit when a node reports it.
pub const CAPITAL_BYTES_MAX: usize = 64;

/// Maximum number of resource types whose total credit a node reports.
pub const CAPITALS_MAX: usize = 256;

/// The terms on which a new root renews the loans that it has not confirmed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrphanRenewal {
    /// The epoch of the debtor's view.
    pub epoch: u32,
    /// The end of the view's lease if it starts with this request, on the debtor's clock.
    pub deadline: Time,
}
