//! Tests of the wait queue, and of waiting in the kernel.

use std::fs::File;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, symlink};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rm_file::{DescriptorLock, LockKind, Pending};
use rm_test_support::wait::wait_at_most;

use super::*;

/// Returns the path of the queue file for the lock file at `path`.
fn queue_file(path: &Path) -> PathBuf {
    let file = path.metadata().expect("the lock file should exist");
    path.with_file_name(format!(".rm-queue-{}-{}", file.dev(), file.ino()))
}

/// Creates a lock file, and a queue file like the one that a killed waiter leaves behind.
fn leave_queue_file(path: &Path) -> PathBuf {
    fs::write(path, "").expect("written");
    let queue = queue_file(path);
    let mut options = File::options();
    let created = options
        .write(true)
        .create_new(true)
        .mode(0o444)
        .open(&queue);
    assert!(created.is_ok() || queue.exists());
    queue
}

/// Counts the calls that wait in the kernel for a lock on the file.
fn blocked_calls(path: &Path) -> usize {
    let inode = format!(":{} ", fs::metadata(path).expect("there").ino());
    let locks = fs::read_to_string("/proc/locks").expect("Linux lists its locks");
    let waits = |line: &&str| line.contains("->") && line.contains(&inode);
    locks.lines().filter(waits).count()
}

/// Starts an exclusive request, and waits until the kernel lists it as the lock's only waiter.
fn blocked_writer(lock: &FileLock) -> Pending {
    let mut writer = lock.write().into_future();
    let poll = Pin::new(&mut writer).poll(&mut Context::from_waker(Waker::noop()));
    assert!(poll.is_pending());
    wait_at_most(TIMEOUT, "the request blocks", || {
        blocked_calls(lock.path()) == 1
    });
    writer
}

/// Occupies the head of the queue without ever taking the lock, like a frozen process.
fn stuck_head(path: &Path) -> File {
    let head = File::open(leave_queue_file(path)).expect("there");
    let lock = |kind, mode| DescriptorLock::new(&head).kind(kind).try_lock(mode);
    lock(LockKind::Flock, Mode::Write).expect("free");
    lock(
        LockKind::Fcntl {
            start: 0,
            length: 0,
        },
        Mode::Read,
    )
    .expect("free");
    head
}

#[test]
fn waiting_writer_blocks_new_readers_until_it_is_canceled() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let _reader = lock.read().blocking().expect("free");
    let writer = blocked_writer(&lock);
    assert!(is_busy(&lock, Mode::Read));
    drop(writer);
    assert!(!is_busy(&lock, Mode::Read));
}

#[test]
fn repeated_timeouts_share_one_kernel_wait() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let _guard = lock.write().blocking().expect("free");
    drop(blocked_writer(&lock));
    for _ in 0..20 {
        assert!(lock.write().timeout(5 * MS).blocking().is_err());
    }
    wait_at_most(TIMEOUT, "the request blocks", || blocked_calls(&path) == 1);
}

#[test]
fn abandoned_kernel_wait_does_not_make_the_lock_busy() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    for round in 0..50 {
        let guard = lock.write().blocking().expect("free");
        drop((blocked_writer(&lock), guard));
        assert!(!is_busy(&lock, Mode::Write), "round {round}");
    }
}

#[test]
fn writers_exclude_each_other_while_requests_time_out() {
    let (_folder, path) = file();
    let (lock, is_held) = (&FileLock::new(&path), &AtomicBool::new(false));
    let timed = |timeout| lock.write().timeout(timeout);
    thread::scope(|scope| {
        for request in [
            lock.write(),
            lock.try_write(),
            timed(MS / 4),
            timed(MS),
            timed(TIMEOUT),
        ] {
            scope.spawn(move || {
                for _guard in (0..100).filter_map(|_| request.clone().blocking().ok()) {
                    assert!(!is_held.swap(true, Ordering::Relaxed));
                    thread::sleep(MS / 2);
                    is_held.store(false, Ordering::Relaxed);
                }
            });
        }
    });
}

#[test]
fn stuck_queue_does_not_block_a_free_lock() {
    let (_folder, path) = file();
    let _head = stuck_head(&path);
    let lock = FileLock::new(&path);
    assert!(!is_busy(&lock, Mode::Read) && !is_busy(&lock, Mode::Write));
    drop(lock.write().timeout(MS).blocking().expect("free"));
    let untimed = thread::spawn(move || lock.write().blocking().is_ok());
    wait_at_most(TIMEOUT, "the untimed request ends", || {
        untimed.is_finished()
    });
    assert!(untimed.join().expect("no panic"));
}

#[test]
fn queue_of_a_user_without_access_is_ignored() {
    let (_folder, path) = file();
    let lock = FileLock::new(&path);
    let _reader = lock.read().blocking().expect("free");
    let _head = stuck_head(&path);
    if chown(queue_file(&path), Some(65534), Some(65534)).is_err() {
        eprintln!("skipped: only root can change a file's owner");
        return;
    }
    for (mode, is_used) in [(0o644, true), (0o640, false), (0o600, false)] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("own");
        assert_eq!(is_busy(&lock, Mode::Read), is_used, "{mode:o}");
    }
}

#[test]
fn queue_file_has_the_readers_of_the_lock_file() {
    for mode in [0o600, 0o660, 0o644] {
        let (_folder, path) = file();
        let lock = FileLock::new(&path);
        let _guard = lock.write().blocking().expect("free");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("own");
        let _writer = blocked_writer(&lock);
        let queue = fs::metadata(queue_file(&path)).expect("there");
        assert_eq!(queue.mode() & 0o777, mode & 0o444);
    }
}

#[test]
fn other_kinds_of_file_with_the_queue_name_are_ignored() {
    let creators: [fn(&Path) -> bool; 4] = [
        |path| fs::write(path, "").is_ok(),
        |path| fs::create_dir(path).is_ok(),
        |path| symlink("missing", path).is_ok(),
        |path| {
            Command::new("mkfifo")
                .arg("-m444")
                .arg(path)
                .status()
                .is_ok()
        },
    ];
    for create in creators {
        let (folder, path) = file();
        let lock = FileLock::new(&path);
        let guard = lock.write().blocking().expect("free");
        assert!(create(&queue_file(&path)));
        drop((blocked_writer(&lock), guard));
        assert!(!is_busy(&lock, Mode::Write));
        assert_eq!(fs::read_dir(&folder).expect("there").count(), 2);
    }
}

#[test]
fn writer_of_a_program_waits_for_fcntl_readers_and_excludes_fcntl_writers() {
    let (_folder, path) = file();
    fs::write(&path, "#!/bin/sh").expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("own");
    let lock = FileLock::new(&path);
    let fcntl = lock.clone().kind(LockKind::Fcntl {
        start: 3,
        length: 1,
    });
    let reader = fcntl.read().blocking().expect("free");
    assert!(is_busy(&lock, Mode::Write));
    let writer = thread::spawn(move || lock.write().timeout(2 * TIMEOUT).blocking());
    wait_at_most(TIMEOUT, "the request is queued", || {
        queue_file(&path).exists()
    });
    drop(reader);
    wait_at_most(TIMEOUT, "the writer has finished", || writer.is_finished());
    let _guard = writer.join().expect("no panic").expect("granted");
    assert!(is_busy(&fcntl, Mode::Write));
}

#[test]
fn frozen_waiter_does_not_keep_later_waiters_from_the_head() {
    let (_folder, path) = file();
    let frozen = File::open(leave_queue_file(&path)).expect("there");
    for start in [0, 1 << 22] {
        let byte = DescriptorLock::new(&frozen).kind(LockKind::Fcntl { start, length: 1 });
        byte.try_lock(Mode::Read).expect("free");
    }
    let lock = FileLock::new(&path);
    let _guard = lock.try_write().blocking().expect("free");
    drop(blocked_writer(&lock));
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

mod timed {
    use super::*;

    #[test]
    fn overlapping_readers_do_not_starve_a_writer() {
        let (_folder, path) = file();
        let is_over = AtomicBool::new(false);
        let has_read: [AtomicBool; 4] = Default::default();
        thread::scope(|scope| {
            for (number, has_read) in (0_u32..).zip(&has_read) {
                let (lock, is_over) = (FileLock::new(&path), &is_over);
                scope.spawn(move || {
                    thread::sleep(5 * number * MS);
                    while !is_over.load(Ordering::Relaxed) {
                        let guard = lock.read().blocking().expect("granted");
                        has_read.store(true, Ordering::Relaxed);
                        thread::sleep(20 * MS);
                        drop(guard);
                    }
                });
            }
            let lock = FileLock::new(&path);
            wait_at_most(TIMEOUT, "each reader has had the lock", || {
                has_read.iter().all(|flag| flag.load(Ordering::Relaxed))
            });
            let begun = Instant::now();
            for _ in 0..5 {
                drop(lock.write().blocking().expect("granted"));
                let timed = lock.write().timeout(TIMEOUT).blocking();
                drop(timed.expect("granted in time"));
            }
            is_over.store(true, Ordering::Relaxed);
            let elapsed = begun.elapsed();
            assert!(elapsed < Duration::from_secs(20), "{elapsed:?}");
        });
    }
}
