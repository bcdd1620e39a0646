//! The membership check (census), which detects whether other nodes are in a lockspace.
//!
//! Every node in the lockspace holds the lock `NAME/hosts` in concurrent read mode (CR), so a node
//! is alone if it can convert that lock to exclusive mode (EX). The node keeps EX for as long as it
//! relies on being alone. A joining node waits for CR, so the join cannot complete until the lone
//! node has noticed it or has lost its lease.
//!
//! A node with the Linux rules holds a share of pool B in place of CR, which is a share of pool A.
//! Both conflict with EX. Pool A is therefore free exactly if all members follow the Linux rules.

use core::time::Duration;
use std::sync::{Mutex, MutexGuard};

use rm_core::owner::Precedence;
use rm_core::runtime::{Acquire, AcquireError, Ask, BlockerKind, Holder, WaitMode};
use rm_process::Unpoisoned as _;

use super::events::{EventCount, unless};
use super::rules::ManagerRules;
use crate::credit::{Level, Shares};
use crate::guard::OwnedGuard;
use crate::label::{self, LabelKind};
use crate::lock::DlmLock;
use crate::mode::Mode;

/// How long a membership check (census) waits to reacquire the `NAME/hosts` lock after the lock was
/// lost.
const REACQUIRE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of attempts to check the members' rules while other nodes make the same check.
const CHECKS_MAX: usize = 16;

/// This node's hold on `NAME/hosts`, the lock through which the nodes of a lockspace detect each
/// other.
#[derive(Debug)]
pub(super) struct CensusHold {
    lock: DlmLock,
    rules: ManagerRules,
    /// The guard of the `NAME/hosts` lock. It is `None` while a membership check ([`Census`]) is
    /// using it.
    guard: Mutex<Option<OwnedGuard>>,
}

impl CensusHold {
    /// Acquires `lock` in CR mode. This waits while another node holds the lock in EX mode in order
    /// to remain the lockspace's only member.
    pub(super) async fn acquire(lock: DlmLock, rules: ManagerRules) -> Result<Self, AcquireError> {
        let guard = Mutex::default();
        let hold = Self { lock, rules, guard };
        let guard = hold.request(hold.share(), WaitMode::Forever).await?;
        *hold.guard() = Some(guard);
        Ok(hold)
    }

    /// Returns the share that this node holds as a member.
    const fn share(&self) -> Shares {
        match self.rules {
            ManagerRules::Native => Shares { a: 1, b: 0 },
            ManagerRules::Linux => Shares { a: 0, b: 1 },
        }
    }

    async fn request(&self, shares: Shares, wait: WaitMode) -> Result<OwnedGuard, AcquireError> {
        let mut ask = Ask::new(Level::new(shares, None)).wait_mode(wait);
        ask.options().label = Some(self.rules.label(label::MEMBER));
        let held = Acquire::new(self.lock.handle()?.clone(), ask).await?;
        Ok(OwnedGuard::new(held, Mode::Cr))
    }

    /// Returns `true` if every member of the lockspace is known to follow the Linux rules.
    pub(super) async fn all_follow_linux_rules(&self) -> bool {
        let Ok(resource) = self.lock.handle() else {
            return false;
        };
        let pool_a = Shares {
            b: 0,
            ..*resource.capital()
        };
        let is_linux = |it: &Holder| LabelKind::of(&it.label).follows_linux_rules();
        for _ in 0..CHECKS_MAX {
            let holders = match self.request(pool_a, WaitMode::Try).await {
                Err(AcquireError::Busy { holders }) => holders,
                outcome => return outcome.is_ok(),
            };
            // A member with the Linux rules holds either all of pool A or none of it.
            let is_linux_holder = |one: &Holder| one.kind == BlockerKind::Holder && is_linux(one);
            if holders.iter().any(is_linux_holder) {
                return true;
            }
            if !holders.iter().any(is_linux) {
                break;
            }
        }
        false
    }

    fn guard(&self) -> MutexGuard<'_, Option<OwnedGuard>> {
        self.guard.lock().unpoisoned()
    }

    /// Checks whether other nodes are in the lockspace. `changes` counts the times that a node has
    /// announced that it is joining or has left.
    pub(super) async fn take<'a>(&'a self, changes: &'a EventCount) -> Census<'a> {
        let mut census = Census {
            guard: self.guard().take(),
            hold: self,
            changes,
            seen: changes.get(),
            others_have_noticed: false,
        };
        let Some(guard) = &mut census.guard else {
            return census;
        };
        if !guard.is_valid() {
            // In a cluster, the `NAME/hosts` lock can be lost while this node is still in the
            // lockspace, so reacquire the lock.
            let request = self.request(self.share(), WaitMode::AtMost(REACQUIRE_TIMEOUT));
            if let Ok(new) = request.await {
                *guard = new;
            }
        }
        let conversion = guard.try_convert(Mode::Ex).precedence(Precedence::Classic);
        census.others_have_noticed = match conversion.await {
            Ok(()) => true,
            Err(AcquireError::Busy { holders }) => {
                let is_member = |holder: &Holder| holder.label.starts_with(label::MEMBER);
                !holders.is_empty() && holders.iter().all(is_member)
            }
            Err(_) => false,
        };
        census
    }
}

/// The result of [`Lockspace::census`](super::Lockspace::census).
///
/// If this node is the only member of the lockspace, other nodes cannot complete a join until this
/// value is dropped. Drop it promptly when [`outdated`](Self::outdated) completes.
#[derive(Debug)]
#[must_use = "dropping the census lets other nodes join"]
pub struct Census<'a> {
    guard: Option<OwnedGuard>,
    hold: &'a CensusHold,
    changes: &'a EventCount,
    seen: u64,
    others_have_noticed: bool,
}

impl Census<'_> {
    /// Returns `true` if no other node is in the lockspace, and `false` if one is or may be.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        let guard = self.guard.as_ref();
        guard.is_some_and(|guard| guard.mode() == Mode::Ex && guard.is_valid())
    }

    /// Returns `false` if another node may still believe that it is the only member of the
    /// lockspace.
    ///
    /// The result is `true` only if each other member is known to make joining nodes wait for it.
    /// Any other member notices this node within one second.
    #[must_use]
    pub const fn others_have_noticed(&self) -> bool {
        self.others_have_noticed
    }

    /// Waits until this membership check may be out of date. That happens when a node wants to
    /// join, a node [announces](super::Manager::announce_leave) that it has left, or this node's
    /// lease ends.
    ///
    /// A node that crashes does not announce that it has left the lockspace, so also repeat the
    /// membership check periodically. This method is cancel safe.
    pub async fn outdated(&self) {
        let changed = self.changes.exceeds(self.seen);
        let Some(guard) = &self.guard else {
            return changed.await;
        };
        if guard.mode() == Mode::Ex {
            // Check for waiters first, because `wanted` does not report a request that was already
            // waiting when the guard was converted to EX.
            if !guard.is_wanted() {
                drop(guard.wanted().await);
            }
            return;
        }
        unless(changed, guard.lost()).await;
    }
}

impl Drop for Census<'_> {
    fn drop(&mut self) {
        if let Some(mut guard) = self.guard.take() {
            // If the guard was lost, the next membership check acquires a new guard.
            guard.reduce_to_shares(&self.hold.share(), Mode::Cr);
            *self.hold.guard() = Some(guard);
        }
    }
}
