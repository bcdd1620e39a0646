//! Runs the commands of the first tutorial against a private server, and checks the quoted output.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use rm_test_support::cli::{RMCTL, RMD};
use rm_test_support::process::{Running, TIMEOUT, code, finish, program, stderr, stdout};
use rustix::process::Signal;

const TUTORIAL: &str = include_str!("../../../docs/tutorial/first-lock.md");

/// A command from the tutorial, with the output that is quoted after it.
#[derive(Clone, Copy, Debug)]
struct Step {
    command: &'static str,
    output: &'static str,
}

/// Returns the shell blocks that start with a `# Terminal` comment. The other blocks only install
/// and set up the programs.
fn steps() -> Vec<Step> {
    let mut steps = Vec::new();
    for block in TUTORIAL.split("```").skip(1).step_by(2) {
        if let Some(rest) = block.strip_prefix("sh\n# Terminal ") {
            let (_, command) = rest.split_once('\n').expect("a command follows");
            steps.push(Step {
                command,
                output: "",
            });
        } else if let Some(output) = block.strip_prefix("text\n") {
            steps.last_mut().expect("output follows a command").output = output;
        }
    }
    steps
}

/// Returns the words of a line, except for `...` and words with digits, such as `host/4711`.
fn stable_words(line: &str) -> Vec<&str> {
    line.split_whitespace()
        .filter(|word| *word != "..." && !word.contains(|c: char| c.is_ascii_digit()))
        .collect()
}

impl Step {
    /// Returns `true` if each quoted line is the beginning of a line in `actual`.
    fn matches(self, actual: &str) -> bool {
        self.output.lines().all(|quoted| {
            let quoted = stable_words(quoted);
            actual
                .lines()
                .any(|line| stable_words(line).starts_with(&quoted))
        })
    }

    /// Panics unless `actual` matches the quoted output.
    fn check(self, actual: &str) {
        assert!(self.matches(actual), "{self:?} does not match:\n{actual}");
    }
}

/// The environment that the terminals of the tutorial share.
struct Terminals<'a> {
    dir: &'a Path,
    /// The address of the server. Empty until the server has started.
    address: String,
}

impl Terminals<'_> {
    /// Returns a shell command that finds `rmd` and `rmctl`, and inherits no settings.
    fn shell(&self, script: &str) -> Command {
        let mut path = String::new();
        for binary in [RMD.as_str(), RMCTL.as_str()] {
            let folder = Path::new(binary).parent().expect("a folder");
            path.push_str(&folder.to_string_lossy());
            path.push(':');
        }
        path.push_str(&std::env::var("PATH").expect("PATH is set"));

        let mut command = program("sh");
        command.args(["-c", script]).current_dir(self.dir);
        command.env_clear().env("PATH", path);
        command.env("RM_LISTEN", "127.0.0.1:0");
        command.env("RM_LEASE", "3s");
        if !self.address.is_empty() {
            command.env("RM_ENDPOINTS", &self.address);
        }
        command
    }

    /// Starts a long-running step. The command replaces its shell, so dropping the result kills the
    /// command itself.
    fn start(&self, step: Step) -> Running {
        Running::start(self.shell(&format!("exec {}", step.command)))
    }

    /// Runs a step to completion, checks its exit code, and returns its standard output.
    fn run(&self, step: Step, expected: i32) -> String {
        let output = finish(self.shell(step.command));
        let errors = stderr(&output);
        assert_eq!(code(&output), Some(expected), "{step:?}: {errors}");
        stdout(&output)
    }
}

/// Returns the fencing token at the end of a line.
fn token(line: &str) -> u64 {
    let word = line.split_whitespace().last().expect("a word");
    word.parse().expect("a token")
}

mod timed {
    use super::*;

    #[test]
    fn first_lock_tutorial_works_as_written() {
        let steps = steps();
        let [serve, run_once, hold, nonblock, wait, why, kill] = steps[..] else {
            panic!("the tutorial's steps have changed: {steps:#?}");
        };
        let dir = tempfile::tempdir().expect("a directory");
        let mut terminals = Terminals {
            dir: dir.path(),
            address: String::new(),
        };

        let mut server = terminals.start(serve);
        let line = server.lines.next().expect("rmd starts");
        serve.check(&line);
        let address = line.split([' ', ',']).find(|it| it.starts_with("127."));
        terminals.address = address.expect("rmd prints its address").to_owned();

        run_once.check(&terminals.run(run_once, 0));

        let holder = terminals.start(hold);
        let backup = holder.lines.next().expect("the backup starts");
        hold.check(&backup);
        assert_eq!(terminals.run(nonblock, 1), "");

        // Repeat the query until the waiter's request has reached the server.
        let mut waiter = terminals.start(wait);
        let start = Instant::now();
        let mut explanation = terminals.run(why, 0);
        while !why.matches(&explanation) && start.elapsed() < TIMEOUT {
            explanation = terminals.run(why, 0);
        }
        why.check(&explanation);

        // The output that is quoted after `kill` appears in the waiter's terminal.
        terminals.run(kill, 0);
        let report = waiter.lines.next().expect("the report runs");
        kill.check(&report);
        assert!(token(&report) > token(&backup));
        assert!(waiter.end().success());

        server.signal(Signal::INT);
        assert!(server.end().success());
    }
}
