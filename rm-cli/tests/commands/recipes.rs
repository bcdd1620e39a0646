//! Tests of the recipes in extras/txn/transactions.md.

use std::process::Output;

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{code, finish, program};

const RECIPES: &str = include_str!("../../../extras/txn/transactions.md");

fn line_with(text: &str) -> &'static str {
    let line = RECIPES.lines().find(|line| line.contains(text));
    line.expect("the guide has the line")
}

fn run(daemon: &Daemon, line: &str) -> i32 {
    code(&output(daemon, line)).expect("no signal")
}

fn output(daemon: &Daemon, line: &str) -> Output {
    let script = line
        .replace("rmctl", "\"$0\"")
        .replace("./report.sh", "true");
    let mut shell = program("sh");
    shell.args(["-c", &script, &RMCTL]);
    shell.env("RM_ENDPOINTS", &daemon.address);
    finish(shell)
}

#[test]
fn crontab_line_runs_its_job_once_per_day() {
    let daemon = Daemon::start_with(&["--objects", "--name=n1.example.org"]);
    let (_, command) = line_with("date -u")
        .split_once("* * * ")
        .expect("a schedule");

    // Cron ends the command at an unescaped percent sign.
    assert!(!command.replace("\\%", "").contains('%'));
    let command = format!("date() {{ echo today; }}; {command}");
    assert_eq!([run(&daemon, &command), run(&daemon, &command)], [0, 1]);
}

/// The commands of one holder of the durable lock.
struct DurableHold {
    write: String,
    release: String,
}

impl DurableHold {
    /// Takes the lock, and puts the version that is printed into the guide's other commands.
    fn acquire(daemon: &Daemon) -> Self {
        let acquired = output(daemon, line_with("--if n1.example.org:freeze@0"));
        assert!(acquired.status.success(), "{acquired:?}");

        let printed = String::from_utf8_lossy(&acquired.stdout);
        let version = printed.split_whitespace().last().expect("a version");
        let command = |text| line_with(text).replace("@7", &format!("@{version}"));
        Self {
            write: command("n1.example.org:size"),
            release: command("--delete n1.example.org:freeze"),
        }
    }
}

#[test]
fn durable_lock_lasts_until_it_is_deleted() {
    let daemon = Daemon::start_with(&["--objects", "--name=n1.example.org"]);
    let acquire = line_with("--if n1.example.org:freeze@0");
    let hold = DurableHold::acquire(&daemon);

    let steps = [acquire, &hold.write, &hold.release, acquire];
    assert_eq!(steps.map(|line| run(&daemon, line)), [1, 0, 0, 0]);
}

#[test]
fn former_holder_cannot_write_or_delete_its_successors_durable_lock() {
    let daemon = Daemon::start_with(&["--objects", "--name=n1.example.org"]);
    let former = DurableHold::acquire(&daemon);
    assert_eq!(
        run(&daemon, "rmctl txn put --delete n1.example.org:freeze"),
        0
    );
    let successor = DurableHold::acquire(&daemon);

    for (hold, expected) in [(former, 1), (successor, 0)] {
        assert_eq!(run(&daemon, &hold.write), expected);
        assert_eq!(run(&daemon, &hold.release), expected);
    }
}
