//! Tests of the validity that the agent grants.

use std::time::{Duration, Instant};

use rm_test_support::cli::Daemon;
use serde_json::json;

use super::{assert_granted_only_after, hold_with_deadline, start_at};

mod timed {
    use super::*;

    #[test]
    fn caller_always_has_most_of_its_lease_left() {
        let lease = Duration::from_secs(8);
        let (_server, api, _dir) = start_at(Daemon::start_with_lease("8s"), &["--lease", "8s"]);
        let (hold, mut deadline) = hold_with_deadline(&api, 8_000);

        // The median is independent of a stall of the test itself.
        let (started, mut reserves) = (Instant::now(), Vec::new());
        while started.elapsed() < lease / 2 {
            let (sent, (_, answer)) = (Instant::now(), api.renew(&hold, "held"));
            reserves.push(deadline.saturating_duration_since(Instant::now()));
            let validity = Duration::from_millis(answer["valid_ms"].as_u64().unwrap());
            assert!(validity < lease);
            deadline = sent + validity;
        }
        reserves.sort();
        assert!(
            reserves[reserves.len() / 2] > lease * 73 / 100,
            "{reserves:?}"
        );
    }

    #[test]
    fn lease_above_that_of_the_server_does_not_prolong_the_blocking() {
        let (server, api, _dir) = start_at(Daemon::start_with_lease("2s"), &["--lease", "1h"]);
        let (_, answer) = api.hold(&json!({"name": "a", "lease_ms": 3_600_000}));
        assert!(answer["valid_ms"].as_u64() < Some(2_000));
        assert_granted_only_after(&server, Instant::now());
    }
}
