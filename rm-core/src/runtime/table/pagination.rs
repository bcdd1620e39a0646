//! Pagination of resource listings, sorted by name.
//!
//! A table is unordered, so finding the first names after a given name requires a full scan. To
//! avoid one scan per page, each scan collects the names for many pages and caches those that the
//! current page does not need. Listing `n` resources then takes a few scans instead of `n / page`.
//!
//! Only names are cached. The details of each resource are looked up when its page is requested. A
//! resource created during a listing may be missing from it. Requesting the same page again
//! triggers a new scan.
//!
//! **Limits.** The cache holds at most [`CURSORS_MAX`] listings of [`PAGES_AHEAD`] pages each. A
//! listing expires after [`CURSOR_LIFETIME`].

use core::time::Duration;

use crate::id::ResourceKey;
use crate::sync::Mutex;
use crate::time::Time;

/// The number of pages of names that one scan collects.
const PAGES_AHEAD: usize = 256;
/// Maximum number of cached listings. A further listing replaces the oldest.
const CURSORS_MAX: usize = 4;
/// How long the result of a scan is reused.
const CURSOR_LIFETIME: Duration = Duration::from_secs(10);

/// The cursors of the paginated listings that are in progress on one table.
#[derive(Debug, Default)]
pub(in crate::runtime) struct ListCursors(Mutex<Vec<ListCursor>>);

/// The cached resource names for the next pages of a listing.
#[derive(Debug)]
pub(in crate::runtime) struct ListCursor {
    prefix: Vec<u8>,
    /// The last name of the previous page.
    after: Option<ResourceKey>,
    /// The names in descending order, so the next one is at the end.
    names: Vec<ResourceKey>,
    /// Whether more names follow those in `names`.
    is_cut: bool,
    scanned_at: Time,
}

impl ListCursors {
    /// Takes the cursor that continues after the name `after`, if one is cached and has not
    /// expired.
    pub(crate) fn take(&self, now: Time, prefix: &[u8], after: &ResourceKey) -> Option<ListCursor> {
        let mut cursors = self.0.lock();
        let continues =
            |cursor: &ListCursor| cursor.after.as_ref() == Some(after) && cursor.prefix == prefix;
        let index = cursors.iter().position(continues)?;
        let cursor = cursors.swap_remove(index);
        drop(cursors);

        Some(cursor).filter(|cursor| cursor.is_fresh(now))
    }

    /// Caches a cursor for the next page, which starts after the name `after`.
    pub(crate) fn keep(&self, mut cursor: ListCursor, after: ResourceKey) {
        cursor.after = Some(after);

        let mut cursors = self.0.lock();
        let oldest = (0..cursors.len()).min_by_key(|&index| cursors[index].scanned_at);
        let oldest = oldest.filter(|_| cursors.len() >= CURSORS_MAX);
        let former = oldest.map(|index| cursors.swap_remove(index));
        cursors.push(cursor);
        drop(cursors);

        // The cursor may have many names, so drop it after releasing the lock.
        drop(former);
    }

    /// Discards expired cursors.
    pub(super) fn tidy(&self, now: Time) {
        // A cursor may have many names, so `expired` keeps it until the lock is released.
        let mut expired = Vec::new();
        let mut cursors = self.0.lock();
        while let Some(index) = cursors.iter().position(|cursor| !cursor.is_fresh(now)) {
            expired.push(cursors.swap_remove(index));
        }
        drop(cursors);
    }
}

impl ListCursor {
    /// Returns the next name, or `None` if no cached names remain.
    pub(crate) fn next(&mut self) -> Option<ResourceKey> {
        self.names.pop()
    }

    /// Puts back the name that was taken last.
    pub(crate) fn put_back(&mut self, name: ResourceKey) {
        self.names.push(name);
    }

    /// Returns `true` if the scan found more names than it kept.
    pub(crate) const fn is_cut(&self) -> bool {
        self.is_cut
    }

    fn is_fresh(&self, now: Time) -> bool {
        now.since(self.scanned_at) < CURSOR_LIFETIME
    }
}

/// A scan over all names that keeps the first ones in sort order.
#[derive(Debug)]
pub(in crate::runtime) struct NameScan<'a> {
    prefix: &'a [u8],
    after: Option<&'a ResourceKey>,
    /// Maximum number of names in the result.
    limit: usize,
    names: Vec<ResourceKey>,
    /// The cutoff. Names that sort at or after it are skipped, because enough earlier names have
    /// been found.
    cutoff: Option<ResourceKey>,
}

impl<'a> NameScan<'a> {
    /// Creates a scan for a listing with `page` entries per page.
    pub(crate) const fn new(prefix: &'a [u8], after: Option<&'a ResourceKey>, page: usize) -> Self {
        Self {
            prefix,
            after,
            limit: page.saturating_mul(PAGES_AHEAD),
            names: Vec::new(),
            cutoff: None,
        }
    }

    /// Adds a name to the scan.
    pub(crate) fn add(&mut self, name: &ResourceKey) {
        let is_after_start = self.after.is_none_or(|after| name > after);
        let is_before_cutoff = self.cutoff.as_ref().is_none_or(|cutoff| name < cutoff);
        if !(is_after_start && is_before_cutoff && name.as_bytes().starts_with(self.prefix)) {
            return;
        }

        self.names.push(name.clone());

        // Trimming only at twice the limit keeps the average cost per name constant.
        if self.names.len() >= 2 * self.limit {
            self.trim();
        }
    }

    /// Discards the names beyond the limit.
    fn trim(&mut self) {
        if self.names.len() > self.limit {
            let (_, cutoff, _) = self.names.select_nth_unstable(self.limit);
            self.cutoff = Some(cutoff.clone());
            self.names.truncate(self.limit);
        }
    }

    /// Finishes the scan after all names have been added, and returns a cursor over the result.
    pub(crate) fn finish(mut self, now: Time) -> ListCursor {
        self.trim();
        self.names.sort_unstable_by(|a, b| b.cmp(a));

        ListCursor {
            prefix: self.prefix.to_vec(),
            after: self.after.cloned(),
            names: self.names,
            is_cut: self.cutoff.is_some(),
            scanned_at: now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> ResourceKey {
        ResourceKey::new(format!("x{number:06}").as_bytes()).expect("a name")
    }

    fn walk(count: usize, after: Option<&ResourceKey>) -> ListCursor {
        let mut inspect = NameScan::new(b"x", after, 1);
        // Shuffle the names. 7 is coprime with the counts used below.
        (0..count).for_each(|number| inspect.add(&name(number * 7 % count)));
        inspect.finish(Time::ZERO)
    }

    #[test]
    fn scan_returns_first_names_sorted_regardless_of_input_order() {
        let mut found = walk(10 * PAGES_AHEAD, Some(&name(4)));
        assert!(found.is_cut());
        for number in 5..5 + PAGES_AHEAD {
            assert_eq!(found.next(), Some(name(number)));
        }
        assert_eq!(found.next(), None);
        assert!(!walk(PAGES_AHEAD, None).is_cut());
    }

    #[test]
    fn cursor_resumes_once_and_only_at_its_position() {
        let walks = ListCursors::default();
        walks.keep(walk(100, None), name(3));
        assert!(walks.take(Time::ZERO, b"x", &name(4)).is_none());
        assert!(walks.take(Time::ZERO, b"", &name(3)).is_none());
        assert!(walks.take(Time::ZERO, b"x", &name(3)).is_some());
        assert!(walks.take(Time::ZERO, b"x", &name(3)).is_none());
    }

    #[test]
    fn expired_and_excess_cursors_are_discarded() {
        let walks = ListCursors::default();
        for number in 0..2 * CURSORS_MAX {
            walks.keep(walk(100, None), name(number));
        }
        assert_eq!(walks.0.lock().len(), CURSORS_MAX);
        walks.tidy(Time::ZERO.after(CURSOR_LIFETIME));
        assert_eq!(walks.0.lock().len(), 0);
    }
}
