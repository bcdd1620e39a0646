//! The errors of requests that a reachable server could not decide in time.
//!
//! Linux blocks requests during recovery, and reports a lost connection only if there is one. A
//! grace period therefore looks like a conflict to a caller of this interface.

use core::time::Duration;

use rm_core::runtime::{AcquireError, Resource, WaitMode};

use crate::credit::DlmType;

/// Converts the error of a delayed request on `resource` to `Busy` or `Timeout`.
pub(super) fn as_conflict(
    error: AcquireError,
    resource: Option<&Resource<DlmType>>,
    wait_mode: WaitMode,
) -> AcquireError {
    if error != AcquireError::Unavailable || !resource.is_some_and(Resource::is_delayed) {
        return error;
    }
    let holders = Vec::new();
    match wait_mode {
        WaitMode::Try => AcquireError::Busy { holders },
        _ => AcquireError::Timeout {
            waited: Duration::ZERO,
            holders,
            ahead: 0,
        },
    }
}
