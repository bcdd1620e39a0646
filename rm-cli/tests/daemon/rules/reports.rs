//! Tests that rules which can never match cause a warning, and that rules can be reloaded whichever
//! signal settings the server inherited.

use std::fs;
use std::process::Command;

use rm_test_support::cli::{Daemon, RMD, rmctl, rmd_at};
use rm_test_support::process::{Lines, Running, code, finish, stderr};
use rustix::process::Signal;

use super::file;

const ALLOW_ALL: &str = "[[allow]]\nwho = ['*']\nwhat = ['write', 'inspect']\n";

/// Returns the warnings of `--check-config` for a deny rule with these keys.
fn warnings(keys: &str) -> String {
    let (dir, path) = file(&format!("{ALLOW_ALL}[[deny]]\n{keys}\n"));
    let socket = format!("unix:{}", dir.path().join("rmd.sock").display());
    let mut command = rmd_at(&socket, dir.path());
    command.args(["--name", "n1", "--rules", &path, "--check-config"]);
    let output = finish(command);
    assert_eq!(code(&output), Some(0), "{keys}: {}", stderr(&output));
    stderr(&output)
}

#[test]
fn the_check_reports_each_entry_that_can_match_nothing_with_its_line() {
    let who = [
        "unix:uid=root",
        "unix:uid=1000 ",
        "unix:uid=007",
        "unix:uid=4294967296",
        "unix:gid=0",
        "unix:uid=r*",
        "uid=0",
        "root",
        "Anonymous",
        "anonymous, unix:uid=0",
        "10.0.0.0/8",
        "spiffe://prod/*",
    ];
    let who = who.map(|who| format!("what = ['operate']\nwho = ['{who}']"));
    let names = ["live/*", "*", "^live/", "live/?", " live/", "a/, b/"];
    let names = names.map(|name| format!("who = ['*']\nwhat = ['write']\nnames = ['{name}']"));
    let others = [
        "who = ['*']\nnames = ['a']\nwhat = ['member']".to_owned(),
        "who = ['*']\nwhat = ['write']\ntypes = ['object']\nnames = ['accounts/']".to_owned(),
    ];
    for keys in who.iter().chain(&names).chain(&others) {
        let place = format!("rules.toml:{}: ", 4 + keys.lines().count());
        let found = warnings(keys);
        assert!(found.contains(&place), "{keys}: {found}");
    }
}

/// Returns the number of warnings for a deny rule with these names and types.
fn name_warnings(names: &[&str], types: &str) -> usize {
    let names = names.join("', '");
    let found = warnings(&format!(
        "who = ['*']\nwhat = ['write']\nnames = ['{names}']\n{types}"
    ));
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
            assert!(server.errors.find("settings reloaded").is_some());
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
