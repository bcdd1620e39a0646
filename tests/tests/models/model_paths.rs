//! Models of tasks that hold one path each and change its mode. A model fails if a task hangs.

use std::error::Error;

use rm_loom::app::{Model, Node, Shared};
use rm_net::AcquireError;

#[derive(Clone, Copy)]
enum Task {
    Read(&'static str),
    Write(&'static str),
    /// Reads, upgrades unless that would deadlock, writes, and downgrades.
    Upgrade(&'static str),
}

impl Task {
    /// Runs the task. All paths of a model overlap, so their guards protect one counter.
    async fn run(self, node: Node, count: Shared<u32>) -> Result<(), Box<dyn Error>> {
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
