//! Tests that rules which can never match are reported, and that rules can be reloaded whichever
//! signal settings the server inherited.

use std::fs;
use std::process::Command;

use rm_test_support::cli::{Daemon, RMD, rmctl, rmd_at};
use rm_test_support::process::{Lines, Running, code, finish, stderr};
use rustix::process::Signal;

use super::file;

const ALLOW_ALL: &str = "[[allow]]\nwho = ['*']\nwhat = ['write', 'inspect']\n";

/// Returns the exit code and the messages of `--check-config` for a rule with these keys.
fn check(list: &str, keys: &str) -> (Option<i32>, String) {
    let (dir, path) = file(&format!("{ALLOW_ALL}[[{list}]]\n{keys}\n"));
    let socket = format!("unix:{}", dir.path().join("rmd.sock").display());
    let mut command = rmd_at(&socket, dir.path());
    command.args(["--name", "n1", "--rules", &path, "--check-config"]);
    let output = finish(command);
    (code(&output), stderr(&output))
}

/// Returns the warnings for a deny rule with these keys.
fn warnings(keys: &str) -> String {
    let (exit, found) = check("deny", keys);
    assert_eq!(exit, Some(0), "{keys}: {found}");
    found
}

/// Returns the keys of one rule for each entry. The entry is on the rule's last line.
fn rules_with(who: &[&str], names: &[&str], others: &[&str]) -> Vec<String> {
    let who = who
        .iter()
        .map(|who| format!("what = ['operate']\nwho = ['{who}']"));
    let names = names
        .iter()
        .map(|name| format!("what = ['write']\nnames = ['{name}']"));
    let others = names.chain(others.iter().map(|&keys| keys.to_owned()));
    who.chain(others.map(|keys| format!("who = ['*']\n{keys}")))
        .collect()
}

/// Checks that a rule is reported with its last line and the expected exit code.
fn assert_reported(list: &str, keys: &str, expected: i32) {
    let (exit, found) = check(list, keys);
    let place = format!("rules.toml:{}: ", 4 + keys.lines().count());
    assert!(found.contains(&place), "{keys}: {found}");
    assert_eq!(exit, Some(expected), "{keys}: {found}");
}

#[test]
fn entry_that_can_match_on_no_server_is_an_error_in_a_deny_rule_and_a_warning_otherwise() {
    let who = [
        "unix:uid=root",
        "unix:uid=1000 ",
        "unix:uid=007",
        "unix:uid=4294967296",
        "unix:gid=0",
        "unix:uid=r*",
        "uid=0",
        "Anonymous",
        "anonymous, unix:uid=0",
        "rm://client/a,rm://client/b",
        "rm://client/batch-?",
        "batch\u{200b}",
        "CN=ada",
        "10.0.0.0/8",
    ];
    let names = ["live/?", "*/live/", "live/%", "live/{a,b}/", "live/[0-9]"];
    let others = [
        "names = ['a']\nwhat = ['member']",
        "what = ['write']\ntypes = ['path']\nnames = ['./live/']",
    ];
    for keys in rules_with(&who, &names, &others) {
        assert_reported("deny", &keys, 78);
        assert_reported("allow", &keys, 0);
    }
}

#[test]
fn doubtful_deny_entry_loads_with_a_warning() {
    let who = ["root", "spiffe://prod/*", "Acme, Inc."];
    let meant = ["live/*", "*", "^live/", " live/", "a/, b/"];
    let literal = ["{user1}:cart", "jobs[1]", "ou=a,dc=b", "cpu%/", "page?id=1"];
    let others = [
        "names = ['a']\nwhat = ['operate', 'member']",
        "what = ['write']\ntypes = ['object']\nnames = ['accounts/']",
    ];
    for keys in rules_with(&who, &[meant, literal].concat(), &others) {
        assert_reported("deny", &keys, 0);
    }
}

#[test]
fn reload_with_a_useless_deny_entry_keeps_the_previous_rules() {
    let rules = format!("{ALLOW_ALL}[[deny]]\nwho = ['unix:*']\nwhat = ['write']\n");
    let (dir, path) = file(&rules);
    let socket = format!("unix:{}", dir.path().join("rmd.sock").display());
    let mut command = Command::new(&*RMD);
    command.current_dir(dir.path());
    command.args(["--data-dir", "data", "--wait-if-empty=false"]);
    command.args(["--log", "info", "--listen", &socket, "--rules", &path]);
    let server = Running::start(command);
    server.lines.next().expect("the server is listening");

    fs::write(&path, rules.replace("unix:*", "unix:uid=batch")).expect("written");
    server.signal(Signal::HUP);
    assert!(server.errors.find("reload failed").is_some());
    let lock = finish(rmctl(&["--endpoints", &socket, "lock", "a", "--", "true"]));
    assert_eq!(code(&lock), Some(77));
}

/// Returns the number of warnings for an allow rule with these names and types.
fn name_warnings(names: &[&str], types: &str) -> usize {
    let names = names.join("', '");
    let keys = format!("who = ['*']\nwhat = ['write']\nnames = ['{names}']\n{types}");
    let (exit, found) = check("allow", &keys);
    assert_eq!(exit, Some(0), "{keys}: {found}");
    found.matches("does not match as intended").count()
}

#[test]
fn the_check_reports_wildcards_and_variables_of_other_languages() {
    let names = [
        "live/.+",
        "live/%",
        "live%",
        "%/live/",
        "live/%s/",
        "live/#",
        "live/+/a",
        "live.>",
        "live/...",
        r"live/\d+",
        r"live\.a",
        "live/$USER/",
        "live/<id>",
    ];
    assert_eq!(name_warnings(&names, ""), names.len());
}

#[test]
fn the_check_reports_a_path_that_is_not_normalized() {
    assert_eq!(name_warnings(&["/live/", "a//b"], "types = ['path']"), 2);
    assert_eq!(name_warnings(&["/", "live/"], "types = ['path']"), 0);
}

#[test]
fn the_check_is_silent_about_punctuation_in_ordinary_names() {
    let names = [
        "c++/",
        "a%20b/",
        "slots#",
        "db/t$1",
        r"C:\data\",
        "/var/lock/",
        "a.b/",
    ];
    assert_eq!(name_warnings(&names, ""), 0);
}

#[test]
fn the_check_is_silent_about_entries_that_can_match() {
    let keys = "who = ['*', 'anonymous', 'anon*', 'unix:*', 'unix:uid=*', 'unix:uid=0', 'unix:uid=10*', '*00']\n\
                what = ['write']\ntypes = ['object']\nnames = ['n1', 'n2:live/']";
    assert_eq!(warnings(keys), "");
}

#[test]
fn a_wildcard_in_an_allow_rule_is_reported_at_startup_and_reload_and_grants_nothing() {
    let rules = format!("{ALLOW_ALL}names = ['live/*']\n");
    let (_dir, path) = file(&rules);
    let mut daemon = Daemon::start_with_stderr(&["--rules", &path]);
    let log = Lines::of(daemon.child.stderr.take().expect("piped"));
    let line = log.find("rules.toml:4: ").expect("a warning");
    assert!(line.contains("write \"live/\""), "{line}");
    assert_eq!(
        code(&daemon.run(&["lock", "live/1", "--", "true"])),
        Some(77)
    );

    fs::write(&path, format!("\n{rules}")).expect("written");
    daemon.signal(Signal::HUP);
    assert!(log.find("rules.toml:5: ").is_some());
}

#[test]
fn servers_and_agents_reload_rules_if_sighup_was_ignored_or_blocked_at_the_start() {
    let creditor = Daemon::start();
    for signals in ["--ignore-signal=HUP", "--block-signal=HUP,TERM"] {
        for role in [
            &["--data-dir", "data", "--wait-if-empty=false"][..],
            &["--agent", "--creditor", &creditor.address],
        ] {
            let (dir, path) = file(ALLOW_ALL);
            let socket = format!("unix:{}", dir.path().join("rmd.sock").display());
            let mut command = Command::new("env");
            command
                .current_dir(dir.path())
                .args([signals, &RMD])
                .args(role);
            command.args(["--log", "info", "--listen", &socket, "--rules", &path]);
            let mut server = Running::start(command);
            server.lines.next().expect("the server is listening");

            fs::write(&path, ALLOW_ALL.replace("'write', ", "")).expect("written");
            server.signal(Signal::HUP);
            assert!(server.errors.find("access rules have changed").is_some());
            let reloaded = server.errors.find("settings reloaded").expect("a log line");
            assert!(reloaded.contains("changes=1"), "{reloaded}");
            let lock = finish(rmctl(&["--endpoints", &socket, "lock", "a", "--", "true"]));
            assert_eq!(code(&lock), Some(77), "{signals} {role:?}");
            server.signal(Signal::TERM);
            assert!(server.end().success());
        }
    }
}

#[test]
fn a_wildcard_in_a_deny_rule_denies_its_prefix_at_startup_and_after_a_reload() {
    let rules = format!("{ALLOW_ALL}[[deny]]\nwho = ['*']\nwhat = ['write']\nnames = ['live/*']\n");
    let (_dir, path) = file(&rules);
    let mut daemon = Daemon::start_with_stderr(&["--rules", &path]);
    let log = Lines::of(daemon.child.stderr.take().expect("piped"));
    assert!(log.find("also denies the prefix \"live/\"").is_some());
    let codes =
        || ["live/1", "test/1"].map(|name| code(&daemon.run(&["lock", name, "--", "true"])));
    assert_eq!(codes(), [Some(77), Some(0)]);

    fs::write(&path, rules.replace("live/*", " test/**")).expect("written");
    daemon.signal(Signal::HUP);
    let is_reloaded = (0..1_000).any(|_| codes() == [Some(0), Some(77)]);
    assert!(is_reloaded, "{:?}", codes());
}
