//! Tests of the shell commands in docs/guides/recipes.md.

use rm_test_support::cli::{Daemon, RMCTL};
use rm_test_support::process::{code, finish, program};

const RECIPES: &str = include_str!("../../../docs/guides/recipes.md");

fn line_with(text: &str) -> &'static str {
    let line = RECIPES.lines().find(|line| line.contains(text));
    line.expect("the guide has the line")
}

fn run(daemon: &Daemon, line: &str) -> i32 {
    let script = line
        .replace("rmctl", "\"$0\"")
        .replace("./report.sh", "true");
    let mut shell = program("sh");
    shell.args(["-c", &script, &RMCTL]);
    shell.env("RM_ENDPOINTS", &daemon.address);
    code(&finish(shell)).expect("no signal")
}

#[test]
fn crontab_line_runs_its_job_once_per_day() {
    let daemon = Daemon::start_with(&["--objects", "--name=n1"]);
    let (_, command) = line_with("date -u")
        .split_once("* * * ")
        .expect("a schedule");

    // Cron ends the command at an unescaped percent sign.
    assert!(!command.replace("\\%", "").contains('%'));
    let command = format!("date() {{ echo today; }}; {command}");
    assert_eq!([run(&daemon, &command), run(&daemon, &command)], [0, 1]);
}

#[test]
fn durable_lock_lasts_until_it_is_deleted() {
    let daemon = Daemon::start_with(&["--objects", "--name=n1"]);
    let acquire = line_with("--if n1:freeze@0");
    let release = line_with("--delete n1:freeze");

    let steps = [acquire, acquire, release, acquire];
    assert_eq!(steps.map(|line| run(&daemon, line)), [0, 1, 0, 0]);
}
