//! Tests of file locks between threads and against other programs.

use std::fs;
use std::future::{Future as _, IntoFuture as _};
use std::io::{BufRead as _, BufReader, Read as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::task::{Context, Waker};
use std::thread;
use std::time::{Duration, Instant};

use rm_file::{FileLock, FileLockError, Mode};
use tempfile::TempDir;

mod queue;

/// A timeout so long that it expires only if a test hangs.
const TIMEOUT: Duration = Duration::from_secs(20);
const MS: Duration = Duration::from_millis(1);

fn file() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("the directory should be accessible");
    let path = folder.path().join("job");
    (folder, path)
}

/// Returns the path of the queue file for the lock file at `path`.
fn queue_file(path: &Path) -> PathBuf {
    let file = path.metadata().expect("the lock file should exist");
    path.with_file_name(format!(".rm-queue-{}-{}", file.dev(), file.ino()))
}

/// Creates a lock file, and a queue file like the one that a killed waiter leaves behind.
fn leave_queue_file(path: &Path) -> PathBuf {
    fs::write(path, "").expect("written");
    let queue = queue_file(path);
    let mut options = fs::File::options();
    let created = options
        .write(true)
        .create_new(true)
        .mode(0o444)
        .open(&queue);
    assert!(created.is_ok() || queue.exists());
    queue
}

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

fn is_busy(lock: &FileLock, mode: Mode) -> bool {
    let request = match mode {
        Mode::Read => lock.try_read(),
        Mode::Write => lock.try_write(),
    };
    match request.blocking() {
        Ok(_) => false,
        Err(FileLockError::Busy { .. }) => true,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn readers_share_and_writer_is_exclusive() {
    let (_folder, path) = file();
    let [one, other] = [FileLock::new(&path), FileLock::new(&path)];
    let reader = one.read().blocking().expect("free");
    assert!(!is_busy(&other, Mode::Read) && is_busy(&other, Mode::Write));
    drop(reader);
    let writer = one.write().blocking().expect("free");
    assert!(is_busy(&other, Mode::Read) && is_busy(&other, Mode::Write));
    drop(writer);
    assert!(!is_busy(&other, Mode::Write));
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

#[test]
fn overlapping_readers_do_not_starve_a_writer() {
    let (_folder, path) = file();
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for number in 0..4 {
            let (lock, is_over) = (FileLock::new(&path), &is_over);
            scope.spawn(move || {
                thread::sleep(5 * number * MS);
                while !is_over.load(Ordering::Relaxed) {
                    let guard = lock.read().blocking().expect("granted");
                    thread::sleep(20 * MS);
                    drop(guard);
                }
            });
        }
        let lock = FileLock::new(&path);
        thread::sleep(50 * MS);
        let begun = Instant::now();
        for _ in 0..5 {
            drop(lock.write().blocking().expect("granted"));
            let timed = lock.write().timeout(TIMEOUT).blocking();
            drop(timed.expect("granted in time"));
        }
        is_over.store(true, Ordering::Relaxed);
        assert!(begun.elapsed() < TIMEOUT, "{:?}", begun.elapsed());
    });
}

#[test]
fn dropped_request_does_not_block_others() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let reader = lock.read().blocking().expect("free");
    {
        let mut writer = pin!(lock.write().into_future());
        let mut cx = Context::from_waker(Waker::noop());
        assert!(writer.as_mut().poll(&mut cx).is_pending());
    }
    let other = lock.read().timeout(TIMEOUT).blocking();
    drop((reader, other.expect("shared")));
    assert!(lock.write().timeout(TIMEOUT).blocking().is_ok());
}

#[tokio::test]
async fn async_wait_does_not_block_the_thread() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let guard = lock.write().await.expect("free");
    let waiting = tokio::spawn({
        let lock = lock.clone();
        async move { lock.read().await.map(|guard| guard.mode()) }
    });
    let late = lock.write().timeout(10 * MS).await;
    assert!(matches!(late, Err(FileLockError::Timeout { .. })));
    drop(guard);
    let granted = tokio::time::timeout(TIMEOUT, waiting).await;
    assert_eq!(
        granted.expect("in time").expect("no panic").unwrap(),
        Mode::Read
    );
}

#[test]
fn replacing_the_file_invalidates_the_guard() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let guard = lock.write().blocking().expect("free");
    assert!(guard.is_valid());
    fs::remove_file(&path).expect("there");
    assert!(!guard.is_valid());
    assert!(!is_busy(&lock, Mode::Write));
}

#[test]
fn stale_queue_file_does_not_block_requests() {
    let (_folder, path) = file();
    let queue = leave_queue_file(&path);
    let lock = FileLock::new(&path);
    assert!(!is_busy(&lock, Mode::Write));
    assert!(!queue.exists());
}

#[test]
fn unrelated_wait_file_is_preserved() {
    let (_folder, path) = file();
    fs::write(&path, "").expect("written");
    let own = queue_file(&path);
    fs::write(&own, "a diary").expect("written");
    fs::set_permissions(&own, fs::Permissions::from_mode(0o444)).expect("own");
    let lock = FileLock::new(&path);
    let guard = lock.write().blocking().expect("free");
    assert!(lock.read().timeout(10 * MS).blocking().is_err());
    drop(guard);
    assert!(!is_busy(&lock, Mode::Write));
    assert_eq!(fs::read_to_string(&own).expect("there"), "a diary");
}

#[test]
fn concurrent_stale_queue_cleanup_does_not_report_busy() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    for _ in 0..500 {
        leave_queue_file(&path);
        thread::scope(|scope| {
            for _ in 0..4 {
                scope
                    .spawn(|| assert!(!is_busy(&lock, Mode::Read), "there is no exclusive holder"));
            }
        });
    }
}

#[test]
fn queue_file_is_removed_after_last_waiter() {
    let (folder, path) = file();
    let lock = FileLock::new(&path);
    let guard = lock.write().blocking().expect("free");
    let waiting = thread::spawn({
        let lock = lock.clone();
        move || lock.write().blocking().map(drop)
    });
    let queue = queue_file(&path);
    while !queue.exists() {
        thread::yield_now();
    }
    drop(guard);
    waiting.join().expect("no panic").expect("granted");
    let files = fs::read_dir(folder.path())
        .expect("the directory should be accessible")
        .count();
    assert_eq!(files, 1, "only the lock file should remain");
}

#[test]
fn last_waiter_can_relock_immediately() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    for _ in 0..200 {
        let guard = lock.write().blocking().expect("free");
        let waiting = thread::spawn({
            let lock = lock.clone();
            move || {
                drop(lock.write().timeout(TIMEOUT).blocking().expect("granted"));
                assert!(!queue_file(lock.path()).exists());
                assert!(
                    !is_busy(&lock, Mode::Write),
                    "there should be no competing request"
                );
            }
        });
        while !queue_file(&path).exists() {
            thread::yield_now();
        }
        drop(guard);
        waiting.join().expect("the lock should have been available");
    }
}

#[test]
fn shared_guard_keeps_the_lock_until_dropped() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let guard = lock.write().blocking().expect("free");
    let part = guard.share();
    drop(guard);
    assert!(is_busy(&lock, Mode::Read) && part.mode() == Mode::Write);
    drop(part);
    assert!(!is_busy(&lock, Mode::Write));
}

#[test]
fn inherited_lock_lasts_until_guard_is_dropped() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let guard = lock.write().blocking().expect("free");
    guard.inherit().expect("the lock should be inheritable");
    let mut child = Command::new("sh")
        .args(["-c", "echo; read line"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the child should start");
    let mut begun = [0];
    let output = child.stdout.as_mut().expect("piped");
    output
        .read_exact(&mut begun)
        .expect("the child should print a line");
    assert!(is_busy(&lock, Mode::Write));
    drop(guard);
    assert!(
        !is_busy(&lock, Mode::Write),
        "the child should no longer hold the lock"
    );
    drop(child.stdin.take());
    child.wait().expect("the child should exit");
}

#[test]
fn other_users_file_in_sticky_directory_can_be_locked_exclusively() {
    // Linux restricts such files if `fs.protected_regular` is set.
    let (folder, path) = file();
    fs::write(&path, "").expect("written");
    let allow = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode));
    allow(folder.path(), 0o1777).expect("own");
    allow(&path, 0o666).expect("own");
    if chown(&path, Some(65534), None).is_err() {
        eprintln!("skipped: only root can change a file's owner");
        return;
    }
    assert!(!is_busy(&FileLock::new(&path), Mode::Write));
}

#[test]
fn missing_directory_is_reported() {
    let (_folder, path) = file();
    let error = FileLock::new(path.join("no/where")).write().blocking();
    let text = error.unwrap_err().to_string();
    assert!(
        text.contains("no/where") && text.contains("No such file"),
        "{text}"
    );
}

#[test]
fn canceled_request_does_not_block_the_next() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    for round in 0..200 {
        let guard = lock.write().blocking().expect("free");
        let mut waiting = Box::pin(lock.read().into_future());
        assert!(
            waiting
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        while !queue_file(&path).exists() {
            thread::yield_now();
        }
        drop((waiting, guard));
        assert!(!is_busy(&lock, Mode::Write), "round {round}");
    }
}
