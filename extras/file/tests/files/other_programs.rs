//! Tests against programs that lock with `flock(1)` or `fcntl(2)`.

use std::io::{BufRead as _, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::process::Child;
use std::sync::mpsc;
use std::thread;
use std::time::Instant;

use super::*;

/// A child process that prints a line once it holds its lock, and exits when its input is closed.
struct Other(Child);

impl Other {
    fn start(program: &str, args: &[&str]) -> Self {
        let mut command = Command::new(program);
        command
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = command.spawn().expect("the child should start");
        let output = child.stdout.take().expect("piped");
        let mut line = String::new();
        BufReader::new(output)
            .read_line(&mut line)
            .expect("the child should print a line");
        assert_eq!(line, "locked\n");
        Self(child)
    }

    fn flock(flag: &str, path: &Path) -> Self {
        let path = path.to_str().expect("text");
        Self::start("flock", &[flag, path, "-c", "echo locked; read line"])
    }

    fn end(mut self) {
        drop(self.0.stdin.take());
        self.0.wait().expect("the child should exit");
    }
}

impl Drop for Other {
    fn drop(&mut self) {
        // The child may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn flock_users_are_excluded_and_reported() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let other = Other::flock("-x", &path);
    let error = lock.write().timeout(20 * MS).blocking().unwrap_err();
    let text = error.to_string();
    assert!(text.contains("flock (") || text.contains("sh ("), "{text}");
    other.end();
    let other = Other::flock("-s", &path);
    assert!(!is_busy(&lock, Mode::Read) && is_busy(&lock, Mode::Write));
    other.end();
    let _guard = lock.read().blocking().expect("free");
    let try_it = |flag| {
        let path = path.to_str().expect("text");
        let status = Command::new("flock")
            .args(["-n", flag, path, "true"])
            .status();
        status.expect("the child should start").success()
    };
    assert!(try_it("-s") && !try_it("-x"));
}

#[test]
fn fcntl_users_are_excluded() {
    if Command::new("python3").arg("--version").output().is_err() {
        eprintln!("skipped: there is no python3");
        return;
    }
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let script = "import fcntl, sys; f = open(sys.argv[1], 'a+'); fcntl.lockf(f, fcntl.LOCK_EX)\n\
                  print('locked', flush=True); sys.stdin.read()";
    let other = Other::start("python3", &["-c", script, path.to_str().expect("text")]);
    assert!(is_busy(&lock, Mode::Read));
    other.end();
    assert!(!is_busy(&lock, Mode::Write));
}

#[test]
fn opposite_lock_order_does_not_deadlock() {
    if Command::new("python3").arg("--version").output().is_err() {
        eprintln!("skipped: there is no python3");
        return;
    }
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let script = "import fcntl, sys; f = open(sys.argv[1], 'a+'); fcntl.lockf(f, fcntl.LOCK_EX)\n\
                  print('locked', flush=True); sys.stdin.read(); fcntl.flock(f, fcntl.LOCK_EX)";
    let mut other = Other::start("python3", &["-c", script, path.to_str().expect("text")]);
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || done.send(lock.write().blocking().map(drop)));
    // Wait until the request blocks in the kernel, which `/proc/locks` shows with an arrow.
    let inode = format!(":{} ", fs::metadata(&path).expect("there").ino());
    let waits = |line: &str| line.contains("->") && line.contains(&inode);
    let begun = Instant::now();
    while !fs::read_to_string("/proc/locks").is_ok_and(|locks| locks.lines().any(waits)) {
        assert!(begun.elapsed() < TIMEOUT, "the request never blocked");
        thread::yield_now();
    }
    drop(other.0.stdin.take());
    let granted = is_done.recv_timeout(TIMEOUT).expect("in time");
    granted.expect("granted");
}

#[test]
fn killing_the_holder_releases_the_lock() {
    let (_folder, path) = file();
    let mut other = Other::flock("-x", &path);
    let waiting = thread::spawn({
        let lock = FileLock::new(&path);
        move || lock.write().timeout(TIMEOUT).blocking().map(drop)
    });
    // The shell that `flock` started also has the file open, and exits when its input is closed.
    other.0.kill().expect("killed");
    drop(other.0.stdin.take());
    assert!(waiting.join().expect("no panic").is_ok());
}
