//! A stored counter, and the rules by which programs access it.

use rm_loom::app::{Shared, World};
use rm_net::rwlock::fencing::{HighWaterMark, LastWrite, Refused};

use super::LOST_WRITE;

/// The fencing rule that a program follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// Loads raise the mark, and other reads are compared with the last write.
    Guide,
    /// Like `Guide`, but loads do not raise the mark. This is the first step of an upgrade.
    LoadsKeepTheMark,
    /// All reads are compared with the mark, and never raise it.
    ReadsCompare,
    /// Like `ReadsCompare`, but a read that feeds a write is first admitted as a write.
    ReadsCompareAndWritersRaise,
    /// Tokens are ignored.
    Unfenced,
}

#[derive(Debug, Default)]
struct Row {
    count: u32,
    mark: HighWaterMark,
    last_write: LastWrite,
}

impl Row {
    fn compare_with_mark(&self, token: u64) -> Result<(), Refused> {
        LastWrite(self.mark.highest()).check_read(token)
    }
}

/// One program's connection to the store.
#[derive(Clone)]
pub(super) struct Store {
    row: Shared<Row>,
    rule: Rule,
}

impl Store {
    pub(super) fn new(world: &World, rule: Rule) -> Self {
        let row = world.shared("row", Row::default());
        Self { row, rule }
    }

    /// Returns a connection to the same store for a program that follows `rule`.
    pub(super) fn with_rule(&self, rule: Rule) -> Self {
        let row = self.row.clone();
        Self { row, rule }
    }

    /// Reads the counter for a write or a cache.
    pub(super) async fn load(&self, token: u64) -> Result<u32, Refused> {
        let rule = self.rule;
        let load = move |row: &mut Row| {
            match rule {
                Rule::Guide => row.mark = row.mark.raise_for_load(token),
                Rule::ReadsCompareAndWritersRaise => row.mark = row.mark.admit_write(token)?,
                Rule::ReadsCompare => row.compare_with_mark(token)?,
                Rule::LoadsKeepTheMark | Rule::Unfenced => {}
            }
            Ok(row.count)
        };
        self.row.send_update(load).await
    }

    /// Reads the counter, unless the reader is stale.
    pub(super) async fn read(&self, token: u64) -> Result<u32, Refused> {
        let read = |row: &Row| {
            match self.rule {
                Rule::Guide | Rule::LoadsKeepTheMark => row.last_write.check_read(token)?,
                Rule::ReadsCompare | Rule::ReadsCompareAndWritersRaise => {
                    row.compare_with_mark(token)?;
                }
                Rule::Unfenced => {}
            }
            Ok(row.count)
        };
        self.row.read_async(read).await
    }

    /// Writes `loaded + 1`. Fails the model if the counter no longer has the value `loaded`.
    pub(super) async fn increment(&self, token: u64, loaded: u32) -> Result<(), Refused> {
        self.write(token, Some(loaded)).await
    }

    /// Adds 1 in a single request, which needs no load.
    pub(super) async fn append(&self, token: u64) -> Result<(), Refused> {
        self.write(token, None).await
    }

    async fn write(&self, token: u64, loaded: Option<u32>) -> Result<(), Refused> {
        let rule = self.rule;
        let write = move |row: &mut Row| {
            if rule != Rule::Unfenced {
                row.mark = row.mark.admit_write(token)?;
            }
            if matches!(rule, Rule::Guide | Rule::LoadsKeepTheMark) {
                row.last_write = LastWrite(token);
            }

            assert!(loaded.is_none_or(|it| it == row.count), "{LOST_WRITE}");
            row.count += 1;
            Ok(())
        };
        self.row.send_update(write).await
    }

    /// Returns the true value, for comparison with a cache.
    pub(super) fn count(&self) -> u32 {
        self.row.read(|row| row.count)
    }
}
