//! Tests of locks over HTTP at an agent that cannot reach one member of a cluster.

use std::time::{Duration, Instant};

use rm_test_support::cli::agent::wrapped_agent;
use rm_test_support::cli::http;
use rm_test_support::process::Listening;
use rm_test_support::proxy::Cable;
use serde_json::{Value, json};

use crate::other_services::Pair;

struct Caller<'a> {
    api: &'a str,
    path: String,
    /// The time until which the caller relies on its hold.
    deadline: Instant,
}

impl<'a> Caller<'a> {
    fn acquire(api: &'a str, id: u32, name: &str) -> Self {
        let (path, deadline) = (format!("/v1/holds/{id:032}"), Instant::now());
        let mut caller = Self {
            api,
            path,
            deadline,
        };
        while caller.send("PUT", "", &json!({ "name": name })) == "waiting" {}
        caller
    }

    fn renew(&mut self) -> Value {
        self.send("POST", "/renew", &json!({"known": "held"}))
    }

    /// Sends a request, and returns the state of the hold.
    fn send(&mut self, method: &str, suffix: &str, body: &Value) -> Value {
        let (path, sent) = (format!("{}{suffix}", self.path), Instant::now());
        let headers = "Content-Type: application/json\r\n";
        let response = http::request(self.api, method, &path, headers, &body.to_string());
        let answer: Value = serde_json::from_str(&response.body).expect("JSON");

        if let Some(validity) = answer["valid_ms"].as_u64().map(Duration::from_millis) {
            self.deadline = self.deadline.max(sent + validity);
        }
        answer["state"].clone()
    }
}

mod timed {
    use super::*;

    #[test]
    fn unreachable_member_ends_only_the_holds_on_its_locks() {
        let Some(pair) = Pair::start("6s") else {
            return;
        };
        let dir = tempfile::tempdir().unwrap();
        let mut command = wrapped_agent(&[], &dir);
        command.args(["--creditor", &pair.b.address, "--lock-api", "127.0.0.1:0"]);
        let agent = Listening::start(&mut command).unwrap();
        let event: Value = serde_json::from_str(&agent.lines.next().unwrap()).unwrap();
        let api = event["address"].as_str().unwrap();

        let of_a = pair.lock_of("a", 0);
        let mut doomed = Caller::acquire(api, 1, &of_a);
        let mut kept = Caller::acquire(api, 2, &pair.lock_of("b", 0));

        // The agent's lease from `a` ends at most one lease after the cut.
        pair.proxy.set(Cable::Cut);
        let expiry = Instant::now() + Duration::from_secs(6);
        while Instant::now() < expiry + Duration::from_secs(1) {
            doomed.renew();
            assert_eq!(kept.renew(), "held");
        }
        assert_eq!(doomed.renew(), "lost");
        assert!(doomed.deadline < expiry);

        pair.proxy.set(Cable::Good);
        std::thread::scope(|scope| {
            let next = scope.spawn(|| Caller::acquire(api, 3, &of_a).renew());
            while !next.is_finished() {
                assert_eq!(kept.renew(), "held");
            }
            assert_eq!(next.join().unwrap(), "held");
        });
    }
}
