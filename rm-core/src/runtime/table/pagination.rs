//! Pagination: lists that are read a page at a time, by name.
//!
//! The resources of a table stand in no order, so the first names after a given one are found by a look at all of them. Whoever
//! reads page after page would pay for that look each time. So one look finds the names of many pages, and what the present page
//! does not need of them is kept for the next: a list of `n` resources costs a few looks, not `n / page`.
//!
//! Only names are kept; what is said of each is looked up for its page. A name that comes up while a list is being read may be
//! missing in it. Whoever asks for the same page again gets a fresh look.
//!
//! **Bound.** [`WALKS_MAX`] lists of [`PAGES_AHEAD`] pages of names, for [`GOOD_FOR`].

use core::time::Duration;

use crate::id::ResourceKey;
use crate::sync::Mutex;
use crate::time::Time;

/// One look finds the names of so many pages.
const PAGES_AHEAD: usize = 256;
/// So many lists are read at once without a further look; a further one takes the place of the oldest.
const WALKS_MAX: usize = 4;
/// After so long there is a further look.
const GOOD_FOR: Duration = Duration::from_secs(10);

/// The lists of one table that are being read.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Walks(Mutex<Vec<ListCursor>>);

/// The names that come next in a list.
#[derive(Debug)]
pub(in crate::runtime) struct ListCursor {
    prefix: Vec<u8>,
    /// The last name of the page before.
    after: Option<ResourceKey>,
    /// The last one comes next.
    names: Vec<ResourceKey>,
    /// There are more behind them.
    is_cut: bool,
    looked_at: Time,
}

impl Walks {
    /// The list that goes on after that name, if it is being read.
    pub(in crate::runtime) fn take(
        &self,
        now: Time,
        prefix: &[u8],
        after: &ResourceKey,
    ) -> Option<ListCursor> {
        let mut walks = self.0.lock();
        let is_it = |walk: &ListCursor| walk.after.as_ref() == Some(after) && walk.prefix == prefix;
        let place = walks.iter().position(is_it)?;
        let walk = walks.swap_remove(place);
        drop(walks);
        Some(walk).filter(|walk| walk.is_good(now))
    }

    /// Keeps a list for the next page, which is the one after that name.
    pub(in crate::runtime) fn keep(&self, mut walk: ListCursor, after: ResourceKey) {
        walk.after = Some(after);
        let mut walks = self.0.lock();
        let oldest = || {
            let ages = walks.iter().enumerate();
            ages.min_by_key(|(_, walk)| walk.looked_at)
                .map(|(place, _)| place)
        };
        let place = oldest().filter(|_| walks.len() >= WALKS_MAX);
        let former = place.map(|place| walks.swap_remove(place));
        walks.push(walk);
        drop(walks);
        // Many names are not dropped under the lock.
        drop(former);
    }

    /// Forgets those that nobody goes on with.
    pub(super) fn tidy(&self, now: Time) {
        let mut over = Vec::new();
        let mut walks = self.0.lock();
        while let Some(place) = walks.iter().position(|walk| !walk.is_good(now)) {
            over.push(walks.swap_remove(place));
        }
        drop(walks);
    }
}

impl ListCursor {
    /// The next name; `None`: there is none that is known.
    pub(in crate::runtime) fn next(&mut self) -> Option<ResourceKey> {
        self.names.pop()
    }

    /// Puts back what was taken last.
    pub(in crate::runtime) fn put_back(&mut self, name: ResourceKey) {
        self.names.push(name);
    }

    /// Returns whether there are more names than were known.
    pub(in crate::runtime) const fn is_cut(&self) -> bool {
        self.is_cut
    }

    fn is_good(&self, now: Time) -> bool {
        now.since(self.looked_at) < GOOD_FOR
    }
}

/// A look at all names: it keeps the first ones.
#[derive(Debug)]
pub(in crate::runtime) struct NameScan<'a> {
    prefix: &'a [u8],
    after: Option<&'a ResourceKey>,
    most: usize,
    names: Vec<ResourceKey>,
    /// None behind this one is among the first.
    last: Option<ResourceKey>,
}

impl<'a> NameScan<'a> {
    /// For a list in pages of that length.
    pub(in crate::runtime) const fn new(
        prefix: &'a [u8],
        after: Option<&'a ResourceKey>,
        page: usize,
    ) -> Self {
        Self {
            prefix,
            after,
            most: page.saturating_mul(PAGES_AHEAD),
            names: Vec::new(),
            last: None,
        }
    }

    /// Here is one.
    pub(in crate::runtime) fn add(&mut self, name: &ResourceKey) {
        let is_past = self.after.is_none_or(|after| name > after);
        let is_near = self.last.as_ref().is_none_or(|last| name < last);
        if !(is_past && is_near && name.as_bytes().starts_with(self.prefix)) {
            return;
        }
        self.names.push(name.clone());
        if self.names.len() >= 2 * self.most {
            self.trim();
        }
    }

    /// Forgets those that are too many.
    fn trim(&mut self) {
        if self.names.len() > self.most {
            let (_, last, _) = self.names.select_nth_unstable(self.most);
            self.last = Some(last.clone());
            self.names.truncate(self.most);
        }
    }

    /// Ends the scan, after all names were seen, and returns the cursor over them.
    pub(in crate::runtime) fn finish(mut self, now: Time) -> ListCursor {
        self.trim();
        self.names.sort_unstable_by(|one, other| other.cmp(one));
        ListCursor {
            prefix: self.prefix.to_vec(),
            after: self.after.cloned(),
            names: self.names,
            is_cut: self.last.is_some(),
            looked_at: now,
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
        let mut look = NameScan::new(b"x", after, 1);
        // In no order: 7 has no divisor in common with the counts below.
        (0..count).for_each(|number| look.add(&name(number * 7 % count)));
        look.finish(Time::ZERO)
    }

    #[test]
    fn a_look_finds_the_first_names_in_order_whatever_order_they_come_in() {
        let mut found = walk(10 * PAGES_AHEAD, Some(&name(4)));
        assert!(found.is_cut());
        for number in 5..5 + PAGES_AHEAD {
            assert_eq!(found.next(), Some(name(number)));
        }
        assert_eq!(found.next(), None);
        assert!(!walk(PAGES_AHEAD, None).is_cut());
    }

    #[test]
    fn a_list_goes_on_once_and_only_where_it_ended() {
        let walks = Walks::default();
        walks.keep(walk(100, None), name(3));
        assert!(walks.take(Time::ZERO, b"x", &name(4)).is_none());
        assert!(walks.take(Time::ZERO, b"", &name(3)).is_none());
        assert!(walks.take(Time::ZERO, b"x", &name(3)).is_some());
        assert!(walks.take(Time::ZERO, b"x", &name(3)).is_none());
    }

    #[test]
    fn lists_that_are_old_or_too_many_are_forgotten() {
        let walks = Walks::default();
        for number in 0..2 * WALKS_MAX {
            walks.keep(walk(100, None), name(number));
        }
        assert_eq!(walks.0.lock().len(), WALKS_MAX);
        walks.tidy(Time::ZERO.after(GOOD_FOR));
        assert_eq!(walks.0.lock().len(), 0);
    }
}
