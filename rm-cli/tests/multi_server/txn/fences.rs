//! Tests of fencing under nested locks, of `--add`, and of the commands that manage the highest
//! fencing token seen for each lock.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use rm_test_support::cli::schema::{check, schemas};
use rm_test_support::cli::{Daemon, RMCTL, objects};
use rm_test_support::process::finish;
use serde_json::{Value, json};

use super::{ObjectServers, failed, ok};

/// Runs `txn put` under two nested locks, `outer` (from the server `locks`) and `inner`.
/// Before the write, `outer` passes to another holder that writes nothing. Returns the exit code of
/// the write.
fn late_write(servers: &ObjectServers, locks: &Daemon, outer: &[&str], inner: &str) -> String {
    let script = format!(
        "read line; RM_ENDPOINTS={} {rmctl} {inner} -- {rmctl} txn put n1:x=late; echo $?",
        servers.server(1).address,
        rmctl = *RMCTL
    );
    let mut job = locks.hold(&[&["--on-lost", "notify"], outer].concat(), &script);
    let type_name = if outer.contains(&"--mode") {
        "dlm"
    } else {
        "rw-lock"
    };
    ok(&locks.run(&[
        "release", "--force", "--now", "--reason", "r", "--type", type_name, "outer",
    ]));
    let mut successor = locks.hold(outer, "read line");
    job.close_stdin();
    let exit_code = job.lines.next().expect("an exit code");

    // A killed holder would block its locks for a lease.
    job.end();
    successor.close_stdin();
    successor.end();
    exit_code
}

#[test]
fn an_inner_call_does_not_hide_the_loss_of_the_outer_lock() {
    let servers = ObjectServers::start(1);
    let file = format!("lock --file {}/file", servers.sockets.path().display());
    for (outer, inner) in [
        (&["outer"][..], "lock inner"),
        (&["outer"], &file),
        (&["outer"], "op run --exclusive volume resize"),
        (&["--mode", "ex", "outer"], "lock outer"),
    ] {
        assert_eq!(
            late_write(&servers, servers.server(1), outer, inner),
            "113",
            "{inner}"
        );
    }
    assert_eq!(servers.value(1, "n1:x"), Value::Null);
}

#[test]
fn a_lock_of_another_service_is_confirmed_by_that_service() {
    let (servers, locks) = (ObjectServers::start(1), Daemon::start());
    let put = [
        &*RMCTL,
        "--endpoints",
        &servers.server(1).address,
        "txn",
        "put",
        "--fenced",
        "n1:x=1",
    ];
    for call in [
        &["lock", "outer"][..],
        &["op", "run", "--exclusive", "volume", "resize"],
    ] {
        ok(&locks.run(&[call, &["--"], &put].concat()));
    }
    assert_eq!(
        late_write(&servers, &locks, &["outer"], "lock inner"),
        "113"
    );
    assert_eq!(servers.value(1, "n1:x"), "1");
}

#[test]
fn nested_locks_of_any_name_and_type_each_get_their_own_mark() {
    let servers = ObjectServers::start(1);
    let name = OsStr::from_bytes(b"a b=1,\\\n\xff\n");
    let mut command = servers.server(1).rmctl(&["lock", "--mode", "ex"]);
    command.arg(name).args(["--", &RMCTL, "lock"]).arg(name);
    command.args(["--", &RMCTL, "txn", "put", "--fenced", "n1:x=1"]);
    ok(&finish(command));
    let marks = objects(&servers.run(&["--json", "txn", "mark", "ls"]));
    let locks: Vec<_> = marks
        .iter()
        .map(|it| json!([it["type"], it["name_hex"]]))
        .collect();
    let name = "6120623d312c5c0aff0a";
    assert_eq!(locks, [json!(["rw-lock", name]), json!(["dlm", name])]);
    check("txn mark ls", &schemas("txn mark ls"), &marks[0]);
}

#[test]
fn an_inner_call_removes_inherited_variables_that_it_does_not_set() {
    let servers = ObjectServers::start(1);
    let file = servers.sockets.path().join("file").display().to_string();
    let outer = [
        "op",
        "run",
        "--exclusive",
        "a",
        "--journal",
        "n1",
        "job",
        "--",
        &RMCTL,
    ];
    for (inner, variable) in [
        (&["lock", "--file", &file][..], "RM_FENCE"),
        (&["op", "run", "--exclusive", "b", "job"], "RM_JOURNAL"),
    ] {
        let script = format!("echo ${{{variable}-unset}}");
        let args = [&outer, inner, &["--", "sh", "-c", &script]].concat();
        assert_eq!(ok(&servers.run(&args)), "unset\n", "{variable}");
    }
}

#[test]
fn an_operation_records_its_phase_from_inside_a_nested_lock() {
    let servers = ObjectServers::start(1);
    let script = format!("{0} lock b -- {0} op phase copying && {0} op ls", *RMCTL);
    let run = [
        "op",
        "run",
        "--exclusive",
        "a",
        "--journal",
        "n1",
        "job",
        "--",
        "sh",
        "-c",
        &script,
    ];
    assert!(ok(&servers.run(&run)).contains("copying"));
}

#[test]
fn a_malformed_list_of_holds_is_refused_instead_of_ignored() {
    let servers = ObjectServers::start(1);
    let mut command = servers.server(1).rmctl(&["lock", "a", "--", &RMCTL]);
    command.args(["txn", "put", "n1:x=1"]);
    command.env("RM_HOLDS", "rw-lock - - outer");
    assert!(failed(&finish(command), 64).contains("RM_HOLDS"));
}

#[test]
fn resetting_an_excessive_mark_admits_the_current_holder_again() {
    let servers = ObjectServers::start(1);
    let mut bogus = servers
        .server(1)
        .rmctl(&["txn", "put", "--fenced", "n1:x=0"]);
    bogus.envs([("RM_LOCK", "a"), ("RM_FENCE", "9000000000000000001")]);
    ok(&finish(bogus));
    let put = [
        "lock", "a", "--", &RMCTL, "txn", "put", "--fenced", "n1:x=1",
    ];
    failed(&servers.run(&put), 113);
    assert!(ok(&servers.run(&["txn", "mark", "ls"])).contains("9000000000000000001"));

    let reset = ["txn", "mark", "reset", "--reason", "a wrong token", "a"];
    assert!(failed(&servers.run(&reset), 64).contains("--force"));
    ok(&servers.run(&[&reset[..], &["--force"]].concat()));
    ok(&servers.run(&put));
}

#[test]
fn marks_are_raised_at_the_named_servers_or_at_all() {
    let servers = ObjectServers::start(2);
    let raise = |at: &[&str]| {
        ok(&servers.run(&[&["lock", "a", "--", &RMCTL, "txn", "mark", "raise"], at].concat()));
        let marks = objects(&servers.run(&["--json", "txn", "mark", "ls"]));
        marks
            .iter()
            .map(|it| it["node"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(raise(&["--at", "n2"]), ["n2"]);
    assert_eq!(raise(&[]), ["n1", "n2"]);
}

#[test]
fn add_prints_the_sums_in_the_order_of_the_arguments() {
    let servers = ObjectServers::start(2);
    let add = ["txn", "put", "--add", "n2:b=5", "--add", "n1:a=-2"];
    assert_eq!(ok(&servers.run(&add)), "5\n-2\n");
    let line = objects(&servers.run(&[&["--json"], &add[..]].concat())).remove(0);
    let sums = json!([{"name": "n2:b", "value": 10, "value_text": "10"}, {"name": "n1:a", "value": -4, "value_text": "-4"}]);
    assert_eq!(line["sums"], sums);
    check("txn put", &schemas("txn put"), &line);
}

#[test]
fn invalid_addition_changes_nothing() {
    let servers = ObjectServers::start(1);
    ok(&servers.run(&["txn", "put", "n1:text=abc", "n1:max=9223372036854775807"]));
    for (add, exit) in [
        ("n1:text=1", 1),
        ("n1:max=1", 1),
        ("n1:a=1.5", 64),
        ("n1:other=1", 64),
    ] {
        failed(
            &servers.run(&["txn", "put", "n1:other=1", "--add", add]),
            exit,
        );
    }
    assert_eq!(servers.value(1, "n1:other"), Value::Null);
}

/// Runs `script` in a shell, with `$rmctl` set to the path of `rmctl`.
fn shell(servers: &ObjectServers, script: &str) -> std::process::Output {
    let mut command = std::process::Command::new("sh");
    command.args(["-c", script]).env("rmctl", &*RMCTL);
    command.env("RM_ENDPOINTS", &servers.server(1).address);
    finish(command)
}

#[test]
fn every_exclusive_lock_fences_a_write_unless_rm_holds_is_unset() {
    let servers = ObjectServers::start(1);
    for call in [
        "lock a",
        "lock -m pw a",
        "lock --type path a/b",
        "lock --permits 1 a",
        "lock a -- $rmctl lock -s b",
        "op run --exclusive a --shared b work",
    ] {
        // The second write uses the variables of a call that has ended.
        let script = format!(
            r#"held=$($rmctl {call} -- sh -c '$rmctl txn put n1:x=held >&2 && export -p') || exit
            eval "$held"
            $rmctl txn put n1:x=late; echo $?
            $rmctl txn get --raw n1:x; echo
            env -u RM_HOLDS $rmctl txn put n1:x=unfenced >&2"#
        );
        assert_eq!(ok(&shell(&servers, &script)), "113\nheld\n", "{call}");
    }
}

#[test]
fn a_write_without_an_exclusive_lock_fails_only_with_fenced() {
    let servers = ObjectServers::start(1);
    let file = format!("lock --file {}/file", servers.sockets.path().display());
    for call in [
        "lock -s a",
        "lock -m nl a",
        "lock -m cw a",
        "lock --permits 2 a",
        "op run --shared a work",
        &file,
    ] {
        let put = format!("$rmctl {call} -- $rmctl txn put n1:x=1");
        ok(&shell(&servers, &put));
        failed(&shell(&servers, &format!("{put} --fenced")), 64);
    }
}

#[test]
fn weak_modes_do_not_reject_a_valid_write() {
    let servers = ObjectServers::start(1);
    let put = "$rmctl txn put --fenced n1:x=1";
    for locks in [
        "lock -m nl a -- $rmctl lock w",
        "lock w -- $rmctl lock -m nl a",
        "lock -m cr b -- $rmctl lock -m pw b",
    ] {
        ok(&shell(
            &servers,
            &format!("$rmctl {locks} -- sh -c '{put} && {put}'"),
        ));
    }
}

#[test]
fn the_variables_of_an_earlier_version_identify_a_six_mode_lock() {
    let servers = ObjectServers::start(1);
    let script = "token=$($rmctl lock -m pw k -- printenv RM_FENCE)
        $rmctl lock -m pw k -- env -u RM_HOLDS RM_FENCE=$token $rmctl txn put --fenced n1:x=late";
    failed(&shell(&servers, script), 113);
}

#[test]
fn an_operation_that_has_lost_its_entities_cannot_record_a_phase() {
    let servers = ObjectServers::start(1);
    let script =
        "eval \"$($rmctl op run --journal n1 --exclusive v o -- sh -c 'export -p; exit 1')\"
        exec $rmctl op phase late";
    failed(&shell(&servers, script), 113);
}

#[test]
fn an_entity_whose_name_is_not_text_can_record_a_phase() {
    let servers = ObjectServers::start(1);
    let script =
        r#"$rmctl op run --journal n1 --exclusive "$(printf 'p\377')" o -- $rmctl op phase x"#;
    ok(&shell(&servers, script));
}
