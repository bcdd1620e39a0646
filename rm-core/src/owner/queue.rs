//! The requests that wait at one owner, in their order.
//!
//! A short queue is searched; a long one has an index, so that finding a request by its token, counting a debtor's wants
//! and finding the next deadline cost no more than a logarithm of its length.
//!
//! A long queue also knows its **tail**: the requests behind one that has taken all that can come. Whatever stands in
//! the tail can only wait, so a request that joins or leaves it needs no decision. `balance` works the tail out anew
//! after every input that could change it.

use core::hash::{Hash, Hasher};
use core::ops::Index as At;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use smallvec::SmallVec;

use super::{Asker, Waiting};
use crate::id::{Class, Order, PeerId, Token};
use crate::time::Time;

/// The shortest queue that has an index. The test kit explores small worlds, which are to have one as well.
const INDEXED_FROM: usize = if cfg!(feature = "testing") { 2 } else { 8 };

/// The waiting requests of one owner.
#[derive(Clone, Debug)]
pub(super) struct WaitQueue<L> {
    /// Boxed, so that one in the middle is taken out cheaply.
    items: VecDeque<Box<Waiting<L>>>,
    index: Option<Box<Index>>,
}

/// The index of a long queue, kept up as the queue changes.
#[derive(Clone, Debug, Default)]
struct Index {
    /// How many requests wait, those that a walk has taken out as well.
    count: usize,
    /// The order of each local request and conversion, by the slot of its token.
    tokens: Vec<Option<(u32, Order)>>,
    /// The wants of each debtor, in order.
    debtors: BTreeMap<PeerId, SmallVec<[Order; 1]>>,
    due: BTreeSet<(Time, Order)>,
    /// Requests that wait for nobody.
    tries: u32,
    /// Requests of a group that has not been put before new ones.
    grouped: u32,
    /// Requests for nothing.
    empty: u32,
    /// Debtors of which a want is over, since somebody last asked.
    done: Vec<PeerId>,
    tail: Option<Tail>,
    /// A walk has served as many as it may at once, and others may be served as well.
    is_cut: bool,
}

/// The beginning of a queue's tail.
#[derive(Clone, Debug)]
pub(super) struct Tail {
    /// Every later request stands in the tail.
    pub(super) after: Order,
    /// Debtors for which something is reserved: a later want of theirs may be served out of that.
    pub(super) reserved_for: SmallVec<[PeerId; 2]>,
}

impl Index {
    fn add<L>(&mut self, item: &Waiting<L>) {
        self.count += 1;
        match item.asker {
            Asker::Convert(token) | Asker::Local(token) => {
                let slot = token.index as usize;
                if self.tokens.len() <= slot {
                    self.tokens.resize(slot + 1, None);
                }
                self.tokens[slot] = Some((token.generation, item.order));
            }
            Asker::Debtor(peer, _) => {
                let wants = self.debtors.entry(peer).or_default();
                let place = wants.partition_point(|order| *order < item.order);
                wants.insert(place, item.order);
            }
        }
        self.due.extend(item.due().map(|at| (at, item.order)));
        self.tries += u32::from(item.try_only);
        self.grouped += u32::from(is_grouped(item));
        self.empty += u32::from(item.is_empty);
    }

    fn remove<L>(&mut self, item: &Waiting<L>) {
        self.count -= 1;
        match item.asker {
            Asker::Convert(token) | Asker::Local(token) => self.tokens[token.index as usize] = None,
            Asker::Debtor(peer, _) => {
                let wants = self.debtors.get_mut(&peer).expect("each want is there");
                if let Ok(place) = wants.binary_search(&item.order) {
                    wants.remove(place);
                }
                if wants.is_empty() {
                    self.debtors.remove(&peer);
                    self.done.push(peer);
                }
            }
        }
        if let Some(at) = item.due() {
            self.due.remove(&(at, item.order));
        }
        self.tries -= u32::from(item.try_only);
        self.grouped -= u32::from(is_grouped(item));
        self.empty -= u32::from(item.is_empty);
    }
}

/// Returns whether a request goes before new ones as soon as its group holds something.
fn is_grouped<L>(item: &Waiting<L>) -> bool {
    item.group.is_some() && item.order.class == Class::New
}

impl<L> WaitQueue<L> {
    pub(super) const fn new() -> Self {
        Self {
            items: VecDeque::new(),
            index: None,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    /// The requests, oldest first.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Waiting<L>> {
        self.items.iter().map(|item| &**item)
    }

    pub(super) fn first(&self) -> Option<&Waiting<L>> {
        self.items.front().map(|item| &**item)
    }

    /// Finds the place of the request with that order; else the one where it would stand.
    pub(super) fn find(&self, order: Order) -> Result<usize, usize> {
        self.items.binary_search_by_key(&order, |item| item.order)
    }

    /// The number of older requests.
    pub(super) fn ahead_of(&self, order: Order) -> usize {
        self.items.partition_point(|item| item.order < order)
    }

    /// The request with that order, for changes to what peers said of it. Its order, asker and limits of time stay.
    pub(super) fn get_mut(&mut self, order: Order) -> Option<&mut Waiting<L>> {
        let index = self.find(order).ok()?;
        Some(&mut self.items[index])
    }

    /// Changes what peers said of each request. Orders, askers and limits of time stay.
    pub(super) fn for_each_mut(&mut self, change: impl Fn(&mut Waiting<L>)) {
        self.items.iter_mut().for_each(|item| change(item));
    }

    /// Puts a request in its place, which is free.
    pub(super) fn insert(&mut self, item: Box<Waiting<L>>) {
        let place = self.find(item.order).expect_err("an order is unique");
        self.insert_at(place, item);
    }

    fn insert_at(&mut self, place: usize, item: Box<Waiting<L>>) {
        if let Some(index) = &mut self.index {
            index.add(&item);
        }
        self.items.insert(place, item);
        if self.index.is_none() && self.items.len() >= INDEXED_FROM {
            let mut index = Index::default();
            self.iter().for_each(|item| index.add(item));
            self.index = Some(Box::new(index));
        }
    }

    /// Takes the request at that place out.
    pub(super) fn remove(&mut self, place: usize) -> Box<Waiting<L>> {
        let item = self.items.remove(place).expect("a place in the queue");
        self.note_gone(&item);
        item
    }

    /// Takes the request with that order out.
    pub(super) fn take(&mut self, order: Order) -> Option<Box<Waiting<L>>> {
        let place = self.find(order).ok()?;
        Some(self.remove(place))
    }

    /// A request that was taken out does not come back.
    pub(super) fn note_gone(&mut self, item: &Waiting<L>) {
        if let Some(index) = &mut self.index {
            index.remove(item);
            if index.count == 0 {
                self.index = None;
            }
        }
    }

    /// Takes out all that `is_over` says. Returns them, oldest first.
    pub(super) fn extract(
        &mut self,
        is_over: impl Fn(&Waiting<L>) -> bool,
    ) -> Vec<Box<Waiting<L>>> {
        if !self.iter().any(&is_over) {
            return Vec::new();
        }
        let all = core::mem::take(&mut self.items).into_iter();
        let (gone, kept): (Vec<_>, Vec<_>) = all.partition(|item| is_over(item));
        self.items = kept.into();
        gone.iter().for_each(|item| self.note_gone(item));
        gone
    }

    /// The wants of one debtor, taken out.
    pub(super) fn extract_of(&mut self, peer: PeerId) -> Vec<Box<Waiting<L>>> {
        match &self.index {
            Some(index) => {
                let wants = index.debtors.get(&peer).cloned().unwrap_or_default();
                let taken = wants.into_iter().filter_map(|order| self.take(order));
                taken.collect()
            }
            None => self.extract(|item| item.asker.debtor() == Some(peer)),
        }
    }

    /// The conversion of a hold, taken out.
    pub(super) fn take_conversion(&mut self, token: Token) -> Option<Box<Waiting<L>>> {
        self.take(self.order_of(token)?)
    }

    /// The requests whose time has come by `now`, taken out: the first of them, up to `most`.
    pub(super) fn take_due(&mut self, now: Time, most: usize) -> Vec<Box<Waiting<L>>> {
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        let due: Vec<_> = match &self.index {
            Some(index) => {
                let due = index.due.iter().take_while(|(at, _)| *at <= now);
                due.take(most).map(|(_, order)| *order).collect()
            }
            None => {
                let due = self.iter().filter(|item| is_due(item.due()));
                due.map(|item| item.order).collect()
            }
        };
        due.into_iter()
            .filter_map(|order| self.take(order))
            .collect()
    }

    /// The time at which the first request gives up.
    pub(super) fn next_due(&self) -> Option<Time> {
        match &self.index {
            // At once.
            Some(index) if index.is_cut => Some(Time::default()),
            Some(index) => index.due.first().map(|(at, _)| *at),
            None => self.iter().filter_map(Waiting::due).min(),
        }
    }

    /// The order of a local request, or of the conversion of a hold.
    pub(super) fn order_of(&self, token: Token) -> Option<Order> {
        match &self.index {
            Some(index) => {
                let (generation, order) = (*index.tokens.get(token.index as usize)?)?;
                (generation == token.generation).then_some(order)
            }
            None => {
                let mut items = self.iter();
                let item = items.find(|item| item.asker.token() == Some(token));
                item.map(|item| item.order)
            }
        }
    }

    /// The number of wants of that debtor that wait.
    pub(super) fn wants_of(&self, peer: PeerId) -> usize {
        match &self.index {
            Some(index) => index.debtors.get(&peer).map_or(0, SmallVec::len),
            None => {
                let wants = self.iter().filter(|item| item.asker.debtor() == Some(peer));
                wants.count()
            }
        }
    }

    /// The debtors whose last want is over since the last call; `None` where that is not known.
    pub(super) fn take_done(&mut self) -> Option<Vec<PeerId>> {
        let index = self.index.as_mut()?;
        Some(core::mem::take(&mut index.done))
    }

    /// Returns whether a request waits that goes before new ones as soon as its group holds something.
    pub(super) fn has_grouped(&self) -> bool {
        match &self.index {
            Some(index) => index.grouped > 0,
            None => self.iter().any(is_grouped),
        }
    }

    /// The number of requests that wait for nobody: those of a long queue.
    pub(super) fn tries(&self) -> usize {
        self.index.as_ref().map_or(0, |index| index.tries as usize)
    }

    /// Returns whether a request for nothing waits in a long queue.
    pub(super) fn has_empty(&self) -> bool {
        self.index.as_ref().is_some_and(|index| index.empty > 0)
    }

    /// The same requests without an index, and so without a tail.
    pub(super) fn forget_index(&mut self) {
        self.index = None;
    }

    /// Returns whether it is long enough to have a tail.
    pub(super) fn is_long(&self) -> bool {
        self.index.is_some()
    }

    /// Returns whether a request with that order and asker stands in the tail.
    pub(super) fn is_in_tail(&self, order: Order, asker: Asker) -> bool {
        let tail = self.index.as_ref().and_then(|index| index.tail.as_ref());
        tail.is_some_and(|tail| {
            let is_served_beside = |peer| tail.reserved_for.contains(&peer);
            order.class == Class::New
                && order > tail.after
                && !asker.debtor().is_some_and(is_served_beside)
        })
    }

    /// Something came that is reserved for the oldest request.
    pub(super) fn reserve_for_first(&mut self) {
        let debtor = self.first().and_then(|first| first.asker.debtor());
        let tail = self.index.as_mut().and_then(|index| index.tail.as_mut());
        if let (Some(peer), Some(tail)) = (debtor, tail)
            && !tail.reserved_for.contains(&peer)
        {
            tail.reserved_for.push(peer);
        }
    }

    /// The tail is as a walk has found it, or is not known.
    pub(super) fn set_tail(&mut self, tail: Option<Tail>) {
        if let Some(index) = &mut self.index {
            index.tail = tail;
        }
    }

    /// Notes whether the last walk came to the end of what it could decide. If not, the next deadline is now.
    pub(super) fn set_cut(&mut self, is_cut: bool) {
        if let Some(index) = &mut self.index {
            index.is_cut = is_cut;
        }
    }

    /// Takes all requests out for a walk, which puts back those that go on waiting: each by [`keep`](Self::keep), and
    /// those that it did not come to by [`end_walk`](Self::end_walk).
    pub(super) fn start_walk(&mut self) -> VecDeque<Box<Waiting<L>>> {
        core::mem::take(&mut self.items)
    }

    /// A request that the walk has seen waits on.
    pub(super) fn keep(&mut self, item: Box<Waiting<L>>) {
        self.items.push_back(item);
    }

    /// The walk ends before these.
    pub(super) fn end_walk(&mut self, mut unseen: VecDeque<Box<Waiting<L>>>) {
        if !unseen.is_empty() {
            // Few were seen, and many may wait behind them.
            for item in self.items.drain(..).rev() {
                unseen.push_front(item);
            }
            self.items = unseen;
        }
    }
}

impl<L> WaitQueue<L> {
    /// Asserts that the requests are in order, and that the index says what they are.
    pub(super) fn check(&self) {
        let pairs = self.iter().zip(self.iter().skip(1));
        let is_sorted = pairs.into_iter().all(|(a, b)| a.order < b.order);
        assert!(is_sorted, "requests wait in order");
        let Some(index) = &self.index else {
            return;
        };
        let mut anew = Index::default();
        self.iter().for_each(|item| anew.add(item));
        let tokens = |index: &Index| index.tokens.iter().flatten().copied().collect::<Vec<_>>();
        assert!(
            index.count == anew.count
                && index.due == anew.due
                && index.debtors == anew.debtors
                && (index.tries, index.grouped, index.empty)
                    == (anew.tries, anew.grouped, anew.empty)
                && tokens(index) == tokens(&anew),
            "the index says what waits"
        );
    }
}

impl<L> At<usize> for WaitQueue<L> {
    type Output = Waiting<L>;

    fn index(&self, place: usize) -> &Waiting<L> {
        &self.items[place]
    }
}

impl<L: PartialEq> PartialEq for WaitQueue<L> {
    /// The index follows from the requests.
    fn eq(&self, other: &Self) -> bool {
        self.items == other.items
    }
}

impl<L: Eq> Eq for WaitQueue<L> {}

impl<L: Hash> Hash for WaitQueue<L> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.items.hash(state);
    }
}
