//! Models of path locks. Every guard covers one stored counter, unless two paths are unrelated.

use std::collections::BTreeMap;

use rm_loom::app::{Node, Shared, World};
use rm_net::rwlock::fencing::path::{PathFence, PathMarks};
use rm_net::rwlock::fencing::{HighWaterMark, Refused};

use super::{
    LOST_WRITE, Outcome, REJECTED_HOLDER, STALE_CACHE, assert_fails, assert_passes, require_stale,
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Guide,
    /// The store sees only the token of the path itself.
    NoAncestors,
    /// The store sees no token for the ancestor `/`.
    NoRoot,
    /// Writes are checked at every level, but loads raise no mark.
    LoadsKeepTheMarks,
    /// A load raises an ancestor's mark as if the guard held that ancestor.
    IntentionsRaiseTheMark,
}

#[derive(Debug)]
struct Tree {
    count: u32,
    marks: BTreeMap<Vec<u8>, PathMarks>,
    rule: Rule,
}

impl Tree {
    /// Removes the levels that the rule ignores.
    fn checked(&self, mut fences: Vec<PathFence>) -> Vec<PathFence> {
        fences.retain(|fence| match self.rule {
            Rule::NoAncestors => !fence.is_ancestor,
            Rule::NoRoot => !fence.is_ancestor || fence.path != b"/",
            Rule::Guide | Rule::LoadsKeepTheMarks | Rule::IntentionsRaiseTheMark => true,
        });
        fences
    }

    fn load(&mut self, fences: Vec<PathFence>) -> u32 {
        for fence in self.checked(fences) {
            let marks = self.marks.entry(fence.path.clone()).or_default();
            match self.rule {
                Rule::LoadsKeepTheMarks => {}
                Rule::IntentionsRaiseTheMark => {
                    let raised = HighWaterMark::NONE.raise_for_load(fence.token);
                    marks.mark = marks.mark.max(raised.highest());
                }
                Rule::Guide | Rule::NoAncestors | Rule::NoRoot => {
                    *marks = marks.raise_for_load(&fence);
                }
            }
        }
        self.count
    }

    fn append(&mut self, fences: Vec<PathFence>, loaded: Option<u32>) -> Result<(), Refused> {
        let mut admitted = Vec::new();
        for fence in self.checked(fences) {
            let marks = self.marks.get(&fence.path).copied().unwrap_or_default();
            admitted.push((fence.path.clone(), marks.admit_write(&fence)?));
        }
        self.marks.extend(admitted);

        assert!(loaded.is_none_or(|it| it == self.count), "{LOST_WRITE}");
        self.count += 1;
        Ok(())
    }
}

/// A task, with the path that it locks.
#[derive(Clone, Copy)]
enum Task {
    /// Writes without reading.
    Append(&'static str),
    /// Loads and writes.
    Increment(&'static str),
    /// Loads under a read guard, upgrades, and writes.
    Compact(&'static str),
    /// Like `Cache`, under a write guard that has been downgraded.
    DowngradeAndCache(&'static str),
    /// Loads under a read guard. The value must stay current while the guard is valid.
    Cache(&'static str),
    /// Loads under a read guard.
    Load(&'static str),
}

impl Task {
    async fn run(self, node: Node, tree: Shared<Tree>) -> Outcome {
        let mut guard = match self {
            Self::Append(path) | Self::Increment(path) | Self::DowngradeAndCache(path) => {
                node.path_lock(path).write().await?
            }
            Self::Cache(path) | Self::Compact(path) | Self::Load(path) => {
                node.path_lock(path).read().await?
            }
        };
        if let Self::DowngradeAndCache(_) = self {
            guard.downgrade()?;
        }

        let fences = guard.fences();
        let loaded = match self {
            Self::Append(_) => None,
            _ => Some(tree.send_update(|tree| tree.load(fences)).await),
        };

        if let Self::Compact(_) = self {
            guard.upgrade().await?;
        }

        match self {
            Self::Append(_) | Self::Compact(_) | Self::Increment(_) => {
                let fences = guard.fences();
                let written = tree.send_update(move |tree| tree.append(fences, loaded));
                require_stale(written.await, || guard.is_valid())?;
            }
            Self::Cache(_) | Self::DowngradeAndCache(_) => {
                let is_current = loaded == Some(tree.read_async(|tree| tree.count).await);
                assert!(is_current || !guard.is_valid(), "{STALE_CACHE}");
            }
            Self::Load(_) => {}
        }
        Ok(())
    }
}

fn pair(tasks: [Task; 2]) -> impl Fn(&World, Rule) + Copy {
    move |world, rule| {
        let (count, marks) = Default::default();
        let tree = world.shared("tree", Tree { count, marks, rule });
        for (name, task) in ["first", "second"].into_iter().zip(tasks) {
            let tree = tree.clone();
            let task = async move |node| task.run(node, tree).await;
            world.node(name).spawn(task);
        }
    }
}

#[test]
fn writer_of_an_ancestor_loses_no_write_of_a_descendant() {
    let scenario = pair([Task::Append("a/b"), Task::Increment("a")]);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::NoAncestors, LOST_WRITE);
    assert_fails(scenario, Rule::LoadsKeepTheMarks, LOST_WRITE);
}

#[test]
fn writer_of_a_descendant_loses_no_write_of_an_ancestor() {
    let scenario = pair([Task::Append("a"), Task::Increment("a/b")]);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::NoAncestors, LOST_WRITE);
    assert_fails(scenario, Rule::LoadsKeepTheMarks, LOST_WRITE);
}

#[test]
fn writers_of_the_root_and_a_path_lose_no_write() {
    let scenario = pair([Task::Increment("a"), Task::Increment("/")]);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::NoRoot, LOST_WRITE);
}

#[test]
fn reader_of_an_ancestor_caches_no_stale_value() {
    for paths in [["a/b", "a"], ["a", "/"]] {
        let scenario = pair([Task::Append(paths[0]), Task::Cache(paths[1])]);
        assert_passes(scenario, Rule::Guide);
        assert_fails(scenario, Rule::LoadsKeepTheMarks, STALE_CACHE);
    }
}

#[test]
fn reader_of_a_descendant_caches_no_stale_value() {
    let scenario = pair([Task::Append("a"), Task::Cache("a/b")]);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::LoadsKeepTheMarks, STALE_CACHE);
}

#[test]
fn intention_rejects_no_writer_of_an_unrelated_path() {
    let scenario = pair([Task::Append("a"), Task::Load("b")]);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::IntentionsRaiseTheMark, REJECTED_HOLDER);
}

#[test]
fn upgrade_loses_no_write_of_an_overlapping_path() {
    for paths in [["a", "a"], ["/", "a"], ["a", "/"]] {
        let scenario = pair([Task::Append(paths[0]), Task::Compact(paths[1])]);
        assert_passes(scenario, Rule::Guide);
        assert_fails(scenario, Rule::LoadsKeepTheMarks, LOST_WRITE);
    }
}

#[test]
fn reader_of_an_ancestor_rejects_no_upgraded_guard() {
    let scenario = pair([Task::Compact("a"), Task::Load("/")]);
    assert_passes(scenario, Rule::Guide);
}

#[test]
fn downgraded_guard_caches_no_stale_value() {
    let scenario = pair([Task::Append("/"), Task::DowngradeAndCache("a")]);
    assert_passes(scenario, Rule::Guide);
    assert_fails(scenario, Rule::LoadsKeepTheMarks, STALE_CACHE);
}
