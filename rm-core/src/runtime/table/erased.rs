//! The interface of a domain's tables, whatever the credit of their resources.

use core::any::Any;
use core::cell::RefCell;
use core::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use crate::cluster::History;
use crate::command::Force;
use crate::credit::Opaque;
use crate::deadlock::follow::{Obstacles, Older, Wait};
use crate::deadlock::{Circle, Look};
use crate::error::PeerMisbehaved;
use crate::id::{NodeId, Order, PeerId, ResourceKey, Token, TypeId};
use crate::inspect::{LongWait, ResourceView, Summary};
use crate::ledger::{Book, Lessee};
use crate::runtime::context::shutdown_report::{Draining, WindUpReport};
use crate::runtime::context::transaction_state::TransactionState;
use crate::runtime::request::hold_check::HoldState;
use crate::runtime::resource::loans::Lent;
use crate::runtime::routing::node_event::NodeEvent;
use crate::runtime::routing::routes::Connect;
use crate::runtime::stats::totals::Totals;
use crate::session::packet::Item;
use crate::time::Time;

/// The tables of all types, whatever their credit: what the wire needs.
pub(in crate::runtime) trait AnyTable:
    AnyInspect + AnyPermit + AnyRelease + AnyWaits + LenderTable + Send + Sync
{
    fn as_any(&self) -> &dyn Any;
    fn deliver(&self, now: Option<Time>, from: PeerId, item: Item) -> Result<(), PeerMisbehaved>;
    /// Hands an event to each resource that it concerns.
    fn on_event(&self, event: NodeEvent<'_>);
    fn holds_over(&self, peer: PeerId) -> u64;
    /// A resource of which somebody holds what was borrowed or claimed over that session.
    fn find_hold_over(&self, peer: PeerId) -> Option<Weak<dyn Connect>>;
    /// Takes back what a debtor has of the resources of one shard. Returns how many there were.
    fn on_debtor_down(&self, shard: usize, peer: PeerId) -> usize;
    fn count_wants(&self, of: Option<PeerId>) -> u64;
    fn doubt_values(&self);
    fn return_values(&self);
    fn needs_epoch(&self) -> bool;
    /// Returns whether anything was used or moved since the last time.
    fn sweep(&self) -> bool;
    fn totals(&self) -> Totals;
    fn type_name(&self) -> &'static str;
    /// The capital of a resource, as this node goes by it.
    fn capital_of(&self, key: &ResourceKey) -> Opaque;
    /// Returns whether the capital of a resource is another than that of the resource `any`, and a debtor that goes by the same says so.
    fn has_own_capital(&self, key: &ResourceKey) -> bool;
    /// The capital of a resource for people.
    fn capital_in_words(&self, key: &ResourceKey) -> String;
    fn shards(&self) -> usize;
    /// Winds up the resources of one shard. Returns how many had anything to say to anybody.
    fn wind_up(&self, shard: usize, order: Order, drain: &Arc<dyn Draining>) -> usize;
    fn wind_up_one(&self, key: &ResourceKey, order: Order, drain: &Arc<dyn Draining>);
    /// Adds what keeps resources, or one, from being wound up.
    fn list_in_the_way(&self, key: Option<&ResourceKey>, report: &mut WindUpReport);
}

/// The name and identity of a peer, as far as its session knows them.
pub type PeerNames<'a> = dyn Fn(PeerId) -> (String, NodeId) + 'a;

/// The filter of inspection: which resources whoever asks may know of.
pub type Visible<'a> = dyn Fn(TypeId, &ResourceKey) -> bool + 'a;

/// The part of a table that inspection uses, whatever the type of its resources.
pub(in crate::runtime) trait AnyInspect {
    /// Up to `limit` visible resources whose name starts with `prefix`, after `after`, in order.
    fn list(
        &self,
        prefix: &[u8],
        after: Option<&ResourceKey>,
        limit: usize,
        is_visible: &Visible<'_>,
    ) -> Vec<Summary>;
    /// The resource, and all its debtors in the order of the entries of their credit: both of the same moment.
    fn show(&self, key: &ResourceKey, names: &PeerNames<'_>)
    -> Option<(ResourceView, Vec<PeerId>)>;
    fn debtors(&self, key: &ResourceKey) -> Vec<PeerId>;
    /// Returns the state of the hold with `token` at this node, and the resource's debtors.
    fn check_hold(&self, key: &ResourceKey, token: u64) -> (HoldState, Vec<PeerId>);
    /// Adds the requests that wait here for resources whose name starts with `prefix`.
    fn waits(
        &self,
        prefix: &[u8],
        names: &PeerNames<'_>,
        longest: &mut Longest,
        is_visible: &Visible<'_>,
    );
}

/// The requests that have waited longest, of those seen so far.
#[derive(Debug)]
pub(in crate::runtime) struct Longest {
    pub(in crate::runtime) now: Time,
    limit: usize,
    pub(in crate::runtime) seen: u64,
    pub(in crate::runtime) waits: Vec<LongWait>,
}

impl Longest {
    pub(in crate::runtime) const fn new(now: Time, limit: usize) -> Self {
        Self {
            now,
            limit,
            seen: 0,
            waits: Vec::new(),
        }
    }

    pub(in crate::runtime) fn add(&mut self, wait: LongWait) {
        self.seen += 1;
        self.waits.push(wait);
        if self.waits.len() >= 2 * self.limit {
            self.trim();
        }
    }

    /// Sorts them, and forgets those that are too many.
    pub(in crate::runtime) fn trim(&mut self) {
        self.waits
            .sort_by_key(|wait| (Reverse(wait.age), wait.order));
        self.waits.truncate(self.limit);
    }
}

/// The part of a table that a change of rules uses, whatever the type of its resources.
pub(in crate::runtime) trait AnyPermit {
    /// Takes back what debtors may not have of the resources of one shard. Returns how many it looked at, and adds those to
    /// `late` whose debtors cannot be told yet.
    fn enforce(&self, shard: usize, late: &mut Vec<ResourceKey>) -> usize;
    /// Enforces the rules for one resource that was late. Returns whether it still is.
    fn enforce_one(&self, key: &ResourceKey) -> bool;
    fn note_beyond_rules(&self, found: &mut BTreeSet<PeerId>);
}

/// The part of a table that forced release uses, whatever the type of its resources.
pub(in crate::runtime) trait AnyRelease {
    fn force(&self, key: &ResourceKey, force: Force, reason: &Arc<str>) -> Lent;
    fn lent(&self, key: &ResourceKey) -> Lent;
}

/// The part of a table that deadlock detection uses, whatever the type of its resources.
pub(in crate::runtime) trait AnyWaits {
    fn in_the_way(&self, from: Option<PeerId>, look: &Look) -> Obstacles<Arc<TransactionState>>;
    fn older(&self, look: &Look, request: Order) -> Older<Arc<TransactionState>>;
    /// A local request that waits.
    fn wait(&self, key: &ResourceKey, token: Token) -> Option<Wait>;
    /// Denies a request that waits in a circle. Returns whether it still waited.
    fn deny_in_circle(&self, key: &ResourceKey, request: Order, circle: &Arc<Circle>) -> bool;
}

/// A look-up of the debtor behind a session or a pseudo debtor.
pub(crate) type Lessees<'a> = RefCell<&'a mut dyn FnMut(PeerId) -> Lessee>;

/// A book that was taken out of a domain.
pub(crate) struct GivenUp {
    pub(crate) type_id: TypeId,
    pub(crate) key: ResourceKey,
    pub(crate) book: Book<Opaque>,
    /// Its loans are one, and whose they were is not told.
    pub(crate) is_collapsed: bool,
}

/// The test whether a resource stays at this member.
pub(crate) type IsMine<'a> = dyn Fn(TypeId, &ResourceKey) -> bool + 'a;

/// The part of a table that a lender uses, whatever the type of its resources.
pub(in crate::runtime) trait LenderTable {
    fn give_up(&self, is_mine: &IsMine<'_>, lessee: &Lessees<'_>, books: &mut Vec<GivenUp>);
    /// Returns whether the book could be read: else all is owed to `unknown`.
    fn open(
        &self,
        key: &ResourceKey,
        book: Book<Opaque>,
        peers: &[PeerId],
        unknown: PeerId,
    ) -> bool;
    /// Opens those of one shard that wait to be. Returns how many it looked at.
    fn open_gathering(&self, now: Time, tenure: &History, shard: usize) -> usize;
    /// Lets the resources of one shard go on. Returns how many there are.
    fn resume(&self, shard: usize) -> usize;
    fn has_doubts(&self) -> bool;
}
