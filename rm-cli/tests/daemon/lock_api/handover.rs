//! Tests of holds and waiting requests across a restart of the agent.

use rm_test_support::cli::Daemon;
use rm_test_support::cli::agent::wrapped_agent;
use rm_test_support::process::{Listening, Running, stdout};
use serde_json::{Value, json};

use super::fixture::{Api, new_hold};
use super::kinds::{attempt, wait_for_b};
use super::{assert_granted_only_after, fence, hold_with_deadline, is_free, start, start_at};

const QUICK: [&str; 2] = ["--drain-timeout", "0"];

#[test]
fn holds_of_each_type_keep_their_tokens() {
    let (server, mut api, dir) = start(&QUICK);
    let holds = [
        json!({"name": "a", "label": "leader"}),
        json!({"name": "b", "mode": "read"}),
        json!({"name": "b", "mode": "read"}),
        json!({"name": "c/d", "type": "path"}),
        json!({"name": "c/e", "type": "path", "mode": "read"}),
        json!({"name": "f", "type": "dlm", "mode": "PW"}),
        json!({"name": "f", "type": "dlm", "mode": "CR"}),
        json!({"name": "g", "type": "dlm", "mode": "NL"}),
        json!({"name": "h", "capacity": 4, "units": 2}),
        json!({"name": "h", "capacity": 4}),
        json!({"locks": [{"name": "j"}, {"name": "b", "mode": "read"}, {"name": "i"}]}),
    ]
    .map(|body| api.hold(&body));

    for _ in 0..2 {
        api.terminate();
        api = Api::start(&server, &dir, &QUICK);
        for (hold, first) in &holds {
            let (status, answer) = api.renew(hold, "held");
            assert_eq!(
                (status, &answer["fence"], &answer["fences"]),
                (200, &first["fence"], &first["fences"]),
                "{answer}"
            );
            assert_eq!(answer["path_fences"], first["path_fences"]);
        }
    }

    let writer = &api.send("GET", "/v1/writer?name=a", "", "").1["writer"];
    assert_eq!(
        (&writer["label"], fence(writer)),
        (&json!("leader"), fence(&holds[0].1))
    );
    assert!(!is_free(&server));
    let units = |units| json!({"name": "h", "capacity": 4, "units": units});
    assert_eq!(attempt(&api, units(2)), 409);
    api.hold(&units(1));
    assert_eq!(attempt(&api, json!({"name": "j"})), 409);

    assert!(holds.iter().all(|(hold, _)| api.delete(hold) == 204));
    assert!(is_free(&server));
}

#[test]
fn released_lock_is_free_after_a_stop_without_a_successor_or_a_timeout() {
    let (server, mut api, _dir) = start_at(Daemon::start_with_lease("1h"), &QUICK);
    let (hold, _) = api.hold(&json!({"name": "a"}));
    assert_eq!(api.delete(&hold), 204);

    api.agent.child.signal(rustix::process::Signal::INT);
    assert!(api.agent.child.wait().expect("a child").success());
    assert!(is_free(&server));
}

#[test]
fn rival_that_waits_during_the_restart_gets_the_lock_only_after_its_release() {
    let (server, mut api, dir) = start(&QUICK);
    let (hold, answer) = api.hold(&json!({"name": "a"}));
    let other_dir = tempfile::tempdir().unwrap();
    let (other, rival) = (Api::start(&server, &other_dir, &[]), new_hold());
    other.put(&rival, &json!({"name": "a", "lease_ms": 4_000}));
    assert_eq!(other.renew(&rival, "waiting").1["state"], "waiting");

    api.terminate();
    let api = Api::start(&server, &dir, &[]);
    let waiting = other.renew(&rival, "waiting");
    assert_eq!(waiting.1["state"], "waiting");

    assert_eq!(api.delete(&hold), 204);
    assert!(fence(&other.await_decision(&rival, waiting).1) > fence(&answer));
}

#[test]
fn waiting_requests_keep_their_order() {
    let (server, mut api, dir) = start(&QUICK);
    let mut holder = server.hold(&["a"], "cat");
    let waiters: Vec<_> = (0..8).map(|_| new_hold()).collect();
    for waiter in &waiters {
        assert_eq!(api.put(waiter, &json!({"name": "a"})).1["state"], "waiting");
    }

    api.terminate();
    let api = Api::start(&server, &dir, &[]);
    holder.close_stdin();
    for waiter in &waiters {
        let (_, answer) = api.await_decision(waiter, api.renew(waiter, "waiting"));
        assert_eq!(
            (&answer["state"], api.delete(waiter)),
            (&json!("held"), 204)
        );
    }
}

#[test]
fn standby_keeps_its_mark() {
    let (server, mut api, dir) = start(&QUICK);
    let mut leader = server.hold(&["a"], "cat");
    let (standby, body) = (new_hold(), json!({"name": "a", "standby": true}));
    let until_listed = || {
        server.until_object(&["--json", "why", "a"], |why| {
            why["standbys"][0].is_object() && why["waiting"] == 0
        })
    };
    assert_eq!(api.put(&standby, &body).1["state"], "waiting");
    until_listed();

    api.terminate();
    let api = Api::start(&server, &dir, &[]);
    let repeated = api.put(&standby, &body);
    assert_eq!(repeated.1["state"], "waiting");
    until_listed();

    leader.close_stdin();
    assert!(fence(&api.await_decision(&standby, repeated).1) > 0);
    let semaphore = json!({"name": "b", "capacity": 2, "standby": true});
    assert_eq!(api.put(&new_hold(), &semaphore).0, 400);
}

#[test]
fn request_that_has_some_of_its_locks_keeps_waiting() {
    let (server, mut api, dir) = start(&QUICK);
    let mut holder = server.hold(&["b"], "cat");
    let hold = wait_for_b(&api);

    api.terminate();
    let api = Api::start(&server, &dir, &[]);
    holder.close_stdin();
    let (_, answer) = api.await_decision(&hold, api.renew(&hold, "waiting"));
    assert_eq!(answer["state"], "held", "{answer}");
    assert!(!is_free(&server));
}

#[test]
fn hold_without_renewals_still_ends_at_its_deadline() {
    let (server, mut api, dir) = start_at(
        Daemon::start_with_lease("1h"),
        &["--lease", "1h", "--drain-timeout", "0"],
    );
    let (_, deadline) = hold_with_deadline(&api, 3_000);
    api.terminate();
    let _api = Api::start(&server, &dir, &["--lease", "1h"]);
    assert_granted_only_after(&server, deadline);
}

#[test]
fn revoked_lock_stays_lost_and_blocked() {
    let (server, mut api, dir) = start(&QUICK);
    let (hold, _) = api.hold(&json!({"name": "a", "lease_ms": 15_000}));
    let _release = Running::start(server.rmctl(&["release", "a", "--force", "--reason", "T-7"]));
    while api.renew(&hold, "held").0 == 200 {}

    api.terminate();
    let api = Api::start(&server, &dir, &[]);
    assert!(
        api.renew(&hold, "held").1["reason"]
            .as_str()
            .unwrap()
            .contains("T-7")
    );
    assert!(!is_free(&server));
    assert_eq!(api.delete(&hold), 410);
    server.hold(&["a"], "true");
}

#[test]
fn writer_gets_a_lock_whose_reader_was_revoked_during_the_restart() {
    let (server, mut api, dir) = start(&QUICK);
    let (reader, _) = api.hold(&json!({"name": "a", "mode": "read"}));
    let writer = new_hold();
    assert_eq!(
        api.put(&writer, &json!({"name": "a"})).1["state"],
        "waiting"
    );

    api.terminate();
    let release = server.rmctl(&["release", "a", "--force", "--reason", "T-7"]);
    let report = Running::start(release).lines.find("has not returned it");
    assert!(report.is_some());
    let api = Api::start(&server, &dir, &[]);
    while api.renew(&reader, "held").0 == 200 {}
    assert_eq!(api.delete(&reader), 410);

    let (_, answer) = api.await_decision(&writer, api.renew(&writer, "waiting"));
    assert_eq!(answer["state"], "held", "{answer}");
}

#[test]
fn repeated_release_still_succeeds() {
    let (server, mut api, dir) = start(&QUICK);
    let [released, _] = ["a", "b"].map(|name| api.hold(&json!({ "name": name })).0);
    assert_eq!(api.delete(&released), 204);
    api.terminate();
    assert_eq!(Api::start(&server, &dir, &[]).delete(&released), 204);
}

/// Acquires a hold and stops the agent. Returns the hold's path, and the text of the handover file.
fn save(body: &Value) -> (String, String) {
    let (_server, mut api, _dir) = start(&QUICK);
    let (hold, _) = api.hold(body);
    api.terminate();

    let socket = api.agent.address.strip_prefix("unix:").unwrap();
    let saved = std::fs::read(format!("{socket}.handover")).unwrap();
    (hold, String::from_utf8_lossy(&saved).into_owned())
}

#[test]
fn saved_state_contains_no_id() {
    let (hold, saved) = save(&json!({"name": "a", "label": "saved-label"}));
    assert!(saved.contains("saved-label"));
    assert!(!saved.contains(hold.rsplit('/').next().unwrap()));
}

#[test]
fn refusal_during_the_drain_names_the_agent() {
    let (server, api, _dir) = start(&["--drain-timeout", "60s"]);
    api.hold(&json!({"name": "a"}));
    api.agent.child.signal(rustix::process::Signal::TERM);

    let attempt = |number| {
        api.decide(&json!({"name": format!("b{number}"), "timeout_ms": 0}))
            .1
    };
    let (status, answer) = (0..)
        .map(attempt)
        .find(|(status, _)| *status != 200)
        .unwrap();
    assert_eq!(
        (status, &answer["error"]),
        (503, &json!("the agent is stopping"))
    );
    assert!(stdout(&server.run(&["show", "a"])).contains("write"));
}

mod timed {
    use super::*;

    #[test]
    fn refused_claim_only_delays_the_handover() {
        use rustix::process::Signal;

        // The server's socket keeps its address across a restart.
        let dir = tempfile::tempdir().unwrap();
        let address = format!("unix:{}/server.sock", dir.path().display());
        let flags = ["--lease", "20s", "--listen", &address];
        let mut server = Daemon::start_with(&flags);
        let mut api = Api::at(&[], &address, &dir, &QUICK);

        let [mut revoked, _other] = ["a", "b"].map(|name| {
            let lock = ["--endpoints", &api.agent.address, "lock", name];
            let script = ["-c", "echo held; read line"];
            let holder = Running::start(server.rmctl(&[&lock[..], &script].concat()));
            holder.lines.find("held").expect("granted");
            holder
        });

        // The agent is slow to claim, so the release precedes its claim.
        api.agent.child.signal(Signal::STOP);
        server.signal(Signal::TERM);
        server.child.wait().expect("a child");
        server.kill_and_start_again_with(&flags);
        server.run(&["release", "--force", "--now", "--reason=r", "a"]);
        api.agent.child.signal(Signal::CONT);
        assert_eq!(revoked.end().code(), Some(113));

        api.terminate();
        let socket = api.agent.address.strip_prefix("unix:").unwrap();
        assert!(std::fs::exists(format!("{socket}.handover")).unwrap());
    }

    #[test]
    fn successor_without_the_api_blocks_the_lock_until_its_deadline() {
        let flags = ["--lease", "4s", "--drain-timeout", "0"];
        let (server, mut api, dir) = start(&flags);
        let (_, deadline) = hold_with_deadline(&api, 4_000);
        api.terminate();

        let mut command = wrapped_agent(&[], &dir);
        command.args(["--creditor", &server.address]).args(flags);
        let _successor = Listening::start(&mut command).unwrap();
        assert_granted_only_after(&server, deadline);
    }
}
