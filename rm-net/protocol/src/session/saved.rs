//! The state of a session as plain data, which a relay passes to the process that replaces it.
//!
//! A restored session is disconnected. The peer cannot tell the restart from a broken connection.
//! The original session must not send or receive anything after it is saved, and the saved state
//! must be restored at most once.

use rm_core::item::Item;
use rm_core::time::Time;

use super::packet::{Hello, Welcome};

/// One side of a resumable session.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the driver encodes every field")]
pub struct SavedSession {
    /// The packet that opened the session.
    pub hello: Hello,
    /// The packet that accepted the session.
    pub welcome: Welcome,
    /// The debtor's lease deadline, or the time at which the creditor reclaims its loans.
    pub deadline: Time,
    /// The message sequences.
    pub sequences: SavedSequences,
}

/// The progress of a session's messages in both directions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the driver encodes every field")]
pub struct SavedSequences {
    /// The number of messages received from the peer.
    pub received: u64,
    /// The number of messages that the peer has acknowledged.
    pub acknowledged: u64,
    /// The messages that follow the acknowledged ones, whether or not they were sent.
    pub unacknowledged: Vec<Item>,
}
