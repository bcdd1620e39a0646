//! Detects clients that disagree about a semaphore's limit, and warns them.
//!
//! `slots#2` and `slots#3` are different resources, which are called *siblings* here. They may have
//! different roots, so a root announces each semaphore to all members when it is requested.
//!
//! A root that receives an announcement about a sibling treats its own semaphore as a *suspect*. It
//! periodically asks the suspect's debtors whether they hold units, and announces the result. The
//! debtors are warned if they hold units when a sibling is announced as held, so cached credit
//! causes no warning. A suspect expires when its siblings are no longer announced.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use rm_core::id::{NodeId, ResourceKey, TypeId};
use rm_core::inspect::{Answer, EntryKind, NodeRole, Query};
use rm_core::message::Message;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::Host as _;
use rm_core::session::packet::{Body, Item, SemaphoreNotice};
use rm_core::time::Time;
use rm_process::Unpoisoned as _;
use rm_types::SemaphoreType;
use tokio::sync::Notify;

use super::Server;
use crate::peer::Peer;

const SEMAPHORE: TypeId = SemaphoreType::ID;

/// Interval between two announcements of a suspect.
const INTERVAL: Duration = Duration::from_secs(2);
/// Minimum interval between two announcements of a semaphore that is not a suspect, and the time
/// after which a suspect expires.
const QUIET_TIME: Duration = Duration::from_secs(10);
/// Minimum interval between two announcements that requests for a suspect cause.
const SUSPECT_QUIET_TIME: Duration = Duration::from_millis(500);
/// Maximum number of recorded semaphores. Further ones are announced, but never become suspects.
const KNOWN_MAX: usize = 65_536;
/// Maximum number of semaphores that wait for a check, and that are swept in one [`INTERVAL`].
const DUE_MAX: usize = 4_096;
/// Maximum number of suspects.
const SUSPECTS_MAX: usize = 256;
/// Maximum number of siblings that one announcement affects.
const SIBLINGS_MAX: usize = 16;
/// Maximum number of debtors of one semaphore that are warned.
const WARNED_MAX: usize = 1_024;
/// Number of checks between two pauses. It is well below the size of a peer's out-of-band queue.
const BATCH: usize = 16;
/// The pause for each check, which limits the rate of announcements.
const CHECK_PAUSE: Duration = Duration::from_millis(2);

/// A root's record of its semaphores.
#[derive(Debug)]
pub(super) struct SemaphoreWatch {
    index: Mutex<SemaphoreIndex>,
    /// Notified when a check is due.
    changed: Notify,
    /// Starts the task that runs the checks, at the first request for a semaphore.
    start: Once,
}

impl Default for SemaphoreWatch {
    fn default() -> Self {
        Self {
            index: Mutex::default(),
            changed: Notify::new(),
            start: Once::new(),
        }
    }
}

#[derive(Debug, Default)]
struct SemaphoreIndex {
    /// The semaphores that were recently lent, and when each was last announced.
    known: BTreeMap<ResourceKey, Time>,
    /// The last semaphore that the sweep has visited.
    swept: Option<ResourceKey>,
    /// The suspects, and when a sibling of each was last announced.
    suspects: BTreeMap<ResourceKey, Time>,
    due: BTreeMap<ResourceKey, SemaphoreCheck>,
    /// The last semaphore that was checked. Checks proceed in a cycle, so that none starves.
    checked: Option<ResourceKey>,
}

/// The pending work for one semaphore.
#[derive(Debug, Default)]
struct SemaphoreCheck {
    announces: bool,
    /// The limits of the siblings that were announced as held.
    held_limits: BTreeSet<NonZeroU64>,
}

impl SemaphoreIndex {
    fn check_soon(&mut self, key: &ResourceKey) -> Option<&mut SemaphoreCheck> {
        let has_room = self.due.len() < DUE_MAX || self.suspects.contains_key(key);
        has_room.then(|| self.due.entry(key.clone()).or_default())
    }

    fn announce_soon(&mut self, key: &ResourceKey) {
        if let Some(check) = self.check_soon(key) {
            check.announces = true;
        }
    }

    /// Returns `true` if the request makes an announcement due.
    fn on_request(&mut self, now: Time, key: &ResourceKey) -> bool {
        let quiet_time = match self.suspects.get(key) {
            Some(_) => SUSPECT_QUIET_TIME,
            None => QUIET_TIME,
        };
        let is_due = (self.known.get(key)).is_none_or(|at| now.since(*at) >= quiet_time);
        if is_due {
            self.announce_soon(key);
        }
        is_due
    }

    /// Makes the known siblings of `key` suspects, and schedules their checks.
    fn on_announced(&mut self, now: Time, key: &ResourceKey, notice: SemaphoreNotice) {
        let Some((name, limit)) = SemaphoreType::split(key) else {
            return;
        };

        // No sibling sorts before the one with the limit 1.
        let Some(first) = SemaphoreType::join(name, NonZeroU64::MIN) else {
            return;
        };
        let is_sibling = |candidate: &&ResourceKey| {
            SemaphoreType::split(candidate)
                .is_some_and(|(same, other)| same == name && other != limit)
        };
        let nearby = self.known.range(first..).take(SIBLINGS_MAX + 1);
        let siblings = nearby.map(|(key, _)| key).filter(is_sibling);

        for sibling in siblings.cloned().collect::<Vec<_>>() {
            let is_new = !self.suspects.contains_key(&sibling);
            if is_new && self.suspects.len() >= SUSPECTS_MAX {
                continue;
            }
            self.suspects.insert(sibling.clone(), now);
            if is_new {
                self.announce_soon(&sibling);
            }

            if notice == SemaphoreNotice::Held
                && let Some(check) = self.check_soon(&sibling)
                && check.held_limits.len() < SIBLINGS_MAX
            {
                check.held_limits.insert(limit);
            }
        }
    }

    fn next_due(&mut self) -> Option<(ResourceKey, SemaphoreCheck)> {
        let next = self.due.range(after(self.checked.as_ref())).next();
        let key = next.or(self.due.first_key_value())?.0.clone();
        self.checked = Some(key.clone());
        self.due.remove_entry(&key)
    }

    /// Schedules the suspects. Returns the next semaphores to forget unless they are still lent.
    fn on_interval(&mut self, now: Time) -> Vec<ResourceKey> {
        self.suspects.retain(|_, at| now.since(*at) < QUIET_TIME);
        for key in self.suspects.keys() {
            self.due.entry(key.clone()).or_default().announces = true;
        }

        let next = self.known.range(after(self.swept.as_ref()));
        let next: Vec<_> = next.take(DUE_MAX).collect();
        self.swept = next.get(DUE_MAX - 1).map(|(key, _)| (*key).clone());
        let is_old = |(_, at): &(&ResourceKey, &Time)| now.since(**at) >= QUIET_TIME;
        let old = next.into_iter().filter(is_old);
        old.map(|(key, _)| key.clone()).collect()
    }
}

/// Returns the range of all names after `key`.
fn after(key: Option<&ResourceKey>) -> (Bound<&ResourceKey>, Bound<&ResourceKey>) {
    (
        key.map_or(Bound::Unbounded, Bound::Excluded),
        Bound::Unbounded,
    )
}

impl Server {
    fn semaphores(&self) -> MutexGuard<'_, SemaphoreIndex> {
        self.semaphores.index.lock().unpoisoned()
    }

    /// Returns the semaphore that `item` requests or claims, if this server is a root.
    pub(super) fn requested_semaphore(&self, item: &Item) -> Option<ResourceKey> {
        let is_watched = item.type_id == SEMAPHORE
            && matches!(item.message, Message::Want(_) | Message::Claim(_))
            && self.role != NodeRole::Relay;
        is_watched.then(|| item.key.clone())
    }

    /// Records that a debtor's request or claim for a semaphore has been delivered.
    pub(super) fn on_semaphore_request(self: &Arc<Self>, now: Time, key: &ResourceKey) {
        self.semaphores.start.call_once(|| {
            let watch = Arc::clone(self).watch_semaphores();
            self.context.executor.spawn(watch);
        });
        if self.semaphores().on_request(now, key) {
            self.semaphores.changed.notify_one();
        }
    }

    /// Handles an announcement from a member, which may be this server.
    pub(crate) fn on_semaphore_announced(&self, key: &ResourceKey, notice: SemaphoreNotice) {
        let now = self.context.now();
        self.semaphores().on_announced(now, key, notice);
        self.semaphores.changed.notify_one();
    }

    /// Passes a warning to the debtors of `key` that may know about the sibling.
    pub(crate) fn warn_of_other_limit(&self, key: &ResourceKey, other: NonZeroU64) {
        let sibling = SemaphoreType::split(key);
        let sibling = sibling.and_then(|(name, _)| SemaphoreType::join(name, other));
        let (Some(sibling), Some(domain)) = (sibling, self.context.domain()) else {
            return;
        };

        for id in domain.debtors(SEMAPHORE, key).into_iter().take(WARNED_MAX) {
            if let Some(peer) = self.context.peers.get(id)
                && self.may_lock(&peer, SEMAPHORE, &sibling)
            {
                let notice = SemaphoreNotice::OtherLimit(other);
                peer.send_out_of_band(Body::Semaphore(key.clone(), notice));
            }
        }
    }

    /// Runs a root's checks until the server has stopped.
    async fn watch_semaphores(self: Arc<Self>) {
        let mut interval = tokio::time::interval(INTERVAL);
        interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let is_idle = self.semaphores().known.is_empty();
            tokio::select! {
                () = self.semaphores.changed.notified() => self.check_semaphores().await,
                _ = interval.tick(), if !is_idle => self.sweep_semaphores(),
                () = self.context.ended.cancelled() => return,
            }
        }
    }

    fn sweep_semaphores(&self) {
        let mut unused = self.semaphores().on_interval(self.context.now());
        unused.retain(|key| !self.is_lent(key));

        let mut index = self.semaphores();
        for key in unused {
            index.known.remove(&key);
        }
        self.semaphores.changed.notify_one();
    }

    fn is_lent(&self, key: &ResourceKey) -> bool {
        let domain = self.context.domain();
        domain.is_some_and(|domain| !domain.debtors(SEMAPHORE, key).is_empty())
    }

    /// Runs one batch of checks.
    async fn check_semaphores(self: &Arc<Self>) {
        let mut members = None;
        let mut pause = Duration::ZERO;
        for _ in 0..BATCH {
            let Some((key, check)) = self.semaphores().next_due() else {
                break;
            };
            pause += CHECK_PAUSE;
            let Some(notice) = self.usage_of(&key).await else {
                continue;
            };

            if notice == SemaphoreNotice::Held {
                for other in check.held_limits {
                    let now = self.context.now();
                    self.context.warn_of_limit(now, &key, other);
                    self.warn_of_other_limit(&key, other);
                }
            }
            if check.announces {
                let members = members.get_or_insert_with(|| self.other_members());
                self.announce_semaphore(&key, notice, members);
            }
        }

        if !pause.is_zero() {
            tokio::time::sleep(pause).await;
            self.semaphores.changed.notify_one();
        }
    }

    /// Returns how a semaphore is used, or `None` if it is not lent. Asks the debtors only about a
    /// suspect.
    async fn usage_of(self: &Arc<Self>, key: &ResourceKey) -> Option<SemaphoreNotice> {
        if !self.is_lent(key) {
            return None;
        }
        if !self.semaphores().suspects.contains_key(key) {
            return Some(SemaphoreNotice::Lent);
        }

        let (type_id, key) = (SEMAPHORE, key.clone());
        let Answer::Show(Some(view)) = self.answer(None, Query::Show { type_id, key }).await else {
            return None;
        };
        let is_held = view
            .entries
            .iter()
            .any(|entry| entry.kind == EntryKind::Holds);
        Some(if is_held {
            SemaphoreNotice::Held
        } else {
            SemaphoreNotice::Lent
        })
    }

    fn announce_semaphore(
        &self,
        key: &ResourceKey,
        notice: SemaphoreNotice,
        members: &[Arc<Peer>],
    ) {
        let mut index = self.semaphores();
        if index.known.len() < KNOWN_MAX || index.known.contains_key(key) {
            index.known.insert(key.clone(), self.context.now());
        }
        drop(index);

        self.on_semaphore_announced(key, notice);
        for member in members {
            member.send_out_of_band(Body::Semaphore(key.clone(), notice));
        }
    }

    /// Returns the sessions in which the other members borrow from this one.
    fn other_members(&self) -> Vec<Arc<Peer>> {
        let Some(view) = self.view().filter(|view| view.members().len() > 1) else {
            return Vec::new();
        };

        let mut nodes: BTreeSet<NodeId> = view
            .members()
            .iter()
            .map(|member| member.id().node)
            .collect();
        nodes.remove(&self.context.incarnation.node);
        let mut peers = self.context.peers.all();
        peers.retain(|peer| {
            nodes.contains(&peer.incarnation.node) && self.check_member(peer).is_ok()
        });
        peers
    }
}
