//! A member's memory of the views in which it was a root, and what follows for resources it has no book of.
//!
//! Most resources of a cluster have no book at the moment: nothing of them is lent, and their root forgot them. So
//! "there is no book" must be able to say "all of it is here". It says so where this member has been the root without
//! a gap since it last knew what was out; and when a resource moves, the former root's word is worth the same, if that
//! root tells in which views it was active ([`ReportedPast`]).
//!
//! # Invariants
//!
//! * The views are those this member has adopted, in order; at most [`PAST_MAX`], the oldest is forgotten first.
//!   Who relied on a forgotten one waits a lease: safe, and slow.
//! * A member that was *active* for a resource in some view stays so while it is the root in each view it adopts, also
//!   over views that it skipped: nobody else can have become active without its report.
//! * Of several words about one resource the one of the highest view holds, and none if somebody to whom the resource
//!   was given since is no member any more: that one may have lent it.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::lender::MissingValues;
use super::pseudo_debtors::PseudoDebtors;
use super::report::{DOUBTED_TYPES_MAX, ReportedPast};
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::ledger::Lessee;
use crate::session::lease::LeaseTerms;
use crate::time::Time;
use crate::view::{Member, MemberState, RootId, View};

/// So many views a member remembers.
pub const PAST_MAX: usize = 8;

/// The span that is told where nothing is trusted any more, but values may be lost: nothing at all would say that none is.
const DOUBT: Duration = Duration::from_nanos(1);

/// The part that a root takes for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stance {
    /// Another member is its root.
    NotMine,
    /// This one is, and does not know yet what is lent.
    Gathering,
    /// This one is, and of a resource without a book it knows this.
    Active(MissingBook),
}

/// The state of a resource without a book, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MissingBook {
    /// Nothing of it is lent.
    Free,
    /// Nothing of it is lent, but it may have a value that is lost.
    Doubtful,
    /// All of it may be lent to somebody unknown: that pseudo debtor, until then.
    Unknown(PeerId, Time),
}

/// One view that was adopted.
#[derive(Clone, Debug)]
struct Past {
    view: Arc<View>,
    activation: Option<Arc<Activation>>,
}

/// The state of knowledge when the books of a view's newly won resources were opened.
#[derive(Clone, Debug)]
struct Activation {
    view: Arc<View>,
    /// Of resources that nobody told of.
    lost: MissingBook,
    /// Whether there can be any.
    may_be_lost: bool,
    /// The report of each member on its past, this one included.
    told: Vec<MemberHistory>,
    /// The types of which a resource without a book may have lost its value.
    doubted_types: BTreeSet<TypeId>,
}

/// The past of one member, as that member told it.
#[derive(Clone, Debug)]
struct MemberHistory {
    by: RootId,
    /// The views, and where it was active in one, what it knew of resources without a book.
    past: Vec<(Arc<View>, Option<MissingBook>)>,
    /// The types for which `Free` in `past` means `Doubtful`.
    doubted_types: BTreeSet<TypeId>,
}

/// The word of one member about one resource.
struct Testimony {
    /// The newest view in which it was active as its root.
    version: u32,
    absent: MissingBook,
    /// The roots since then.
    given: Vec<RootId>,
}

/// The views that one member has adopted.
#[derive(Clone, Debug)]
pub(crate) struct History {
    me: RootId,
    past: Vec<Past>,
}

impl History {
    pub(crate) const fn new(me: RootId) -> Self {
        let past = Vec::new();
        Self { me, past }
    }

    /// The present view.
    pub(crate) fn view(&self) -> Option<&Arc<View>> {
        self.past.last().map(|past| &past.view)
    }

    pub(crate) fn adopt(&mut self, view: Arc<View>) {
        if self.past.len() == PAST_MAX {
            self.past.remove(0);
        }
        let activation = None;
        self.past.push(Past { view, activation });
    }

    /// Records that this member's predecessor was the only root in `view`.
    pub(crate) fn inherit(&mut self, view: Arc<View>, missing: &MissingValues) {
        let activation = |lost, doubted_types| Activation {
            view: Arc::clone(&view),
            lost,
            may_be_lost: true,
            told: Vec::new(),
            doubted_types,
        };
        let activation = match missing {
            MissingValues::MayBeLent => None,
            MissingValues::AllDoubted => Some(activation(MissingBook::Doubtful, BTreeSet::new())),
            MissingValues::Doubted(types) => Some(activation(MissingBook::Free, types.clone())),
        };
        let activation = activation.map(Arc::new);
        self.past.push(Past { view, activation });
    }

    /// Returns what is known about resources without a book, if this member was the only root of
    /// the last view that had a root, and was active in it.
    pub(crate) fn as_only_root(&self, now: Time) -> Option<MissingValues> {
        let last = self.past.iter().rfind(|it| roots(&it.view).count() > 0)?;
        let activation = last.activation.as_ref()?;
        roots(&last.view).eq([self.me]).then(|| {
            if !activation.remaining(now).is_zero() {
                MissingValues::MayBeLent
            } else if activation.has_doubts() {
                MissingValues::AllDoubted
            } else {
                MissingValues::Doubted(activation.doubted_types.clone())
            }
        })
    }

    /// Returns whether the books of the present view have been opened.
    pub(crate) fn is_active(&self) -> bool {
        let present = self.past.last();
        present.is_some_and(|past| past.activation.is_some())
    }

    /// Opens the books of the present view: every other member has told of its past. Of what nobody told, something may
    /// be lent under the view's lease, or that of a former life.
    pub(crate) fn activate(
        &mut self,
        now: Time,
        others: Vec<(RootId, Time, Vec<ReportedPast>)>,
        former_lease: Duration,
        pseudo_debtors: &mut PseudoDebtors,
    ) {
        // Whatever it doubts, its own resources know.
        let own = (self.me, now, self.reported(now, &BTreeSet::new()));
        let Some(present) = self.past.last_mut() else {
            return;
        };
        let view = Arc::clone(&present.view);
        let mut told: Vec<_> = others.into_iter().chain([own]).collect();
        // What is said of this very view says nothing yet.
        for (_, _, past) in &mut told {
            past.retain(|past| past.view.epoch() < view.epoch());
        }
        let told: Vec<_> = (told.into_iter())
            .map(|(by, arrived, past)| MemberHistory::new(by, arrived, past, pseudo_debtors))
            .collect();
        let lease = view.lease().length().max(former_lease);
        let until = now.after(LeaseTerms::wait(lease));
        let since = known_since(&told, &view);
        let activation = Activation {
            may_be_lost: since.is_none(),
            lost: if since == Some(Since::Founding) {
                MissingBook::Free
            } else {
                MissingBook::Unknown(pseudo_debtors.add(Lessee::Unknown, until), until)
            },
            doubted_types: told
                .iter()
                .flat_map(|it| &it.doubted_types)
                .copied()
                .collect(),
            told,
            view,
        };
        present.activation = Some(Arc::new(activation));
    }

    /// Of what nobody told when the books of that view were opened, nobody has anything any more. Returns its pseudo debtor.
    pub(crate) fn end_lost(&mut self, now: Time, epoch: u32) -> Option<PeerId> {
        let mut past = self.past.iter_mut();
        let past = past.find(|past| past.view.epoch() == epoch)?;
        let activation = Arc::make_mut(past.activation.as_mut()?);
        let MissingBook::Unknown(peer, until) = activation.lost else {
            return None;
        };
        activation.lost = MissingBook::Unknown(peer, until.min(now));
        Some(peer)
    }

    /// True while credit that no member reported when the books of that view were opened may still be trusted.
    pub(crate) fn has_lost(&self, now: Time, epoch: u32) -> bool {
        let past = self.past.iter().find(|past| past.view.epoch() == epoch);
        let activation = past.and_then(|past| past.activation.as_ref());
        activation
            .is_some_and(|it| matches!(it.lost, MissingBook::Unknown(_, until) if now < until))
    }

    /// True for the pseudo debtor of a view with which no book was lost: no loan is in its name.
    pub(crate) fn is_idle(&self, pseudo_debtor: PeerId) -> bool {
        let mut activations = self.past.iter().filter_map(|past| past.activation.as_ref());
        activations.any(|it| {
            !it.may_be_lost
                && matches!(it.lost, MissingBook::Unknown(peer, _) if peer == pseudo_debtor)
        })
    }

    /// The one member that is gone since the view before the present one, where that is all that is not known: every other
    /// has opened its books of that view, and has told.
    pub(crate) fn only_gone(&self, others: &[(RootId, Time, Vec<ReportedPast>)]) -> Option<RootId> {
        let present = self.view()?;
        let own = self
            .past
            .iter()
            .map(|past| (&past.view, past.activation.is_some()));
        let own = (self.me, own.collect::<Vec<_>>());
        let others = others.iter().map(|(id, _, past)| {
            let past = past
                .iter()
                .map(|past| (&past.view, past.remaining.is_some()));
            (*id, past.collect::<Vec<_>>())
        });
        let told: Vec<_> = others.chain([own]).collect();
        let views = told.iter().flat_map(|(_, past)| past);
        let before = views.filter(|(view, _)| view.epoch() < present.epoch());
        let (newest, _) = before.max_by_key(|(view, _)| view.epoch())?;
        if newest.epoch() + 1 != present.epoch() {
            // One in between may have had other members.
            return None;
        }
        let was_active = |id: RootId| {
            let told = told.iter().find(|(by, _)| *by == id);
            let mut past = told.iter().flat_map(|(_, past)| past);
            past.any(|(view, is_active)| view.epoch() == newest.epoch() && *is_active)
        };
        let members = newest.members().iter().map(Member::id);
        let mut gone = members.filter(|&id| !was_active(id));
        let only = gone.next().filter(|_| gone.next().is_none())?;
        (!present.has(only)).then_some(only)
    }

    /// Returns whether the present view makes this member the root of a resource.
    pub(crate) fn is_mine(&self, type_id: TypeId, key: &ResourceKey) -> bool {
        let root = self.view().and_then(|view| view.root_id(type_id, key));
        root == Some(self.me)
    }

    /// The part that this member takes for a resource.
    pub(crate) fn stance(&self, now: Time, type_id: TypeId, key: &ResourceKey) -> Stance {
        let mine = |past: &&Past| past.view.root_id(type_id, key) == Some(self.me);
        let mut opened = None;
        let mut is_mine = false;
        for past in self.past.iter().rev().take_while(mine) {
            is_mine = true;
            // The oldest since it became the root: there the book was opened.
            opened = past.activation.as_ref().or(opened);
        }
        match opened {
            None if is_mine => Stance::Gathering,
            None => Stance::NotMine,
            Some(opened) => Stance::Active(match opened.absent(type_id, key) {
                MissingBook::Unknown(_, until) if now >= until => MissingBook::Doubtful,
                absent => absent,
            }),
        }
    }

    /// Returns the report for other members: the views in which this member was active, and how long
    /// loans without a ledger may remain valid. Resources of the `doubted` types may have lost a value.
    pub(crate) fn reported(&self, now: Time, doubted: &BTreeSet<TypeId>) -> Vec<ReportedPast> {
        let reported = self.past.iter().map(|past| {
            let activation = past.activation.as_ref();
            let (remaining, types) = activation.map(|it| it.reported(now, doubted)).unzip();
            ReportedPast {
                view: Arc::clone(&past.view),
                remaining,
                doubted_types: types.unwrap_or_default(),
            }
        });
        reported.collect()
    }

    /// The time for which something without a book may still be trusted, in true time; the lease where the books are not open.
    pub(crate) fn grace(&self, now: Time) -> Duration {
        self.past.last().map_or(Duration::ZERO, |past| {
            let opened = past.activation.as_ref();
            opened.map_or(past.view.lease().length(), |opened| opened.remaining(now))
        })
    }

    /// The newest view in which somebody was active for a resource of which that member told no book; 0: none.
    pub(crate) fn version_without_book(&self, type_id: TypeId, key: &ResourceKey) -> u32 {
        let opened = self.past.last().and_then(|past| past.activation.as_ref());
        let told = opened.iter().flat_map(|opened| &opened.told);
        let words = told.filter_map(|told| told.word(type_id, key));
        words.map(|word| word.version).max().unwrap_or(0)
    }
}

impl Activation {
    /// The state of a resource that has no book, as far as it is known.
    fn absent(&self, type_id: TypeId, key: &ResourceKey) -> MissingBook {
        let words = self.told.iter().filter_map(|told| told.word(type_id, key));
        match words.max_by_key(|word| word.version) {
            Some(word) if word.given.iter().all(|&id| self.view.has(id)) => word.absent,
            Some(_) | None => self.lost,
        }
    }

    /// Returns the fields `remaining` and `doubted_types` of a [`ReportedPast`].
    fn reported(&self, now: Time, doubted: &BTreeSet<TypeId>) -> (Duration, BTreeSet<TypeId>) {
        let types = &self.doubted_types | doubted;
        if self.has_doubts() || types.len() > DOUBTED_TYPES_MAX {
            (self.remaining(now).max(DOUBT), BTreeSet::new())
        } else if types.is_empty() {
            (Duration::ZERO, types)
        } else {
            (DOUBT, types)
        }
    }

    /// Returns `true` if resources without a book may have lost their values, whatever their type.
    fn has_doubts(&self) -> bool {
        let told = self.told.iter().flat_map(|told| &told.past);
        let mut told = told.filter_map(|(_, absent)| *absent);
        let is_doubt = |absent| absent != MissingBook::Free;
        told.any(is_doubt) || (self.may_be_lost && is_doubt(self.lost))
    }

    /// The time for which anything without a book may still be trusted, in true time. Rounded up.
    fn remaining(&self, now: Time) -> Duration {
        let told = self.told.iter().flat_map(|told| &told.past);
        let told = told.filter_map(|(_, absent)| *absent);
        let until = told.chain(self.may_be_lost.then_some(self.lost));
        let until = until.map(|absent| match absent {
            MissingBook::Free | MissingBook::Doubtful => Time::ZERO,
            MissingBook::Unknown(_, until) => until,
        });
        let until = until.max().unwrap_or(Time::ZERO);
        LeaseTerms::remaining(until.since(now))
    }
}

impl MemberHistory {
    fn new(
        by: RootId,
        arrived: Time,
        past: Vec<ReportedPast>,
        pseudo_debtors: &mut PseudoDebtors,
    ) -> Self {
        let doubted_types = past.iter().flat_map(|past| &past.doubted_types);
        let doubted_types = doubted_types.copied().collect();
        let past = past.into_iter().map(|past| {
            let is_by_type = !past.doubted_types.is_empty();
            let absent = past.remaining.map(|remaining| {
                if remaining.is_zero() || (is_by_type && remaining == DOUBT) {
                    return MissingBook::Free;
                }
                let until = arrived.after(LeaseTerms::wait(remaining));
                MissingBook::Unknown(pseudo_debtors.add(Lessee::Unknown, until), until)
            });
            (past.view, absent)
        });
        let past = past.collect();
        Self {
            by,
            past,
            doubted_types,
        }
    }

    /// The member's testimony on one resource, if it was ever active as its root.
    fn word(&self, type_id: TypeId, key: &ResourceKey) -> Option<Testimony> {
        let mut word: Option<Testimony> = None;
        let mut is_active = false;
        for (view, absent) in &self.past {
            let root = view.root_id(type_id, key);
            if root != Some(self.by) {
                is_active = false;
                if let (Some(word), Some(root)) = (&mut word, root) {
                    word.given.push(root);
                }
                continue;
            }
            let present = match (is_active, *absent, &word) {
                (true, _, Some(word)) => Some(word.absent),
                (_, absent, _) => absent,
            };
            if let Some(mut absent) = present {
                if absent == MissingBook::Free && self.doubted_types.contains(&type_id) {
                    absent = MissingBook::Doubtful;
                }
                is_active = true;
                word = Some(Testimony {
                    version: view.epoch(),
                    absent,
                    given: Vec::new(),
                });
            }
        }
        word
    }
}

/// The time from which on the members can tell of each resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Since {
    /// The first view of the cluster: nothing was lent before.
    Founding,
    /// A view in which each of its members opened its books.
    Opened,
}

/// The view since which those who told know together of each resource that was lent; `None`: there may be one that nobody can
/// tell of.
///
/// A view counts for that if all of its members have told, and those of each later one that anybody adopted. One that
/// nobody adopted was never active: its members, who include those of the first, would all have had to adopt it.
fn known_since(told: &[MemberHistory], present: &View) -> Option<Since> {
    if present.is_founding() {
        return Some(Since::Founding);
    }
    let past_of = |id: RootId| told.iter().find(|told| told.by == id);
    let has_opened = |id: RootId, epoch: u32| {
        let mut past = past_of(id).into_iter().flat_map(|told| &told.past);
        past.any(|(view, absent)| view.epoch() == epoch && absent.is_some())
    };
    let views = told.iter().flat_map(|told| &told.past);
    let views: BTreeMap<_, _> = views.map(|(view, _)| (view.epoch(), view)).collect();
    // Nobody has forgotten one yet.
    let age = present.epoch().checked_sub(present.founded());
    let is_young = age.is_some_and(|age| age < PAST_MAX as u32);
    for (&epoch, view) in views.iter().rev() {
        let mut roots = roots(view);
        if roots.clone().next().is_none() {
            // No member opened a book in this view, so it accounts for no resource.
            continue;
        }
        if !roots.clone().all(|id| past_of(id).is_some()) {
            return None;
        }
        if view.is_founding() && is_young {
            return Some(Since::Founding);
        }
        if roots.all(|id| has_opened(id, epoch)) {
            return Some(Since::Opened);
        }
    }
    None
}

/// Returns the members that may be the root of a resource in `view`.
pub(super) fn roots(view: &View) -> impl Iterator<Item = RootId> + Clone {
    let members = view.members().iter();
    let full = members.filter(|member| member.state == MemberState::Full);
    full.map(Member::id)
}

#[cfg(test)]
mod tests;
