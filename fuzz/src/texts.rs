//! The fuzz target for externally supplied text: values stored in etcd, and the etcd endpoint
//! configuration.
//!
//! Anyone with write access to a cluster's key prefix can store arbitrary data there.

use rm_net::etcd::{EtcdConfig, value};

/// Parses `bytes` as each of the text formats.
///
/// # Panics
///
/// Panics if a value changes when it is serialized and parsed again.
pub fn run(bytes: &[u8]) {
    if let Ok(view) = value::to_view(bytes) {
        let again = value::to_view(&value::of_view(&view));
        assert_eq!(
            again.as_ref(),
            Ok(&view),
            "the round trip must preserve the value"
        );
    }
    if let Ok(record) = value::to_record(bytes) {
        let again = value::to_record(&value::of_record(&record));
        assert_eq!(
            again.as_ref(),
            Ok(&record),
            "the round trip must preserve the value"
        );
    }
    if let Ok(text) = str::from_utf8(bytes) {
        let (cluster, endpoints) = text.split_once('\n').unwrap_or(("rm", text));
        if let Ok(config) = EtcdConfig::new(cluster, endpoints) {
            assert!(
                !config.endpoints().is_empty(),
                "a valid configuration has an endpoint"
            );
        }
    }
}
