//! Benchmark of this crate's file lock against `flock(2)`. It measures the cost of an uncontended
//! lock, and how long a writer waits while readers keep taking the lock.
//!
//! `cargo run --release -p rm-file --example fair`

use std::fs::File;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use rm_file::FileLock;
use rustix::fs::{FlockOperation, flock};

const ROUNDS: u32 = 20_000;
const READERS: u32 = 8;
const HOLD: Duration = Duration::from_millis(50);
const WRITES: usize = 30;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("lock");
    let ours = |path: &Path| FileLock::new(path).write().blocking().map(drop);
    let system = |path: &Path| {
        flock(
            File::create(path).expect("made"),
            FlockOperation::LockExclusive,
        )
    };
    println!(
        "alone: ours {:?}, flock(2) {:?}",
        each(|| drop(ours(&path))),
        each(|| system(&path).expect("locked"))
    );
    let ours = among_readers(
        || drop(FileLock::new(&path).read().blocking().map(hold)),
        || drop(FileLock::new(&path).write().blocking()),
    );
    let system = |how| -> std::io::Result<File> {
        let file = File::create(&path)?;
        flock(&file, how)?;
        Ok(file)
    };
    let theirs = among_readers(
        || drop(system(FlockOperation::LockShared).map(hold)),
        || drop(system(FlockOperation::LockExclusive)),
    );
    println!(
        "writer wait with {READERS} readers, median and maximum: ours {ours:?}, flock(2) {theirs:?}"
    );
    Ok(())
}

fn each(mut f: impl FnMut()) -> Duration {
    let begun = Instant::now();
    (0..ROUNDS).for_each(|_| f());
    begun.elapsed() / ROUNDS
}

fn hold<T>(guard: T) {
    thread::sleep(HOLD);
    drop(guard);
    thread::sleep(HOLD);
}

fn among_readers(read: impl Fn() + Sync, write: impl Fn()) -> (Duration, Duration) {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        for number in 0..READERS {
            let (read, is_over) = (&read, &is_over);
            scope.spawn(move || {
                thread::sleep(2 * HOLD * number / READERS);
                while !is_over.load(Ordering::Relaxed) {
                    read();
                }
            });
        }
        let waits = (0..WRITES).map(|_| {
            thread::sleep(HOLD);
            let begun = Instant::now();
            write();
            begun.elapsed()
        });
        let mut waits: Vec<_> = waits.collect();
        is_over.store(true, Ordering::Relaxed);
        waits.sort_unstable();
        (waits[WRITES / 2], waits[WRITES - 1])
    })
}
