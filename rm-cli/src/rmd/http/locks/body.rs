//! The fields of a request for a lock, before their validation.

use serde::{Deserialize, Deserializer, Serialize};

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
    /// The handover file stores the mark separately, because 0.2.0 rejects an unknown field.
    #[serde(default, skip_serializing, deserialize_with = "false_if_null")]
    pub(super) standby: bool,
}

/// An element of the field `locks`.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub(super) struct ListedLock {
    pub(super) name: String,
    pub(super) mode: Option<String>,
}

fn false_if_null<'de, D: Deserializer<'de>>(field: D) -> Result<bool, D::Error> {
    Option::deserialize(field).map(Option::unwrap_or_default)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An agent of 0.2.0 restores no hold if a saved body has a field that it does not know.
    #[test]
    fn saved_body_omits_the_standby_mark() {
        let body: HoldBody = serde_json::from_str(r#"{"name": "a", "standby": true}"#).unwrap();
        assert!(body.standby);
        assert!(!serde_json::to_string(&body).unwrap().contains("standby"));
    }
}
