//! The order in which a supervisor tries its endpoints.

use crate::error::ConnectError;

/// A supervisor's position in the cycle over its endpoints.
#[derive(Debug, Default)]
pub(super) struct EndpointRotation {
    /// The index of the next endpoint, before it is wrapped to the number of endpoints.
    turn: usize,
    /// The most significant refusal in the current pass over the endpoints.
    refusal: Option<ConnectError>,
}

impl EndpointRotation {
    /// Returns the endpoint to try next.
    pub(super) fn advance(&mut self, endpoints: &[String]) -> String {
        let endpoint = endpoints[self.turn % endpoints.len()].clone();
        self.turn += 1;
        endpoint
    }

    /// Makes the endpoint at `index` the next one.
    pub(super) const fn skip_to(&mut self, index: usize) {
        self.turn = index;
    }

    /// Records the refusal of a failed attempt. The first one of a pass is kept, except that a
    /// permanent refusal outranks a temporary one.
    pub(super) fn on_refusal(&mut self, refusal: ConnectError) {
        let is_outranked = |kept: &ConnectError| kept.may_pass() && !refusal.may_pass();
        if self.refusal.as_ref().is_none_or(is_outranked) {
            self.refusal = Some(refusal);
        }
    }

    pub(super) fn on_established(&mut self) {
        self.refusal = None;
    }

    /// Returns the refusal to report if a pass has just ended. Until then, another endpoint may
    /// still accept.
    pub(super) fn take_refusal(&mut self, endpoints: &[String]) -> Option<ConnectError> {
        let has_ended = self.turn.is_multiple_of(endpoints.len());
        self.refusal.take_if(|_| has_ended)
    }
}
