//! The state that all resources of a domain share.
//!
//! This file defines [`DomainContext`]. The other files define state that spans resources:
//! [`timers`], the [`eviction`] policy, lock transactions ([`transaction`], [`transaction_state`]),
//! the reasons for forced releases ([`release_reasons`]), and the progress of a graceful shutdown
//! ([`shutdown_report`]).

pub(super) mod eviction;
pub(super) mod release_reasons;
pub(super) mod shutdown_report;
pub(super) mod timers;
pub(super) mod transaction;
pub(super) mod transaction_state;

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rm_process::Process;
use smallvec::{SmallVec, smallvec};

use self::eviction::CacheBudget;
use self::release_reasons::Reasons;
use self::shutdown_report::WoundUpTypes;
use self::timers::Timers;
use self::transaction_state::DueLooks;
use super::host::Host;
use super::routing::lease_deadline::EndedSessions;
use super::routing::mismatch::ToldCapitals;
use super::routing::routes::Routes;
use super::stats::hot_keys::HotKeys;
use super::stats::observer::Observer;
use super::stats::totals::DomainCounters;
use crate::access::Forbidden;
use crate::cluster::History;
use crate::deadlock::schedule::Patrol;
use crate::effect::{Borrower, Effects};
use crate::id::{Class, Note, Order, PeerId, ResourceKey, Stamp, TypeId};
use crate::inspect::HotResource;
use crate::message::{BLOCKERS_MAX, Blocker, BlockerKind, Blockers, Message, Refusal, Unclaimed};
use crate::owner::Settings;
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::session::packet::Item;
use crate::sync::{AtomicBool, AtomicU64, IS_MODELLED, Mutex, MutexGuard, Ordering};
use crate::time::Time;
use crate::timestamp::HybridClock;

use super::settings::Role;

/// Notes without a label that are kept: more than all modes of the types there are.
const PLAIN_NOTES_MAX: usize = 32;

/// The context that all resources of a domain share.
pub(super) struct DomainContext {
    pub(super) host: Arc<dyn Host>,
    /// The process that created the domain.
    pub(super) process: Process,
    /// Who counts.
    pub(super) observer: Option<Arc<dyn Observer>>,
    pub(super) name: String,
    pub(super) owner_settings: Arc<Settings>,
    pub(super) policies: BTreeMap<TypeId, Policy>,
    pub(super) timers: Arc<Timers>,
    pub(super) priority_max: Duration,
    pub(super) resources_max: usize,
    pub(super) debtor_resources_max: usize,
    pub(super) budget: CacheBudget,
    /// About so many resources have their turn at once.
    pub(super) batch: usize,
    pub(super) role: Mutex<Role>,
    pub(super) routes: Mutex<Routes>,
    /// Of a member's lender: what it is the root of.
    pub(super) tenure: Mutex<Option<Arc<History>>>,
    /// Of a lender: until when it may lend, in nanoseconds.
    pub(super) good_until: AtomicU64,
    /// Somebody had to wait for that.
    pub(super) has_suspended: AtomicBool,
    pub(super) ended: Arc<EndedSessions>,
    pub(super) stamps: Mutex<HybridClock>,
    pub(super) seq: AtomicU64,
    pub(super) is_shut: AtomicBool,
    pub(super) wound_up_types: WoundUpTypes,
    /// Messages of unknown types.
    pub(super) unknown: AtomicU64,
    /// What its owners decided and lost.
    pub(super) tally: DomainCounters,
    /// The notes of requests without a label, one for each mode.
    pub(super) plain_notes: Mutex<SmallVec<[Arc<Note>; 4]>>,
    /// Of which resources credit moves most.
    pub(super) hot_keys: HotKeys,
    /// Why resources were taken away from this node.
    pub(super) reasons: Reasons,
    /// Debtors that may not hear this node.
    pub(super) silent: Silent,
    /// What debtors take the capitals of types for.
    pub(super) told_capitals: ToldCapitals,
    /// Requests that are due to look for a deadlock.
    pub(super) looks: Arc<DueLooks>,
    /// What this node remembers of looks.
    pub(super) patrol: Mutex<Patrol>,
}

/// The debtors that may not hear this node. A resource is told of it where one waits, and when one asks.
#[derive(Debug, Default)]
pub(super) struct Silent {
    peers: Mutex<BTreeSet<PeerId>>,
    count: AtomicU64,
}

impl Silent {
    /// Returns whether that is news.
    pub(super) fn add(&self, debtor: PeerId) -> bool {
        let is_news = self.peers.lock().insert(debtor);
        // Relaxed: what a session brings comes in order, and it asks for itself alone.
        self.count.fetch_add(is_news.into(), Ordering::Relaxed);
        is_news
    }

    /// Returns whether that is news.
    pub(super) fn remove(&self, debtor: PeerId) -> bool {
        let is_news = self.has(debtor) && self.peers.lock().remove(&debtor);
        // Relaxed: as above.
        self.count.fetch_sub(is_news.into(), Ordering::Relaxed);
        is_news
    }

    pub(super) fn has(&self, debtor: PeerId) -> bool {
        // Relaxed: as above.
        self.count.load(Ordering::Relaxed) > 0 && self.peers.lock().contains(&debtor)
    }
}

impl DomainContext {
    /// Returns `true` if the domain belongs to a process that this one was forked from.
    #[inline]
    pub(super) fn is_inherited(&self) -> bool {
        !self.process.is_current()
    }

    /// The place of a request that is made now, and counts as older by `priority`.
    pub(super) fn next_order(&self, class: Class, priority: Duration) -> Order {
        let now = self.host.stamp_now();
        // A forked child can create a lock transaction, although it cannot use it.
        let stamp = if self.is_inherited() {
            Stamp(0)
        } else {
            self.stamps.lock().next(now)
        };
        let shift = priority.min(self.priority_max).as_nanos() as u64;
        Order {
            class,
            stamp: Stamp(stamp.0.saturating_sub(shift)),
            party: self.owner_settings.party,
            // Relaxed: only uniqueness counts.
            seq: self.seq.fetch_add(1, Ordering::Relaxed),
        }
    }

    /// The note of a request that has nothing to say but its mode. All of one mode share it.
    pub(super) fn plain_note(&self, mode: &str) -> Arc<Note> {
        if IS_MODELLED {
            return Note::new(mode, "", &self.name);
        }
        let mut notes = self.plain_notes.lock();
        if let Some(note) = notes.iter().find(|note| note.mode == mode) {
            return Arc::clone(note);
        }
        let note = Note::new(mode, "", &self.name);
        if notes.len() < PLAIN_NOTES_MAX {
            notes.push(Arc::clone(&note));
        }
        note
    }

    /// Answers a message about a resource that cannot be here: a want is refused, a grant goes back, for nobody
    /// here would have it in a book. Returns whether there was anything to answer.
    pub(super) fn turn_away(&self, from: PeerId, item: Item, blockers: Blockers) -> bool {
        let message = match item.message {
            Message::Want(want) => Message::Deny {
                order: want.order,
                version: want.version,
                why: Refusal::Refused,
                blockers,
            },
            Message::Claim(claim) => Message::Unclaimed {
                epoch: claim.epoch,
                old: claim.loan,
                why: Unclaimed::Refused,
            },
            Message::Grant(grant) => Message::Return {
                loan: grant.loan,
                delta: grant.delta,
                fence: 0,
                value: None,
                colour: grant.colour,
            },
            _ => return false,
        };
        let answer = Item {
            message,
            capital: None,
            ..item
        };
        self.host.queue(from, answer);
        self.host.flush(from);
        true
    }

    /// Answers a want or a claim of what its debtor may not have.
    pub(super) fn forbid(&self, from: PeerId, item: Item, why: &Forbidden) {
        let message = match item.message {
            Message::Want(want) => Message::Deny {
                order: want.order,
                version: want.version,
                why: Refusal::NotAllowed,
                blockers: smallvec![why.blocker()],
            },
            Message::Claim(claim) => Message::Unclaimed {
                epoch: claim.epoch,
                old: claim.loan,
                why: Unclaimed::Refused,
            },
            _ => return,
        };
        let answer = Item {
            message,
            capital: None,
            ..item
        };
        self.host.queue(from, answer);
        self.host.flush(from);
    }

    /// A time not long ago, or the present one where spans are measured from it.
    pub(super) fn recent(&self) -> Time {
        match self.observer {
            None => self.host.recent(),
            Some(_) => self.host.now(),
        }
    }

    /// A recall has come.
    pub(super) fn count_recall(&self) {
        self.tally.count_recall();
    }

    /// Names the debtors that are in the way of what is denied: as holders, before those who only asked earlier.
    pub(super) fn name_borrowers<T: ResourceType>(&self, fx: &mut Effects<T>) {
        for Borrower { denial, peer } in fx.take_borrowers().into_iter().rev() {
            let holder = Blocker {
                party: self.host.party(peer).unwrap_or_default(),
                kind: BlockerKind::Holder,
                note: Some(Note::new("", "", &self.host.peer_name(peer))),
                value: None,
            };
            if let Some(blockers) = fx.blockers_mut(denial) {
                blockers.insert(0, holder);
                blockers.truncate(BLOCKERS_MAX);
            }
        }
    }

    /// Counts what the owner of one resource decided, what was lost, and what moved.
    pub(super) fn count<T: ResourceType>(&self, key: &ResourceKey, fx: &mut Effects<T>) {
        let moved = self.tally.count(fx);
        self.hot_keys.count::<T>(key, moved);
    }

    /// The resources of which credit moved most.
    pub(super) fn hottest(&self, prefix: &[u8]) -> Vec<HotResource> {
        self.hot_keys.hottest(prefix)
    }

    pub(super) fn is_shut(&self) -> bool {
        self.is_shut.load(Ordering::Acquire)
    }

    pub(super) fn role(&self) -> Role {
        *self.role.lock()
    }

    /// The epoch under which a root lends.
    pub(super) fn epoch(&self) -> u32 {
        match self.role() {
            Role::Debtor => 0,
            Role::Root { epoch, .. } => epoch,
        }
    }

    pub(super) fn routes(&self) -> MutexGuard<'_, Routes> {
        self.routes.lock()
    }

    pub(super) fn tenure(&self) -> Option<Arc<History>> {
        self.tenure.lock().clone()
    }

    /// Returns whether no membership bounds the time for which this node may lend.
    pub(super) fn lends_for_ever(&self) -> bool {
        // Acquire pairs with the release in `set_good_until`.
        self.good_until.load(Ordering::Acquire) == u64::MAX
    }

    /// Returns whether nothing may be lent at `now`: this root's membership is not known to be good.
    pub(super) fn is_suspended(&self, now: Time) -> bool {
        // Acquire pairs with the release in `set_good_until`.
        now.as_nanos() >= self.good_until.load(Ordering::Acquire)
    }
}
