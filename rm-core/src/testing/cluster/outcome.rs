//! Request outcomes and holder notifications in a test cluster.

use super::{Asked, Cluster, token};
use crate::credit::Credit as _;
use crate::error::{Denied, LostReason};
use crate::resource::ResourceType;

/// The current outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "tests match on every variant")]
pub enum Outcome {
    /// The request is waiting.
    Waits,
    /// The request was granted and is still held.
    Holds,
    /// The request was denied.
    Denied(Denied),
    /// The request was granted, and the hold was later lost.
    Lost(LostReason),
    /// The request was released or canceled.
    Over,
}

impl<T: ResourceType> Cluster<T> {
    /// Returns the current outcome of a request.
    #[must_use]
    pub fn outcome(&self, asked: Asked) -> &Outcome {
        &self.entries[asked.0 as usize].outcome
    }

    /// Returns the outcome of a hold's most recent conversion, if any.
    #[must_use]
    pub fn conversion(&self, asked: Asked) -> Option<&Outcome> {
        self.entries[asked.0 as usize].conversion.as_ref()
    }

    /// Returns the reason why a request or its most recent conversion was denied, if it was.
    #[must_use]
    pub fn denial(&self, asked: Asked) -> Option<&Denied> {
        let conversion = self.conversion(asked);
        match conversion.unwrap_or_else(|| self.outcome(asked)) {
            Outcome::Denied(why) => Some(why),
            Outcome::Holds | Outcome::Lost(_) | Outcome::Over | Outcome::Waits => None,
        }
    }

    /// Returns `true` if the request was granted and has been neither released nor lost.
    #[must_use]
    pub fn holds(&self, asked: Asked) -> bool {
        *self.outcome(asked) == Outcome::Holds
    }

    /// Returns `true` if the request or its conversion is waiting.
    #[must_use]
    pub fn waits(&self, asked: Asked) -> bool {
        *self.outcome(asked) == Outcome::Waits || self.converts(asked)
    }

    pub(super) fn converts(&self, asked: Asked) -> bool {
        self.conversion(asked) == Some(&Outcome::Waits)
    }

    /// Returns the credit that the request may use. The credit is empty if the request is not held.
    #[must_use]
    pub fn held(&self, asked: Asked) -> T::Credit {
        let hold = self.owners[self.node(asked)].hold(token(asked));
        hold.map_or_else(T::Credit::empty, |hold| hold.asked().clone())
    }

    /// Returns the request's most recent fencing token, or `None` if it was never granted.
    #[must_use]
    pub fn fence(&self, asked: Asked) -> Option<u64> {
        self.entries[asked.0 as usize].fence
    }

    /// Returns all granted requests in grant order.
    #[must_use]
    pub fn granted(&self) -> &[Asked] {
        &self.granted
    }

    /// Returns the waiting requests that this holder has been notified about since the previous
    /// call.
    pub fn take_notices(&mut self, asked: Asked) -> Vec<Asked> {
        core::mem::take(&mut self.entries[asked.0 as usize].told)
    }

    /// Returns how often the node was notified that it is about to give up cached credit, and
    /// resets the count.
    pub fn take_leaving(&mut self, node: usize) -> usize {
        core::mem::take(&mut self.leaving[node])
    }
}
