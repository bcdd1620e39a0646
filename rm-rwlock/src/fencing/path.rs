//! Fencing for path locks.
//!
//! Each path has its own sequence of tokens, so a path guard has one [`PathFence`] for each level,
//! which `PathGuard::fences` returns. The store keeps [`PathMarks`] for each path, and applies the
//! [fencing rule](super) to all levels in one atomic step. For a SQL database, use
//! [`PathStatements`](super::sql::PathStatements).
//!
//! # Examples
//!
//! ```
//! use std::collections::BTreeMap;
//!
//! use rm_net::rwlock::fencing::Refused;
//! use rm_net::rwlock::fencing::path::{PathFence, PathMarks};
//!
//! #[derive(Default)]
//! struct Store(BTreeMap<Vec<u8>, PathMarks>);
//!
//! impl Store {
//!     fn raise_for_load(&mut self, fences: &[PathFence]) {
//!         for fence in fences {
//!             let marks = self.0.entry(fence.path.clone()).or_default();
//!             *marks = marks.raise_for_load(fence);
//!         }
//!     }
//!
//!     fn admit_write(&mut self, fences: &[PathFence]) -> Result<(), Refused> {
//!         let mut admitted = Vec::new();
//!         for fence in fences {
//!             let marks = self.0.get(&fence.path).copied().unwrap_or_default();
//!             admitted.push((fence.path.clone(), marks.admit_write(fence)?));
//!         }
//!         self.0.extend(admitted);
//!         Ok(())
//!     }
//! }
//!
//! # rm_net::framework::runtime::block_on(async {
//! let client = rm_net::Client::in_process();
//! let mut store = Store::default();
//! let late = client.path_lock("users/ann").write().await?.fences();
//! let guard = client.path_lock("users").write().await?;
//!
//! store.raise_for_load(&guard.fences());
//! assert!(store.admit_write(&late).is_err());
//! store.admit_write(&guard.fences())?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! # }).unwrap();
//! ```

pub use rm_core::runtime::PathFence;

use super::{Refused, is_exclusive, reject_below};

/// The two high-water marks of one path. Both start at 0, and never decrease.
///
/// Intention locks do not exclude each other, so they have a separate mark that rejects only a
/// writer of the path itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "stores construct it")]
#[must_use = "stale writes are accepted unless the new marks are stored"]
pub struct PathMarks {
    /// The highest token of a write or load under a guard of this path.
    pub mark: u64,
    /// The highest token for this path of a write or load under a guard of a descendant.
    pub below: u64,
}

impl PathMarks {
    /// Returns marks that reject the conflicting writers before `fence`. The store must save the
    /// marks of all levels before the read, or atomically with it.
    pub fn raise_for_load(mut self, fence: &PathFence) -> Self {
        let raised = if fence.is_ancestor {
            &mut self.below
        } else {
            &mut self.mark
        };
        *raised = fence.token.max(*raised);
        self
    }

    /// Checks one level of a write, and returns the new marks. If all levels admit the write, the
    /// store must save their marks atomically with it.
    ///
    /// # Errors
    ///
    /// Returns [`Refused::Late`] if a later conflicting holder has raised a mark, and
    /// [`Refused::NotExclusive`] if the guard is a reader's.
    pub fn admit_write(self, fence: &PathFence) -> Result<Self, Refused> {
        require_writer(fence)?;
        reject_below(self.mark, fence.token)?;
        if !fence.is_ancestor {
            reject_below(self.below, fence.token)?;
        }
        Ok(self.raise_for_load(fence))
    }
}

/// Rejects the last level of a read guard. The tokens of ancestors are even for writers too.
pub(super) const fn require_writer(fence: &PathFence) -> Result<(), Refused> {
    if fence.is_ancestor || is_exclusive(fence.token) {
        Ok(())
    } else {
        Err(Refused::NotExclusive { token: fence.token })
    }
}
