//! A mutual exclusion check. Holders record each entry and exit, and a conflicting entry fails.
//!
//! Each lock has one atomic word that holds the reader count and a writer bit. The clients run in
//! this process, so they share the words regardless of the lock service. Entry and exit cost one
//! atomic operation each, which is included in the measurements of every peer.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::peer::Mode;

const WRITER: u64 = 1 << 63;

/// A checker that tracks the current holders of a fixed number of locks.
#[derive(Debug)]
pub(crate) struct ExclusionChecker {
    words: Vec<AtomicU64>,
}

impl ExclusionChecker {
    pub(crate) fn new(locks: usize) -> Self {
        Self {
            words: (0..locks).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Records that a client has acquired `lock`.
    ///
    /// # Errors
    ///
    /// Fails if another client holds the lock in a conflicting mode.
    pub(crate) fn enter(&self, lock: usize, mode: Mode) -> Result<(), String> {
        // `SeqCst` provides at least the ordering of any lock under test. It costs no more than
        // weaker orderings on the machines that run this benchmark.
        let before = match mode {
            Mode::Read => self.words[lock].fetch_add(1, Ordering::SeqCst) & WRITER,
            Mode::Write => self.words[lock].fetch_or(WRITER, Ordering::SeqCst),
        };
        if before == 0 {
            return Ok(());
        }
        let (who, other) = match (mode, before & WRITER) {
            (Mode::Read, _) => ("a reader", "a writer"),
            (Mode::Write, 0) => ("a writer", "readers"),
            (Mode::Write, _) => ("a writer", "another writer"),
        };
        Err(format!(
            "exclusion violated: {who} entered lock {lock} concurrently with {other}"
        ))
    }

    /// Records that a holder is about to release the lock.
    pub(crate) fn leave(&self, lock: usize, mode: Mode) {
        match mode {
            Mode::Read => self.words[lock].fetch_sub(1, Ordering::SeqCst),
            Mode::Write => self.words[lock].fetch_and(!WRITER, Ordering::SeqCst),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_can_share_a_lock() {
        let checker = ExclusionChecker::new(1);
        assert_eq!(checker.enter(0, Mode::Read), Ok(()));
        assert_eq!(checker.enter(0, Mode::Read), Ok(()));
    }

    #[test]
    fn reader_overlapping_a_writer_is_detected() {
        let checker = ExclusionChecker::new(1);
        assert_eq!(checker.enter(0, Mode::Write), Ok(()));
        let seen = checker.enter(0, Mode::Read).expect_err("a violation");
        assert!(
            seen.contains("a reader entered lock 0 concurrently with a writer"),
            "{seen}"
        );
    }

    #[test]
    fn writer_overlapping_readers_is_detected() {
        let checker = ExclusionChecker::new(1);
        assert_eq!(checker.enter(0, Mode::Read), Ok(()));
        let seen = checker.enter(0, Mode::Write).expect_err("a violation");
        assert!(
            seen.contains("a writer entered lock 0 concurrently with readers"),
            "{seen}"
        );
    }

    #[test]
    fn overlapping_writers_are_detected() {
        let checker = ExclusionChecker::new(1);
        assert_eq!(checker.enter(0, Mode::Write), Ok(()));
        let seen = checker.enter(0, Mode::Write).expect_err("a violation");
        assert!(seen.contains("concurrently with another writer"), "{seen}");
    }

    #[test]
    fn released_lock_causes_no_conflict() {
        let checker = ExclusionChecker::new(2);
        for mode in [Mode::Write, Mode::Read, Mode::Write] {
            assert_eq!(checker.enter(1, mode), Ok(()));
            checker.leave(1, mode);
        }
    }

    #[test]
    fn locks_are_tracked_independently() {
        let checker = ExclusionChecker::new(2);
        assert_eq!(checker.enter(0, Mode::Write), Ok(()));
        assert_eq!(checker.enter(1, Mode::Write), Ok(()));
    }
}
