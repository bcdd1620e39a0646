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

/// Returns every different view with a member that can follow `view`.
fn views_after(view @ [a, b, c]: Stages) -> impl Iterator<Item = Stages> {
    let pairs = a.next().flat_map(move |a| b.next().map(move |b| (a, b)));
    let all = pairs.flat_map(move |(a, b)| c.next().map(move |c| [a, b, c]));
    all.filter(move |&next| next != view && !members_in(next, &[Full, Leaving]).is_empty())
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

    let continuations = views_after(last).filter(|_| views.len() < VIEWS);
    let checked = continuations.map(|next| check_from(&[views, &[next]].concat()));
    usize::from(has_root) + checked.sum::<usize>()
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
