//! The types whose work can outlast its guard, as an active volume outlasts a `libdlm` program.
//!
//! A dropped guard then does not prove that its holder has stopped, so the credit of a revoked hold
//! stays held until the hold's deadline.
//!
//! **Locking.** The mutex is a leaf lock.

use std::collections::BTreeSet;

use crate::id::TypeId;
use crate::sync::Mutex;
use crate::time::Time;

/// The types of one domain whose revoked holds outlast their guards.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Outlasting(Mutex<OutlastingState>);

#[derive(Debug, Default)]
struct OutlastingState {
    types: BTreeSet<TypeId>,
    /// The latest deadline of such a hold.
    until: Time,
}

impl Outlasting {
    pub(in crate::runtime) fn add_type(&self, type_id: TypeId) {
        self.0.lock().types.insert(type_id);
    }

    /// Records revoked holds with the deadline `until`. Returns `true` if they outlast their guards.
    pub(in crate::runtime) fn on_revoked(&self, type_id: TypeId, until: Time) -> bool {
        let mut state = self.0.lock();
        let outlasts = state.types.contains(&type_id);
        if outlasts {
            state.until = state.until.max(until);
        }
        outlasts
    }

    /// Returns the latest deadline of a hold that outlasts its guard.
    pub(in crate::runtime) fn until(&self) -> Time {
        self.0.lock().until
    }
}
