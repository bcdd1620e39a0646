//! A client that takes a snapshot of two objects by reading each of them twice.

use rm_txn::{Effect, Input, ReadRound};

use super::{Push, World, object};

impl World {
    /// Reads the object of `server`. Returns `None` if the read would have to wait.
    pub(super) fn read(&self, server: usize) -> Option<ReadRound> {
        let keys = vec![object()];
        let effects = self.clone().effects(server, Input::Read { token: 0, keys });
        let [
            Effect::Values {
                seen: Ok(seen),
                last_deletion,
                ..
            },
        ] = &effects[..]
        else {
            return None;
        };
        Some(ReadRound {
            versions: seen.iter().map(|seen| seen.version).collect(),
            last_deletion: Some(*last_deletion),
        })
    }

    /// Performs the reader's next read, and restarts the snapshot if the second round differs from
    /// the first.
    pub(super) fn reader_step(
        &self,
        of: [usize; 2],
        name: &dyn Fn(&dyn Fn() -> String) -> String,
        push: &mut Push<'_>,
    ) {
        let server = of[self.seen.len() % 2];
        let Some(round) = (self.seen.len() < 4).then(|| self.read(server)).flatten() else {
            return;
        };
        let length = self.nodes[server].1.disk.log.len();
        let mut next = self.clone();
        if self.seen.len() < 2 {
            next.seen.push((length, round));
        } else if round.repeats(&self.seen[self.seen.len() % 2].1) {
            next.seen.push(self.seen[self.seen.len() % 2].clone());
        } else {
            next.seen.clear();
        }
        push(
            name(&|| format!("the reader sees change {length} at {server}")),
            next,
        );
    }
}
