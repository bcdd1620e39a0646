//! This member's borrower list, which every message to a debtor passes.
//!
//! A debtor is listed at its first loan, with a summary of the resources that it has borrowed. A
//! grant outside the summary widens the summary. The grant is then *held* until another member has
//! recorded the wider summary. Messages about other resources do not wait.
//!
//! A summary shrinks only in a *review*, which compares the summary with the ledgers. A debtor that
//! borrows at least once per lease keeps its recent names, so its grants stop waiting once its
//! summary has merged into prefixes. A quiet or unresponsive debtor keeps only its current loans.
//!
//! # Invariants
//!
//! * Once the list is announced, a loan reaches its debtor only after another member has recorded
//!   an entry that covers the loan. All later entries cover the loan until it has ended.
//! * A narrower summary takes effect here before it is sent, because any member may have recorded
//!   it from then on.
//! * A loan is in its ledger before its message passes the list. A review therefore finds the loan
//!   in the ledger or among the recent names.
//! * The messages about one resource stay in order.
//! * A session knows of each held revocation, so that no renewal overtakes the revocation.
//!
//! **Locks.** The list's lock is taken under a resource's lock, and never the other way around.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use super::host::Host;
use crate::handover::list_log::{ListLog, Reader};
use crate::handover::lists::BorrowerEntry;
use crate::handover::summary::{NameSummary, PATTERNS_MAX};
use crate::id::{Incarnation, PeerId, ResourceKey};
use crate::item::Item;
use crate::message::Message;
use crate::time::Time;
use crate::view::RootId;

/// How long an active debtor's recent names stay in its summary, in leases. That is long enough to
/// fill a summary with one new name per lease.
const RECENT_LEASES: u32 = PATTERNS_MAX as u32 + 1;

/// This member's borrower list.
#[derive(Debug, Default)]
pub struct OwnList {
    listings: BTreeMap<PeerId, ListedSession>,
    /// The listed sessions of each process. A session may start before its predecessor has ended.
    sessions: BTreeSet<(Incarnation, PeerId)>,
    /// The listed sessions, ordered by the time of their next review.
    reviews: BTreeSet<(Time, PeerId)>,
    /// The replication state. `None` until the list is announced in the current view.
    log: Option<ListLog>,
    /// The widenings that no other member has recorded yet, oldest first.
    unrecorded: VecDeque<Widening>,
    lease: Duration,
}

/// The list's record of one session.
#[derive(Debug)]
struct ListedSession {
    party: Incarnation,
    /// The newest entry, which covers every loan of the session.
    entry: BorrowerEntry,
    /// Set while no other member has recorded `entry`.
    pending: Option<PendingEntry>,
    /// The names that were lent since `recent_since`. They survive the next review.
    recent: NameSummary,
    recent_since: Time,
    activity: Activity,
    review_at: Time,
}

/// Whether a debtor has received a loan since its last review.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    Borrowing,
    Quiet,
}

/// The messages that wait until another member has recorded a wider summary.
#[derive(Debug)]
struct PendingEntry {
    /// The newest summary that another member has recorded.
    recorded: NameSummary,
    held: Vec<Item>,
    /// The number of revocations in `held`.
    revocations: usize,
}

/// A change that widened the summary of a session.
#[derive(Debug)]
struct Widening {
    /// The sequence number of the change, or of a later one.
    number: u64,
    at: Time,
    peer: PeerId,
    names: NameSummary,
}

impl OwnList {
    /// Records the loan that `item` makes, if any. Returns `item` if it may be sent now.
    pub(crate) fn admit(&mut self, host: &dyn Host, to: PeerId, item: Item) -> Option<Item> {
        if matches!(item.message, Message::Grant(_) | Message::Claimed(_)) {
            self.note_loan(host, to, &item.key);
        }

        // Hold every message about an unrecorded name, so that none overtakes the grant.
        if !self.unrecorded.is_empty()
            && let Some(listing) = self.listings.get_mut(&to)
            && let Some(pending) = &mut listing.pending
            && listing.entry.names.covers(&item.key)
            && !pending.recorded.covers(&item.key)
        {
            if matches!(item.message, Message::Revoke { .. }) {
                pending.revocations += 1;
                host.on_revocations_held(to, pending.revocations);
            }
            pending.held.push(item);
            return None;
        }
        Some(item)
    }

    fn note_loan(&mut self, host: &dyn Host, peer: PeerId, key: &ResourceKey) {
        let listing = self.listings.entry(peer).or_insert_with(|| {
            let listing = ListedSession::new(host, peer, self.lease);
            self.sessions.insert((listing.party, peer));
            self.reviews.insert((listing.review_at, peer));
            listing
        });

        // Protect the name from a review that has already visited its ledger.
        listing.activity = Activity::Borrowing;
        listing.recent.insert(key);
        if listing.entry.names.covers(key) {
            return;
        }

        // Successors use no list before it is announced, so nothing has to wait until then.
        let recorded = listing.entry.names.clone();
        listing.entry.names.insert(key);
        if self.log.is_none() {
            return;
        }

        listing.pending.get_or_insert(PendingEntry {
            recorded,
            held: Vec::new(),
            revocations: 0,
        });
        let (party, names) = (listing.party, listing.entry.names.clone());
        self.announce(party);
        self.unrecorded.push_back(Widening {
            number: self.log.as_ref().map_or(0, |log| log.end() - 1),
            at: host.now(),
            peer,
            names,
        });
        host.on_borrowers_changed();
    }

    /// Removes a session that has no loans.
    pub(crate) fn remove(&mut self, peer: PeerId) {
        if let Some(listing) = self.listings.remove(&peer) {
            self.sessions.remove(&(listing.party, peer));
            self.reviews.remove(&(listing.review_at, peer));
            self.announce(listing.party);
        }
    }

    /// Makes the review of a session due immediately, because its debtor may have died.
    pub(crate) fn on_unresponsive(&mut self, peer: PeerId) {
        if let Some(listing) = self.listings.get_mut(&peer) {
            listing.activity = Activity::Quiet;
            self.reviews.remove(&(listing.review_at, peer));
            listing.review_at = Time::ZERO;
            self.reviews.insert((listing.review_at, peer));
        }
    }

    fn announce(&mut self, party: Incarnation) {
        let entry = self.entry_of(party);
        if let Some(log) = &mut self.log {
            log.push(party, entry);
        }
    }

    /// Returns the entry that covers the loans of all sessions of `party`, if it has any.
    fn entry_of(&self, party: Incarnation) -> Option<BorrowerEntry> {
        let sessions = (self.sessions).range((party, PeerId(0))..=(party, PeerId(u64::MAX)));
        let entries = sessions.map(|(_, peer)| self.listings[peer].entry.clone());
        entries.reduce(|one, other| BorrowerEntry {
            names: NameSummary::union([&one.names, &other.names]).bounded(),
            ..one
        })
    }

    /// Starts a view, in which the list is not announced yet. Queues all held messages, and returns
    /// the debtors to flush.
    pub fn adopt(&mut self, host: &dyn Host, lease: Duration) -> BTreeSet<PeerId> {
        self.lease = lease;
        self.log = None;
        self.release(host, u64::MAX)
    }

    /// Starts sending the list to `readers`, unless it is already announced.
    pub fn begin(&mut self, readers: impl Iterator<Item = (RootId, Reader)>) {
        if self.log.is_none() {
            let parties: BTreeSet<_> = self.sessions.iter().map(|&(party, _)| party).collect();
            let initial = parties
                .into_iter()
                .filter_map(|party| Some((party, self.entry_of(party)?)));
            self.log = Some(ListLog::new(initial, readers));
        }
    }

    /// Returns the replication state, if the list is announced.
    pub const fn log(&mut self) -> Option<&mut ListLog> {
        self.log.as_mut()
    }

    /// Records that member `from` has all changes before `next`. Queues the messages that waited for
    /// those changes, and returns the debtors to flush.
    pub fn on_ack(&mut self, host: &dyn Host, from: RootId, next: u64) -> BTreeSet<PeerId> {
        let Some(log) = &mut self.log else {
            return BTreeSet::new();
        };
        log.on_ack(from, next);
        let recorded = log.recorded();
        self.release(host, recorded)
    }

    /// Queues the messages that waited for a change before the sequence number `end`.
    fn release(&mut self, host: &dyn Host, end: u64) -> BTreeSet<PeerId> {
        // A session's summary only grows while it is pending, so its last widening counts.
        let count = (self.unrecorded).partition_point(|widening| widening.number < end);
        let widenings = self.unrecorded.drain(..count);
        let newest: BTreeMap<_, _> = widenings.map(|one| (one.peer, one.names)).collect();

        for (&peer, recorded) in &newest {
            if let Some(listing) = self.listings.get_mut(&peer) {
                listing.on_recorded(host, peer, recorded);
            }
        }
        newest.into_keys().collect()
    }

    /// Returns the time since which the oldest widening has waited for an acknowledgment.
    pub fn unrecorded_since(&self) -> Option<Time> {
        self.unrecorded.front().map(|widening| widening.at)
    }

    /// Returns the time at which the next review is due.
    pub fn next_review(&self) -> Option<Time> {
        self.reviews.first().map(|&(at, _)| at)
    }

    /// Returns the next session whose summary should be compared with the ledgers. Only one review
    /// may be in progress.
    pub fn begin_review(&mut self, now: Time) -> Option<PeerId> {
        while self.next_review()? <= now {
            let (_, peer) = self.reviews.pop_first()?;
            let listing = self.listings.get_mut(&peer)?;
            listing.review_at = now.after(self.lease);
            self.reviews.insert((listing.review_at, peer));

            match core::mem::replace(&mut listing.activity, Activity::Quiet) {
                Activity::Quiet => listing.recent = NameSummary::default(),
                Activity::Borrowing
                    if now.since(listing.recent_since) < RECENT_LEASES * self.lease =>
                {
                    continue;
                }
                Activity::Borrowing => {}
            }
            return Some(peer);
        }
        None
    }

    /// Narrows the summary of a session to its recent names and to the resources in `used`, which
    /// include every loan that the ledgers had during the review.
    pub fn finish_review(&mut self, now: Time, peer: PeerId, used: &[ResourceKey]) {
        let Some(listing) = self.listings.get_mut(&peer) else {
            return;
        };
        let names = &mut listing.entry.names;

        // A resource outside the summary was only requested.
        let mut needed = core::mem::take(&mut listing.recent);
        listing.recent_since = now;
        for key in used.iter().filter(|key| names.covers(key)) {
            needed.insert(key);
        }

        // A merge can add names, and a wider summary would need an acknowledgment.
        if listing.pending.is_some() || needed == *names || !names.includes(&needed) {
            return;
        }

        let party = listing.party;
        if needed.is_empty() {
            self.remove(peer);
        } else {
            *names = needed;
            self.announce(party);
        }
    }
}

impl ListedSession {
    fn new(host: &dyn Host, peer: PeerId, lease: Duration) -> Self {
        let now = host.now();
        Self {
            party: host.party(peer).unwrap_or_default(),
            entry: BorrowerEntry {
                node_name: Arc::from(host.peer_name(peer)),
                names: NameSummary::default(),
            },
            pending: None,
            recent: NameSummary::default(),
            recent_since: now,
            activity: Activity::Borrowing,
            review_at: now.after(lease),
        }
    }

    /// Sends the held messages that `recorded` covers.
    fn on_recorded(&mut self, host: &dyn Host, peer: PeerId, recorded: &NameSummary) {
        let Some(pending) = &mut self.pending else {
            return;
        };
        let held = &mut pending.held;
        for item in held.extract_if(.., |item| recorded.covers(&item.key)) {
            let is_revocation = matches!(item.message, Message::Revoke { .. });
            host.queue(peer, item);
            if is_revocation {
                pending.revocations -= 1;
                host.on_revocations_held(peer, pending.revocations);
            }
        }

        pending.recorded = recorded.clone();
        if *recorded == self.entry.names {
            self.pending = None;
        }
    }
}
