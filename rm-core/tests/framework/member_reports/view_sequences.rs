//! An exhaustive test of the short sequences of views that three members can form. The holder never
//! claims its locks, and no lease expires.

use super::cluster::{CLIENT, Cluster};

/// The number of views in the longest sequence.
const VIEWS: usize = 4;

/// A member's part in one view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NotStarted,
    Full,
    Leaving,
    Gone,
}

use Stage::{Full, Gone, Leaving, NotStarted};

impl Stage {
    /// Returns the stages that are possible in the next view.
    fn next(self) -> impl Iterator<Item = Self> {
        let next: &[Self] = match self {
            NotStarted => &[NotStarted, Full],
            Full => &[Full, Leaving, Gone],
            Leaving => &[Leaving, Gone],
            Gone => &[Gone],
        };
        next.iter().copied()
    }
}

/// The stage of each member in one view.
type Stages = [Stage; 3];

fn members_in(view: Stages, stages: &[Stage]) -> Vec<usize> {
    let is_in_stage = |&member: &usize| stages.contains(&view[member]);
    (0..view.len()).filter(is_in_stage).collect()
}

/// Returns the views that can follow `view`. Each differs from `view` and has a member.
fn views_after(view: Stages) -> Vec<Stages> {
    let mut views = Vec::new();
    for first in view[0].next() {
        for second in view[1].next() {
            views.extend(view[2].next().map(|third| [first, second, third]));
        }
    }

    let has_member = |next: &Stages| next.contains(&Full) || next.contains(&Leaving);
    views.retain(|next| *next != view && has_member(next));
    views
}

fn change_to(cluster: &mut Cluster, view: Stages) {
    cluster.leaving = members_in(view, &[Leaving]);
    cluster.change_to(&members_in(view, &[Full, Leaving]));
}

/// Asserts that the locks that member 0 lends in the first view are not free in the last view. The
/// members lose all messages in the view with the index `silent`.
fn assert_locks_stay_held(views: &[Stages], silent: Option<usize>) {
    let mut cluster = Cluster::new();
    change_to(&mut cluster, views[0]);
    let session = cluster.connect(0, CLIENT);
    let held = cluster.names_at(0, "held/", 3);
    for key in &held {
        cluster.borrow(session, key);
    }

    for (index, &view) in views.iter().enumerate().skip(1) {
        if silent == Some(index) {
            let links = (0..3).flat_map(|from| (0..3).map(move |to| (from, to)));
            cluster.cut.extend(links);
        }
        change_to(&mut cluster, view);
        cluster.repair();
    }

    let is_free = held.iter().any(|key| cluster.is_free(key));
    assert!(!is_free, "two holders after {views:?}, silent: {silent:?}");
}

/// Checks `views` and all of its continuations. Returns the number of sequences that end with a root.
fn check_from(views: &[Stages]) -> usize {
    let last = views[views.len() - 1];
    let has_root = last.contains(&Full);
    if has_root {
        for silent in (1..views.len() - 1).map(Some).chain([None]) {
            assert_locks_stay_held(views, silent);
        }
    }

    let mut checked = usize::from(has_root);
    if views.len() < VIEWS {
        for next in views_after(last) {
            let longer = [views, &[next]].concat();
            checked += check_from(&longer);
        }
    }
    checked
}

#[test]
fn no_sequence_of_views_frees_a_held_lock() {
    let first_views = [
        [Full, NotStarted, NotStarted],
        [Full, Full, NotStarted],
        [Full, Full, Full],
    ];
    let checked: usize = first_views.map(|first| check_from(&[first])).iter().sum();
    assert!(checked > 500, "{checked}");
}
