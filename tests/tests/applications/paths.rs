//! Models of path locks that take too long without optimization.

use std::error::Error;
use std::process::Command;

use rm_loom::app::{Model, Node, Shared};
use rm_net::AcquireError;

type Outcome = Result<(), Box<dyn Error>>;

/// A task that holds one path and may change its mode. A model fails if a task hangs.
#[derive(Clone, Copy)]
enum Task {
    Read(&'static str),
    Write(&'static str),
    /// Reads, upgrades unless that would deadlock, writes, and downgrades.
    Upgrade(&'static str),
}

impl Task {
    /// Runs the task. All paths of a model overlap, so their guards protect one counter.
    async fn run(self, node: Node, count: Shared<u32>) -> Outcome {
        let mut guard = match self {
            Self::Read(path) | Self::Upgrade(path) => node.path_lock(path).read().await?,
            Self::Write(path) => node.path_lock(path).write().await?,
        };
        let seen = count.read_async(|count| *count).await;

        match self {
            Self::Read(_) => return Ok(()),
            Self::Write(_) => {}
            Self::Upgrade(_) => match guard.upgrade().await {
                Err(AcquireError::WouldDeadlock { .. }) => return Ok(()),
                outcome => outcome?,
            },
        }

        let before = count.send_update(move |count| std::mem::replace(count, seen + 1));
        assert_eq!(before.await, seen, "a writer has intervened");
        Ok(guard.downgrade()?)
    }
}

fn check<const N: usize>(tasks: [Task; N]) {
    Model::lenient().exhaustive().check(move |world| {
        let count = world.shared("count", 0);
        for (name, task) in ["a", "b", "c"].into_iter().zip(tasks) {
            let count = count.clone();
            let task = async move |node| task.run(node, count).await;
            world.node(name).spawn(task);
        }
    });
}

#[test]
fn two_upgrades_of_overlapping_paths_end() {
    for other in ["/", "t", "t/u"] {
        check([Task::Upgrade("t"), Task::Upgrade(other)]);
    }
}

#[test]
fn upgrade_ends_while_a_writer_and_a_reader_of_an_ancestor_wait() {
    check([Task::Upgrade("t"), Task::Write("t"), Task::Read("/")]);
}

#[test]
fn every_seed_finds_the_bug_behind_an_uncontended_path() {
    for seed in 1..=20 {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args([
            "--exact",
            "models::model_paths::uncontended_path_hides_no_bug",
        ]);
        let output = child.env("RM_SEED", seed.to_string()).output().unwrap();

        let text = String::from_utf8_lossy(&output.stdout);
        assert!(text.contains("ok. 1 passed"), "seed {seed}: {text}");
    }
}
