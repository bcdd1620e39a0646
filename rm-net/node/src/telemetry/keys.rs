//! A per-thread cache of the metric keys that requests use. Building a key allocates and hashes, even
//! if no recorder is installed.

use std::cell::RefCell;
use std::rc::Rc;

use metrics::{Key, Label};

use super::names::Metric;

/// A metric's name, and the values of its labels. Unused values are empty.
type KeyTexts = [&'static str; 4];

thread_local! {
    /// At most one key for each combination of metric, type, mode and outcome that was used.
    static KEYS: RefCell<Vec<(KeyTexts, Rc<Key>)>> = const { RefCell::new(Vec::new()) };
}

/// Returns the key of `metric`, given the values of its labels.
pub(super) fn key(metric: &Metric, values: [&'static str; 3]) -> Rc<Key> {
    let texts = [metric.name, values[0], values[1], values[2]];
    let build = || {
        let labels = metric.labels.iter().zip(values);
        let labels = labels.map(|(name, value)| Label::from_static_parts(name, value));
        Rc::new(Key::from_parts(metric.name, labels.collect::<Vec<_>>()))
    };
    let cached = KEYS.try_with(|keys| {
        let mut keys = keys.borrow_mut();
        // Equal texts at different addresses only cost another entry.
        let is_same = |known: &KeyTexts| known.iter().zip(texts).all(|(a, b)| std::ptr::eq(*a, b));
        let place = keys.iter().position(|(known, _)| is_same(known));
        let place = place.unwrap_or_else(|| {
            keys.push((texts, build()));
            keys.len() - 1
        });
        Rc::clone(&keys[place].1)
    });
    // A thread that is exiting may still release a guard.
    cached.unwrap_or_else(|_| build())
}
