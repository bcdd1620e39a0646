//! The fields of a request for a lock, before their validation.

use serde::{Deserialize, Serialize};

/// The body of `PUT /v1/holds/ID`, which is also saved in the handover file.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct HoldBody {
    pub(super) name: Option<String>,
    pub(super) r#type: Option<String>,
    pub(super) mode: Option<String>,
    pub(super) label: Option<String>,
    pub(super) lease_ms: Option<u64>,
    pub(super) timeout_ms: Option<u64>,
    pub(super) release_on_exit: Option<bool>,
    pub(super) capacity: Option<u64>,
    pub(super) units: Option<u64>,
    pub(super) locks: Option<Vec<ListedLock>>,
}

/// An element of the field `locks`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct ListedLock {
    pub(super) name: String,
    pub(super) mode: Option<String>,
}
