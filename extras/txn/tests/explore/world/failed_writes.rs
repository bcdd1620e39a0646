//! A model of a disk write that reaches the disk but is reported as failed.
//!
//! The server then sees the old contents and cannot write. Either a later write succeeds and
//! overwrites the failed one, or the process restarts and finds the failed write complete.

use rm_txn::{Effect, InDoubt, Input};

use super::{Push, World};
use crate::disk::Disk;

/// The state of a server whose last write failed.
#[derive(Clone, Debug, Hash)]
pub(super) struct FailedWrite {
    /// The disk contents that the server would find after a restart.
    written: Disk,
    in_doubt: InDoubt,
}

impl World {
    /// Delivers a message that causes a write, which reaches the disk but is reported as failed.
    /// Returns `false` if the message causes no write.
    pub(super) fn deliver_and_fail(&mut self, server: usize, input: Input) -> bool {
        let before = self.nodes[server].1.disk.clone();
        // Discard the input's effects, because a real server does not execute them after a failed
        // write.
        drop(self.effects(server, input));
        let written = self.nodes[server].1.disk.clone();
        if super::print_of(&written) == super::print_of(&before) {
            return false;
        }
        let committed = written.outcomes.keys().copied();
        let mut in_doubt = InDoubt::default();
        in_doubt.on_failed_write(committed.filter(|id| !before.outcomes.contains_key(id)));
        self.change(server, |node| node.disk = before);
        self.restart(server);
        self.change(server, |node| {
            // The server cannot record a new incarnation number on disk, so it resends nothing.
            node.reminders.clear();
            node.failed = Some(FailedWrite { written, in_doubt });
        });
        true
    }

    /// Passes `input` to a server that cannot write. Such a server only answers queries for
    /// transaction outcomes.
    pub(super) fn effects_after_failure(&self, server: usize, input: Input) -> Vec<Effect> {
        let node = &self.nodes[server].1;
        let mut effects = Vec::new();
        if let Input::Message { message, .. } = &input
            && (node.failed.as_ref()).is_some_and(|it| it.in_doubt.may_answer(&message.say))
        {
            let (mut machine, mut disk) = (node.server.clone(), node.disk.clone());
            machine.input(input, &mut disk, &mut effects);
        }
        effects
    }

    /// Adds the two steps that can end a write failure: a later write succeeds, or the server
    /// restarts.
    pub(super) fn recovery_steps(
        &self,
        server: usize,
        name: &dyn Fn(&dyn Fn() -> String) -> String,
        push: &mut Push<'_>,
    ) {
        let Some(failed) = &self.nodes[server].1.failed else {
            return;
        };
        let mut next = self.clone();
        next.change(server, |node| node.failed = None);
        let mut restarted = next.clone();
        next.restart(server);
        push(
            name(&|| format!("{server} overwrites its failed write")),
            next,
        );
        restarted.change(server, |node| node.disk = failed.written.clone());
        restarted.restart(server);
        let text = || format!("{server} restarts and finds its failed write complete");
        push(name(&text), restarted);
    }
}
