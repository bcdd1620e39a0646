//! Transactions over objects at several homes: all of their changes happen, or none, whatever dies when.
//!
//! It is two-phase commit with presumed abort. A [`Home`] is one node that keeps objects. It is the *coordinator* of the
//! transactions that clients bring to it, and a *participant* in those of other homes. It is a pure state machine: it has
//! no clock and no socket, and asks its [`Storage`] about what is on disk. Whoever drives it promises two things:
//!
//! * What one input writes is written whole or not at all, and after all that earlier inputs wrote.
//! * No [`Effect`] is carried out before everything is on disk that was written until then.
//!
//! Then a home may die between any two steps, and messages may be lost, come twice and overtake each other.
//!
//! # Who waits
//! A first attempt asks all homes at once, and waits at its coordinator alone, where it holds nothing yet. Elsewhere it is
//! refused if somebody is in its way, unless those only wait for their changes to be applied. A refused attempt is followed by
//! one *in order*: it asks one home after the other, by their numbers, and waits in each queue. So whoever waits does so for
//! somebody who waits at a later home, or further ahead in the same queues: there is no circle. And a transaction is refused
//! once at most for being in the way.
//!
//! # Confirmation
//! A fenced transaction asks its client to confirm it after every server has locked its objects.
//! The client then checks that it still holds its distributed locks. A later holder of those locks
//! therefore finds the objects locked or already changed, and never sees them change afterwards.

mod doubt;
mod home;
mod id;
mod locks;
mod message;
mod refusals;
mod snapshot;
mod storage;
mod sums;
mod transaction;

pub use self::doubt::InDoubt;
pub use self::home::{Home, Input, Limits, PendingView, Reminder, Role, Standing};
pub use self::id::{
    Attempt, BadId, BadKey, HomeId, KEY_BYTES_MAX, Key, PartId, TransactionId, Version,
};
pub use self::message::{Effect, Message, Say};
pub use self::snapshot::ReadRound;
pub use self::storage::{
    Applied, Checked, CommitRecord, Known, PartRecord, PartState, Records, Storage,
};
pub use self::transaction::{
    Operation, Outcome, Part, Refusal, Request, Seen, Step, Value, is_writer,
};
