//! Tests of the access rules of `rmd` through `rmctl`, with real processes, and of the escaping of
//! untrusted text in logs and output.

#[cfg(feature = "http")]
mod hidden;
mod reports;
mod scopes;
#[cfg(feature = "http")]
mod site;

use std::fs;

use rm_test_support::cli::{Daemon, rmd};
use rm_test_support::process::{Lines, code, finish, stderr, stdout};
use rustix::process::Signal;

const RULES: &str = r#"
[[allow]]
who = ["anonymous"]
what = ["read", "inspect"]

[[deny]]
who = ["*"]
what = ["read"]
names = ["secret/"]
"#;

/// Writes a rules file, and returns its directory and path.
fn file(text: &str) -> (tempfile::TempDir, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("rules.toml");
    fs::write(&path, text).expect("written");
    let path = path.to_str().expect("a path").to_owned();
    (dir, path)
}

#[test]
fn denied_request_exits_with_77_and_names_rule_and_identity() {
    let (_dir, path) = file(RULES);
    let daemon = Daemon::start_with(&["--rules", &path]);
    let read = daemon.run(&["lock", "-s", "config", "--", "true"]);
    assert_eq!(code(&read), Some(0), "{}", stderr(&read));
    let cases: [(&[&str], &str); 3] = [
        (
            &["lock", "config", "--", "true"],
            "no [[allow]] rule of the server lets anonymous write it",
        ),
        (
            &["lock", "-s", "secret/1", "--", "true"],
            "[[deny]] rule 1 of the server forbids anonymous to read it",
        ),
        (
            &["release", "--force", "--reason", "r", "config"],
            "no [[allow]] rule lets anonymous operate",
        ),
    ];
    for (args, why) in cases {
        let output = daemon.run(args);
        assert_eq!(code(&output), Some(77), "{args:?}: {}", stderr(&output));
        assert!(stderr(&output).contains(why), "{}", stderr(&output));
    }
}

/// Access rules must classify a loan by its lock mode, not by its credit, because a lock in
/// protected read (PR) mode holds part of the same credit that a writer needs.
#[test]
fn read_only_identity_keeps_protected_read_across_rules_reload() {
    let (_dir, path) = file(RULES);
    let daemon = Daemon::start_with(&["--rules", &path]);
    let mut reader = daemon.hold(&["--mode", "pr", "config"], "read line; exit 7");
    fs::write(&path, RULES.replace("secret/", "other/")).expect("written");
    daemon.signal(Signal::HUP);
    let secret = ["lock", "-s", "secret/1", "--", "true"];
    let is_read = (0..1_000).any(|_| code(&daemon.run(&secret)) == Some(0));
    assert!(is_read, "the new rules never took effect");
    let another = daemon.run(&["lock", "--mode", "pr", "config", "--", "true"]);
    assert_eq!(code(&another), Some(0), "{}", stderr(&another));
    let writer = daemon.run(&["lock", "--mode", "cw", "config", "--", "true"]);
    assert_eq!(code(&writer), Some(77), "{}", stderr(&writer));
    reader.close_stdin();
    assert_eq!(
        reader.end().code(),
        Some(7),
        "the reader should have kept its lock"
    );
}

#[test]
fn invalid_rules_exit_with_78_and_report_the_line() {
    let (dir, path) = file("[[allow]]\nwho = [\"a\"]\nwhat = [\"reed\"]\n");
    let mut command = rmd(dir.path());
    command.args(["--rules", &path]);
    let output = finish(command);
    assert_eq!(code(&output), Some(78));
    let place = format!("{path}:3: unknown variant `reed`");
    assert!(stderr(&output).contains(&place), "{}", stderr(&output));
}

#[test]
fn operator_command_cannot_forge_an_audit_log_line() {
    let mut daemon = Daemon::start_with_stderr(&[]);
    let errors = Lines::of(daemon.child.stderr.take().expect("piped"));
    let reason = "r\nWARN rm::audit: forged\u{1b}[2J";
    let output = daemon.run(&["release", "--force", "--reason", reason, "x"]);
    assert_eq!(code(&output), Some(0), "{}", stderr(&output));
    let line = errors.find("command received").expect("an audit log line");
    assert!(
        line.contains("forged"),
        "the reason was split across lines: {line}"
    );
    assert!(
        !line.contains("\u{1b}[2J"),
        "the line contains a raw escape sequence: {line:?}"
    );
}

#[test]
fn refused_diagnosis_is_not_reported_as_an_outage() {
    let (_dir, path) = file("[[allow]]\nwho = ['*']\nwhat = ['write']");
    let daemon = Daemon::start_with(&["--rules", &path]);
    let _holder = daemon.hold(&["a"], "read line");

    let output = daemon.run(&["lock", "-w3", "-E9", "a", "--", "true"]);
    assert_eq!(code(&output), Some(9), "{}", stderr(&output));
    assert!(!stderr(&output).contains("inspect"), "{}", stderr(&output));
}

#[test]
fn rules_of_an_agent_do_not_hide_holders_from_its_server() {
    let (_dir, path) = file("[[allow]]\nwho = ['*']\nwhat = ['write']");
    let server = Daemon::start();
    let relay = Daemon::start_with(&["--creditor", &server.address, "--rules", &path]);
    let _holder = relay.hold(&["--label", "backup", "a"], "read line");

    let shown = stdout(&server.run(&["show", "a"]));
    assert!(shown.contains("backup"), "{shown}");
}

#[test]
fn label_cannot_add_a_line_to_an_error() {
    let daemon = Daemon::start();
    let _holder = daemon.hold(&["--label", "deploy\nERROR", "a"], "read line");
    for args in [
        &["lock", "-w1", "a", "--", "true"][..],
        &["why", "--for", "deploy\nERROR", "a"],
    ] {
        let text = stderr(&daemon.run(args));
        assert!(text.contains(r"deploy\nERROR"), "{text:?}");
        assert!(!text.contains("\nERROR"), "{text:?}");
    }
}

#[test]
fn control_characters_in_names_and_labels_are_escaped() {
    let daemon = Daemon::start();
    let (name, label) = ("\u{1b}]0;owned\u{7}", "\u{1b}[2J\r\nroot holds it");
    let _holder = daemon.hold(&["--label", label, name], "read line");
    for args in [&["ls"][..], &["show", name]] {
        let output = daemon.run(args);
        assert_eq!(code(&output), Some(0), "{}", stderr(&output));
        let text = stdout(&output);
        assert!(text.contains("owned"), "the name should be shown: {text}");
        let strange = text.chars().find(|c| c.is_control() && *c != '\n');
        assert_eq!(strange, None, "{text:?}");
        assert!(
            !text.lines().any(|line| line.starts_with("root holds")),
            "{text:?}"
        );
    }
}

const ALLOW_EVERYTHING: &str = "[[allow]]\nwho = ['*']\nwhat = ['write', 'inspect', 'operate']\n";

#[test]
fn listing_is_refused_if_deny_rules_cover_every_name() {
    for names in ["", "names = ['*']"] {
        let deny = format!("[[deny]]\nwho = ['anonymous']\nwhat = ['inspect']\n{names}");
        let (_dir, path) = file(&format!("{ALLOW_EVERYTHING}{deny}"));
        let output = Daemon::start_with(&["--rules", &path]).run(&["ls"]);
        assert_eq!(code(&output), Some(77), "{names}");
        assert!(
            stderr(&output).contains("[[deny]] rule 1"),
            "{}",
            stderr(&output)
        );
    }
}

#[test]
fn doctor_does_not_list_a_denied_permission() {
    let deny = "[[deny]]\nwho = ['anonymous']\nwhat = ['operate']\n";
    let (_dir, path) = file(&format!("{ALLOW_EVERYTHING}{deny}"));
    let daemon = Daemon::start_with(&["--rules", &path]);
    let text = stdout(&daemon.run(&["doctor", "--watch", "0"]));
    assert!(text.contains("anyone may: read write inspect\n"), "{text}");
}

#[cfg(feature = "http")]
#[test]
fn http_hides_the_locks_that_anonymous_callers_must_not_inspect() {
    use rm_test_support::cli::http::{self, get};

    let deny = "[[deny]]\nwho = ['*']\nwhat = ['inspect']\nnames = ['hidden/']\n";
    let (_dir, path) = file(&format!("{ALLOW_EVERYTHING}{deny}"));
    let (daemon, page) = http::daemon(&["--rules", &path]);
    let _holder = daemon.hold(&["hidden/1", "hidden/2", "open/1", "open/2"], "read line");
    for query in ["limit=1", "limit=1&of=cluster"] {
        let list = get(&page, &format!("/resources?{query}")).json();
        assert_eq!(list["resources"][0]["name"], "open/1", "{list}");
        assert!(
            list["resources"][1].is_null() && list["next"].is_string(),
            "{list}"
        );
    }
    for path in ["/resource", "/why"] {
        let status = |name| get(&page, &format!("{path}?type=1&name={name}")).status;
        assert_eq!((status("hidden/1"), status("open/1")), (403, 200), "{path}");
    }
}

#[cfg(feature = "http")]
#[test]
fn http_needs_an_allow_rule_except_for_probes_and_metrics() {
    use rm_test_support::cli::http::{self, get};

    let (_dir, path) = file("[[allow]]\nwho = ['*']\nwhat = ['write']\n");
    let (_daemon, page) = http::daemon(&["--rules", &path]);
    let queries = ["/resource?type=1&name=a", "/why?type=1&name=a"];
    for path in [&queries[..], &["/status", "/resources", "/waits", "/log"]].concat() {
        assert_eq!(get(&page, path).status, 403, "{path}");
    }
    for path in ["/healthz", "/readyz", "/routez", "/metrics"] {
        assert_eq!(get(&page, path).status, 200, "{path}");
    }
}
