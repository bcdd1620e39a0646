//! End-to-end tests of the chaos checker with two `rm-chaos` client processes. One is paused during
//! a write until the other has written.
//!
//! Runs differ only in which write is paused. The register shows whether the pause came before that
//! write. The client's record does not, because the client records a write only afterward.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ChildStdin, Command, Stdio};
use std::time::Duration;

use rm_net::Node;
use rm_test_support::process::ChildGuard;
use rm_test_support::wait::wait_until;
use rustix::fs::{FlockOperation, flock};
use rustix::process::Signal;

/// The minimum lease duration.
const LEASE: Duration = Duration::from_secs(1);

/// A client process that is killed on drop.
struct Client {
    child: ChildGuard,
    stdin: Option<ChildStdin>,
    record: PathBuf,
}

impl Client {
    fn start(name: &str, endpoint: &str, dir: &Path, more: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_rm-chaos"));
        command
            .args([
                "client",
                "--name",
                name,
                "--run",
                "1",
                "--endpoint",
                endpoint,
            ])
            .args(["--lease-ms", &LEASE.as_millis().to_string(), "--seed", "1"])
            .arg("--dir")
            .arg(dir)
            .args(more)
            .stdin(Stdio::piped());
        let mut child = ChildGuard::spawn(&mut command).expect("started");
        Self {
            stdin: child.stdin.take(),
            child,
            record: dir.join(format!("{name}.1.record")),
        }
    }

    /// Returns the record's complete lines, split into words. A concurrent write may leave the last
    /// line incomplete.
    fn lines(&self) -> Vec<Vec<String>> {
        let text = fs::read_to_string(&self.record).unwrap_or_default();
        let words = |line: &str| line.split(' ').map(ToOwned::to_owned).collect();
        let (whole, _) = text.rsplit_once('\n').unwrap_or_default();
        whole.lines().map(words).collect()
    }

    /// Returns the volume lock whose register the client has opened but not yet written to. Volume
    /// locks are always contended, so the other client will request this lock.
    ///
    /// Returns `None` while a register is locked, because pausing its user would block every client.
    fn writes(&self) -> Option<String> {
        let own_opening = format!(" opened {}/", self.record.file_stem()?.display());
        let mut opened = None;
        for entry in fs::read_dir(self.record.parent()?).expect("the directory exists") {
            let path = entry.expect("the directory is readable").path();
            let name = path.file_name()?.to_str()?;
            let Some(lock) = name.strip_suffix(".register") else {
                continue;
            };

            let register = File::open(&path).expect("the register exists");
            flock(&register, FlockOperation::NonBlockingLockExclusive).ok()?;
            let steps = io::read_to_string(&register).expect("the register is text");
            let last_step = steps.lines().next_back().unwrap_or_default();
            if lock.starts_with("volume") && last_step.contains(&own_opening) {
                opened = Some(lock.to_owned());
            }
        }
        opened
    }

    /// Pauses the client during a write and returns the lock's name.
    fn stop_while_it_writes(&self) -> String {
        wait_until("the client is paused during a write", || {
            self.writes()?;
            self.child.signal(Signal::STOP);
            let writes = self.writes();
            if writes.is_none() {
                self.child.signal(Signal::CONT);
            }
            writes
        })
    }

    /// Stops the client and waits for it to exit.
    fn end(mut self) {
        self.stdin = None;
        assert!(self.child.wait().expect("waited for").success());
    }
}

/// Makes one client write with a stale fencing token. Returns that client's record, whether the
/// checks passed, and the checker's output.
async fn judged(more: &[&str]) -> (String, bool, String) {
    let dir = tempfile::tempdir().expect("a directory");
    let builder = Node::builder().listen("127.0.0.1:0").lease(LEASE);
    let server = builder.data_dir(dir.path().join("data")).start().await;
    let server = server.expect("started");
    let endpoint = server
        .local_addr()
        .expect("the server is listening")
        .to_string();
    let dir = dir.path().to_owned();
    let more: Vec<String> = more.iter().map(|&word| word.to_owned()).collect();
    let judged = tokio::task::spawn_blocking(move || {
        let more: Vec<&str> = more.iter().map(|word| &**word).collect();
        let sleeper = Client::start("sleeper", &endpoint, &dir, &more);
        let other = Client::start("other", &endpoint, &dir, &[]);
        let lock = sleeper.stop_while_it_writes();
        let before = other.lines().len();
        wait_until("the other client writes", || {
            let lines = other.lines().split_off(before);
            let asked = |line: &Vec<String>| line[2] == "asked" && line[3] == lock;
            let turns: Vec<_> = lines
                .iter()
                .filter(|line| asked(line))
                .map(|line| &line[1])
                .collect();
            let wrote = |line: &Vec<String>| line[2] == "wrote" && turns.contains(&&line[1]);
            lines.iter().any(wrote).then_some(())
        });
        sleeper.child.signal(Signal::CONT);
        let woken = sleeper.lines().len();
        wait_until("the paused client resumes", || {
            (sleeper.lines().len() > woken + 10).then_some(())
        });
        let record = sleeper.record.clone();
        sleeper.end();
        other.end();
        let mut judge = Command::new(env!("CARGO_BIN_EXE_rm-chaos"));
        let output = judge.arg("judge").arg(&dir).output().expect("judged");
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        let record = fs::read_to_string(record).expect("recorded");
        (record, output.status.success(), said)
    });
    judged.await.expect("no panic")
}

mod timed {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn late_write_of_a_paused_holder_is_fenced_and_passes_the_checks() {
        let (record, is_good, said) = judged(&["--careless", "100"]).await;
        assert!(is_good, "{said}");
        assert!(record.contains(" refused "), "{record}");
        assert!(record.contains(" lost LeaseExpired"), "{record}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn client_that_ignores_its_loss_is_detected() {
        let (_, is_good, said) = judged(&["--careless", "100", "--ignore-loss"]).await;
        assert!(!is_good, "{said}");
        assert!(said.contains("was refused by the register"), "{said}");
        assert!(said.contains("two conflicting holds overlap"), "{said}");
    }
}
