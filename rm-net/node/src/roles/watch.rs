//! The stream of a role's leaders, or of a group's lists of members.

use super::error::{RoleError, none_if_closed};
use super::view::{Seat, View};

/// What a [`Watch`] knows about a leader or a list of members.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "callers must handle both cases")]
pub enum Observed<T> {
    /// The latest state.
    Known(T),
    /// The watcher cannot reach a server, or the leader does not respond. The previous state may be
    /// out of date. A partition is reported after about one lease.
    Unknown,
}

/// A subscription to the leader of a role, or to the members of a group.
///
/// The state is a hint. It may be out of date when it arrives, and brief states can be skipped. A
/// peer that crashes is reported until its lease expires. A watcher never delays a handover.
#[derive(Debug)]
pub struct Watch<T> {
    view: View,
    read: fn(&[Seat]) -> Observed<T>,
    last: Option<Observed<T>>,
}

impl<T: Clone + PartialEq> Watch<T> {
    pub(super) fn new(view: View, read: fn(&[Seat]) -> Observed<T>) -> Self {
        Self {
            view,
            read,
            last: None,
        }
    }

    /// Returns the current state at the first call, and waits for a different state at each later
    /// call. Returns `None` after the client has shut down. This method is cancel safe.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid, or if an access rule forbids reading its locks.
    pub async fn next(&mut self) -> Result<Option<Observed<T>>, RoleError> {
        let select_change = |seats: &[Seat]| {
            let state = if seats.contains(&Seat::Unreachable) {
                Observed::Unknown
            } else if seats.contains(&Seat::Pending) {
                return None;
            } else {
                (self.read)(seats)
            };
            (self.last.as_ref() != Some(&state)).then_some(state)
        };
        self.last = none_if_closed(self.view.wait_for(select_change).await)?;
        Ok(self.last.clone())
    }
}
