//! Per-thread spare lists, so that a small packet needs no allocation. A list per session would cost
//! memory for each idle client.

use core::cell::Cell;
use std::thread::LocalKey;

use rm_core::item::Item;

use super::SessionEffect;

/// Maximum capacity of a list that is kept for reuse.
const CAPACITY_MAX: usize = 16;

thread_local! {
    static SPARE_ITEMS: Cell<Vec<Item>> = const { Cell::new(Vec::new()) };
    static SPARE_EFFECTS: Cell<Vec<SessionEffect>> = const { Cell::new(Vec::new()) };
}

/// The lists of a packet's items.
pub const ITEMS: SpareList<Item> = SpareList(&SPARE_ITEMS);
pub(super) const EFFECTS: SpareList<SessionEffect> = SpareList(&SPARE_EFFECTS);

/// One spare list for each thread. A thread that is exiting has none.
#[derive(Debug)]
pub struct SpareList<T: 'static>(&'static LocalKey<Cell<Vec<T>>>);

impl<T> SpareList<T> {
    /// Returns an empty list with room for `capacity` elements.
    #[inline]
    pub fn take(&self, capacity: usize) -> Vec<T> {
        let mut list = self.0.try_with(Cell::take).unwrap_or_default();
        list.reserve_exact(capacity);
        list
    }

    /// Drops the elements of `list`, and keeps its memory for the next call to `take`.
    #[inline]
    pub fn recycle(&self, mut list: Vec<T>) {
        if (1..=CAPACITY_MAX).contains(&list.capacity()) {
            list.clear();
            let _ = self.0.try_with(|spare| spare.set(list));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_memory_of_a_short_list_is_reused() {
        EFFECTS.recycle(vec![SessionEffect::Heard; CAPACITY_MAX]);
        EFFECTS.recycle(vec![SessionEffect::Heard; CAPACITY_MAX + 1]);
        let list = EFFECTS.take(1);
        assert_eq!((list.len(), list.capacity()), (0, CAPACITY_MAX));
    }
}
