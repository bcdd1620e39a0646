//! The record of an operator's confirmation that no member is running without contact with etcd.
//!
//! A node that was not registered when the confirmation was written must verify its age. Neither
//! of the two available clocks is enough, so both must agree that the confirmation is recent:
//!
//! * The key's etcd lease. etcd restarts the lease whenever it elects a leader, which includes
//!   every restart. The record therefore names etcd's Raft term, and is valid only in that term.
//! * The wall clocks of the writer and the reader. They cover an etcd that was restored from a
//!   backup and has the same term again. A record from the future is invalid.

use std::time::{Duration, SystemTime};

use rm_protocol::coordination::CONFIRMATION_LIMIT;
use serde::{Deserialize, Serialize};

use super::generated::ResponseHeader;
use super::value::{FORMAT, from_json, to_json};
use crate::sys::clock::since_1970;

/// How far the reader's wall clock may be behind the writer's.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

#[derive(Serialize, Deserialize)]
struct ConfirmationValue {
    format: u32,
    unix_seconds: u64,
    etcd_cluster: u64,
    etcd_term: u64,
}

/// Encodes a confirmation that is given at `now`, to the etcd that responded with `header`.
pub(super) fn encode(now: SystemTime, header: ResponseHeader) -> Vec<u8> {
    to_json(&ConfirmationValue {
        format: FORMAT,
        unix_seconds: since_1970(now).as_secs(),
        etcd_cluster: header.cluster_id,
        etcd_term: header.raft_term,
    })
}

/// Returns how long the confirmation in `value` remains valid, or `None` if that cannot be
/// verified. `header` belongs to the response that contained the value.
pub(super) fn remaining(value: &[u8], now: SystemTime, header: ResponseHeader) -> Option<Duration> {
    let value: ConfirmationValue = from_json(value, FORMAT).ok()?;
    if (value.etcd_cluster, value.etcd_term) != (header.cluster_id, header.raft_term) {
        return None;
    }
    let written = Duration::from_secs(value.unix_seconds);
    let age = (since_1970(now) + CLOCK_TOLERANCE).checked_sub(written)?;
    CONFIRMATION_LIMIT.checked_sub(age)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: ResponseHeader = ResponseHeader {
        cluster_id: 7,
        member_id: 1,
        revision: 1,
        raft_term: 2,
    };

    fn remaining_at(seconds: u64, header: ResponseHeader) -> Option<u64> {
        let time = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        remaining(&encode(time(1_000), HEADER), time(seconds), header).map(|it| it.as_secs())
    }

    #[test]
    fn confirmation_is_valid_from_its_time_until_its_limit() {
        let remaining = [994, 995, 1_300, 1_600].map(|seconds| remaining_at(seconds, HEADER));
        assert_eq!(remaining, [None, Some(600), Some(295), None]);
    }

    #[test]
    fn confirmation_of_release_62f01fb5_is_read_and_written_unchanged() {
        let text = br#"{"format":1,"unix_seconds":1798556871,"etcd_cluster":14841639068965178418,"etcd_term":3}"#;
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_798_556_871);
        let header = ResponseHeader {
            cluster_id: 14_841_639_068_965_178_418,
            raft_term: 3,
            ..HEADER
        };
        assert!(remaining(text, now, header).is_some());
        assert_eq!(encode(now, header), text);
    }

    #[test]
    fn confirmation_is_invalid_in_another_term_or_etcd_cluster() {
        let (mut elected, mut replaced) = (HEADER, HEADER);
        elected.raft_term += 1;
        replaced.cluster_id += 1;
        assert_eq!(remaining_at(1_000, elected), None);
        assert_eq!(remaining_at(1_000, replaced), None);
    }
}
