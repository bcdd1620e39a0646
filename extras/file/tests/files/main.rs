//! Tests of file locks between threads and against other programs.

use std::fs;
use std::future::{Future as _, IntoFuture as _};
use std::io::Read as _;
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::process::{Command, Stdio};
use std::task::{Context, Waker};
use std::time::Duration;

use rm_file::{FileLock, FileLockError, Mode};
use tempfile::TempDir;

// Other systems have no queue, no `flock(1)` and no `/proc/locks`.
#[cfg(target_os = "linux")]
mod other_programs;
#[cfg(target_os = "linux")]
mod queue;

/// A timeout so long that it expires only if a test hangs.
const TIMEOUT: Duration = Duration::from_secs(120);
const MS: Duration = Duration::from_millis(1);

fn file() -> (TempDir, PathBuf) {
    let folder = tempfile::tempdir().expect("the directory should be accessible");
    let path = folder.path().join("job");
    (folder, path)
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
