//! Tests of file locks in a process that forks.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use rm_file::{FileLock, FileLockError};
use rm_test_support::wait::wait_at_most;
use rustix::fs::{FlockOperation, flock};
use tempfile::TempDir;

use crate::harness::{IdleChild, TIMEOUT, in_child, isolated, pending, until_threads_sleep, wait};

/// Returns the path of the queue file for the lock file at `path`.
pub(crate) fn queue_file(path: &Path) -> PathBuf {
    let file = path.metadata().expect("the lock file exists");
    path.with_file_name(format!(".rm-queue-{}-{}", file.dev(), file.ino()))
}

fn file_lock() -> (TempDir, FileLock) {
    let dir = tempfile::tempdir().expect("a directory");
    let lock = FileLock::new(dir.path().join("job"));
    (dir, lock)
}

#[test]
fn a_child_that_drops_an_inherited_file_guard_releases_nothing() {
    isolated(|| {
        let (_dir, lock) = file_lock();
        let guard = lock.write().blocking().expect("free");
        let guard = in_child(guard, |guard| assert!(!guard.is_valid()));
        assert!(guard.is_valid());
        let second = lock.try_write().blocking();
        assert!(matches!(second, Err(FileLockError::Busy { .. })));
    });
}

#[test]
fn a_file_is_released_while_a_child_keeps_it_open() {
    isolated(|| {
        let (_dir, lock) = file_lock();
        let guard = lock.write().blocking().expect("free");
        let _child = IdleChild::start();
        drop(guard);
        assert!(lock.try_write().blocking().is_ok());
    });
}

#[test]
fn a_pending_file_request_stays_with_the_parent() {
    isolated(|| {
        let (dir, lock) = file_lock();
        let guard = lock.write().blocking().expect("free");
        let request = pending(lock.write().timeout(TIMEOUT));
        let queue = queue_file(&dir.path().join("job"));
        wait_at_most(TIMEOUT, "the request is queued", || queue.exists());

        let request = in_child(request, drop);
        let request = in_child(request, |request| {
            assert!(matches!(
                wait(request),
                Err(FileLockError::Inherited { .. })
            ));
        });

        assert!(queue.exists());
        drop(guard);
        assert!(wait(request).expect("granted").is_valid());
    });
}

#[test]
fn a_child_can_wait_for_a_file_that_its_parent_waits_for() {
    isolated(|| {
        let (dir, lock) = file_lock();
        let holder = File::create(dir.path().join("job")).expect("created");
        flock(&holder, FlockOperation::LockExclusive).expect("free");
        let _request = pending(lock.read().timeout(3 * TIMEOUT));
        until_threads_sleep();

        in_child((), |()| {
            let late = wait(lock.read().timeout(Duration::from_millis(10)));
            assert!(matches!(late, Err(FileLockError::Timeout { .. })));
            let request = pending(lock.read().timeout(TIMEOUT));
            flock(&holder, FlockOperation::Unlock).expect("unlocked");
            assert!(wait(request).expect("granted").is_valid());
        });
    });
}

#[test]
fn an_abandoned_queue_file_is_released_while_a_child_keeps_it_open() {
    isolated(|| {
        let (dir, lock) = file_lock();
        let guard = lock.write().blocking().expect("free");
        let queue = queue_file(&dir.path().join("job"));
        let head = File::create(&queue).expect("created");
        head.set_permissions(fs::Permissions::from_mode(0o400))
            .expect("own");
        let next = File::open(&queue).expect("opened");
        flock(&head, FlockOperation::LockExclusive).expect("free");
        let request = pending(lock.write());
        until_threads_sleep();
        let _child = IdleChild::start();

        // The pending request is waiting to lock the queue file. Remove that file, so that the
        // request has to retry with a new one once it gets the lock.
        fs::remove_file(&queue).expect("removed");
        flock(&head, FlockOperation::Unlock).expect("unlocked");
        drop(guard);
        wait(request).map(drop).expect("granted");
        flock(&next, FlockOperation::NonBlockingLockExclusive).expect("the old queue is free");
    });
}
