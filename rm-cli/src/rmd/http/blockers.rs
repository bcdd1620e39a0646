//! Lists the blockers of each waiting request, from the same wait-for edges as `rmctl why`.

use rm_core::inspect::ResourceView;
use serde::Serialize;

use crate::report::resource::listed_entries;
use crate::report::why::graph::Graph;

/// Maximum number of blockers to list for one request.
const BLOCKERS_SHOWN_MAX: usize = 16;

/// The blockers of one waiting request. Requests and blockers are indexes into the list of entries.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Front {
    /// The waiting request.
    pub(super) entry: usize,
    /// The number of requests that will be served before this one.
    pub(super) older: usize,
    /// The blockers: first the actual and possible holders, then the nearest older requests.
    pub(super) behind: Vec<usize>,
    /// The number of further blockers that are not listed.
    pub(super) more: usize,
}

/// Returns the blockers of each waiting entry, in the order in which the entries will be served.
pub(super) fn of(view: ResourceView) -> Vec<Front> {
    let listed = Vec::from_iter(listed_entries(&view).map(|(index, _)| index));
    let place = |entry: usize| listed.partition_point(|&index| index < entry);

    let Graph { holders, waits, .. } = Graph::new(view);
    let fronts = waits.iter().enumerate().map(|(older, wait)| {
        let holding = wait.holders.iter().map(|&holder| holders[holder].entry);
        let waiting = wait.behind.iter().map(|&ahead| waits[ahead].entry);
        let mut behind: Vec<_> = holding.chain(waiting).map(place).collect();

        let more = behind.len().saturating_sub(BLOCKERS_SHOWN_MAX);
        behind.truncate(BLOCKERS_SHOWN_MAX);
        Front {
            entry: place(wait.entry),
            older,
            behind,
            more,
        }
    });
    fronts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::why::graph::tests::night;

    #[test]
    fn compatible_holder_is_no_blocker_whatever_its_mode_is_called() {
        let mut view = night();
        for entry in &mut view.entries {
            entry.mode = entry.mode.replace("read", "Inspect");
        }

        // The listed entries are the holder, the reader and the writer.
        let fronts = of(view).into_iter();
        let fronts: Vec<_> = fronts
            .map(|front| (front.entry, front.older, front.behind))
            .collect();
        assert_eq!(fronts, [(2, 0, vec![0]), (1, 1, vec![2])]);
    }

    #[test]
    fn blockers_beyond_the_limit_are_only_counted() {
        let mut view = night();
        let holders = vec![view.entries[0].clone(); BLOCKERS_SHOWN_MAX + 2];
        view.entries.extend(holders);
        let front = &of(view)[0];
        assert_eq!((front.behind.len(), front.more), (BLOCKERS_SHOWN_MAX, 3));
    }
}
