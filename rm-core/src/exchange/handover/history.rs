//! A cluster member's history of views. The history determines what the member assumes about a
//! resource that has no ledger (record of loans).
//!
//! Most resources have no ledger, because nothing is lent and their root has evicted them from
//! memory. A missing ledger must therefore usually mean that the root has all the credit. That
//! conclusion is valid if this member has been the root continuously since it last knew the
//! outstanding loans. When a resource moves, the new root can draw the same conclusion from the
//! previous root's report, which lists the views in which that root was active ([`ReportedPast`]).
//!
//! # Invariants
//!
//! * The history contains the views that this member has adopted, in order. It holds at most
//!   [`PAST_MAX`] views and drops the oldest first. A root that needs a dropped view waits for one
//!   lease, which is safe but slow.
//! * A member that was *active* for a resource in some view stays active as long as it is the root
//!   in every view that it adopts. This holds even across views that it skipped, because no other
//!   member can become active without its report.
//! * If several reports cover one resource, the report with the highest view applies. No report
//!   applies if the resource was later assigned to a member that has since left, because that
//!   member may have lent it.
//! * A debtor's `ClaimsSaid` in a later view does not cover the resources that have moved away. The
//!   unclaimed loans reported for a view are therefore frozen when the next view is adopted.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use self::floor::Floor;
use super::pseudo_debtors::PseudoDebtors;
use super::report::{DOUBTED_TYPES_MAX, ReportedHistory, ReportedMissing, ReportedPast};
use super::summary::NameSummary;
use super::unclaimed::UnclaimedLoans;
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::lease::LeaseTerms;
use crate::ledger::LoanHolder;
use crate::time::Time;
use crate::view::{Member, MemberState, RootId, View};

mod eviction;
mod floor;
mod withheld;

/// Maximum number of past views that a member retains.
pub const PAST_MAX: usize = 8;

/// A loan that ends within this time is reported as expired. The receiver of such a report waits
/// this long.
const EXPIRY_PRECISION: Duration = Duration::from_nanos(1);

/// Whether this member is the root of a resource and, if so, whether it is ready to lend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootStatus {
    /// Another member is the root.
    NotMine,
    /// This member is the root, but is still recovering and does not yet know the outstanding
    /// loans.
    Recovering,
    /// This member is the active root. Contains the state to assume if the resource has no ledger.
    Active(MissingLedger),
}

/// The known state of a resource that has no ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissingLedger {
    /// No credit is lent.
    Free,
    /// No credit is lent, but the resource's value may have been lost.
    Doubtful,
    /// All credit may be lent to an unknown node. Contains the pseudo debtor for that node and the
    /// time at which the loan expires.
    Unknown(PeerId, Time),
}

/// A view that this member has adopted.
#[derive(Clone, Debug)]
struct AdoptedView {
    view: Arc<View>,
    activation: Option<Arc<Activation>>,
}

/// A snapshot of what this member knew when it activated a view, that is, when it started to serve
/// the resources that the view newly assigned to it.
#[derive(Clone, Debug)]
struct Activation {
    view: Arc<View>,
    /// The state to assume for a resource that is not covered by any member's handover report.
    lost: MissingLedger,
    /// Whether some resources may not be covered by any member's handover report.
    may_be_lost: bool,
    /// The loans without a ledger, for the resources whose root this member still is.
    unclaimed: UnclaimedLoans,
    /// The loans without a ledger, for the resources that have moved to another member since.
    unclaimed_elsewhere: UnclaimedLoans,
    /// The history reported by each member, including this one.
    histories: Vec<MemberHistory>,
    /// The resource types that may have lost values. If a resource of such a type has no ledger,
    /// its value is possibly stale.
    doubted_types: BTreeSet<TypeId>,
}

/// The history that one member reported.
#[derive(Clone, Debug)]
struct MemberHistory {
    member: RootId,
    /// The views that the member adopted, oldest first.
    past: Vec<ReportedView>,
    /// The resource types whose values may have been lost. For these types, a `Free` entry in
    /// `past` is treated as `Doubtful`.
    doubted_types: BTreeSet<TypeId>,
}

/// One view in a member's history.
#[derive(Clone, Debug)]
struct ReportedView {
    view: Arc<View>,
    /// The state to assume for resources that have no ledger. `None` if the member was not active
    /// in the view.
    missing: Option<MissingLedger>,
}

/// The information about one resource that can be derived from one member's handover report.
struct ReportEvidence {
    /// The epoch of the newest view in which the reporting member served the resource as its root.
    version: u32,
    missing: MissingLedger,
    /// The members to which the resource was assigned in views later than epoch `version`.
    later_roots: Vec<RootId>,
}

/// The views that one member has adopted.
#[derive(Clone, Debug)]
pub struct History {
    me: RootId,
    past: Vec<AdoptedView>,
    /// The names that were released by force, with the expiry of their revoked loans.
    revoked: BTreeMap<ResourceKey, Time>,
}

impl History {
    /// Creates the history of the member `me`, which has adopted no view yet.
    pub const fn new(me: RootId) -> Self {
        let past = Vec::new();
        let revoked = BTreeMap::new();
        Self { me, past, revoked }
    }

    /// Returns the current view.
    pub fn view(&self) -> Option<&Arc<View>> {
        self.past.last().map(|past| &past.view)
    }

    /// Makes `view` the current view. A full history drops its oldest view.
    pub fn adopt(&mut self, view: Arc<View>) {
        if self.past.len() == PAST_MAX {
            self.past.remove(0);
        }
        let activation = None;
        self.past.push(AdoptedView { view, activation });
    }

    /// Records that this member's predecessor process was the only root in `view`.
    pub fn inherit(&mut self, view: Arc<View>, missing: &MissingValues) {
        let activation = |lost, doubted_types| Activation {
            view: Arc::clone(&view),
            lost,
            may_be_lost: true,
            unclaimed: UnclaimedLoans::default(),
            unclaimed_elsewhere: UnclaimedLoans::default(),
            histories: Vec::new(),
            doubted_types,
        };

        let activation = match missing {
            MissingValues::MayBeLent => None,
            MissingValues::AllDoubted => Some(activation(MissingLedger::Doubtful, BTreeSet::new())),
            MissingValues::Doubted(types) => Some(activation(MissingLedger::Free, types.clone())),
        };
        let activation = activation.map(Arc::new);
        self.past.push(AdoptedView { view, activation });
    }

    /// Returns the known state of resources without a ledger. Returns `None` unless this member was
    /// the sole active root in the most recent view that had a root.
    pub fn as_only_root(&self, now: Time) -> Option<MissingValues> {
        let has_root = |past: &&AdoptedView| roots(&past.view).count() > 0;
        let last = self.past.iter().rfind(has_root)?;
        let activation = last.activation.as_ref()?;
        roots(&last.view).eq([self.me]).then(|| {
            if !activation.unclaimed_elsewhere.remaining(now).is_zero() {
                MissingValues::MayBeLent
            } else if activation.has_doubts() {
                MissingValues::AllDoubted
            } else {
                MissingValues::Doubted(activation.doubted_types.clone())
            }
        })
    }

    /// Returns `true` if this member has started serving resources in the current view.
    pub fn is_active(&self) -> bool {
        let current = self.past.last();
        current.is_some_and(|past| past.activation.is_some())
    }

    /// Returns `true` if this member has activated a view in which it may lend some resources.
    pub fn has_recovered(&self, now: Time) -> bool {
        let mut activations = self.past.iter().filter_map(|past| past.activation.as_ref());
        activations.any(|activation| !activation.unclaimed.covers_everything(now))
    }

    /// Activates the current view once every other member has reported its history. A resource that
    /// no report covers is assumed to be lent for the view's lease duration or for `former_lease`,
    /// whichever is longer.
    ///
    /// Returns the pseudo debtors of the reported loans whose possible holders are listed.
    pub fn activate(
        &mut self,
        now: Time,
        others: Vec<ReportedHistory>,
        former_lease: Duration,
        floor: Floor,
        pseudo_debtors: &mut PseudoDebtors,
    ) -> Vec<PeerId> {
        // This member's own report can omit the list of types with possibly stale values, because
        // each local resource already has its own staleness flag.
        let as_of = if now < floor.until {
            floor.adopted_at
        } else {
            now
        };
        let own = ReportedHistory {
            member: self.me,
            arrived: as_of,
            past: self.reported(as_of, &BTreeSet::new()),
        };
        let Some(current) = self.past.last_mut() else {
            return Vec::new();
        };
        let view = Arc::clone(&current.view);

        let mut histories: Vec<_> = others.into_iter().chain([own]).collect();
        // Keep only the reported views that precede the current view.
        for ReportedHistory { past, .. } in &mut histories {
            past.retain(|past| past.view.epoch() < view.epoch());
        }

        // A former root may itself have been waiting for unknown loans. This member continues each
        // wait.
        let mut unclaimed = UnclaimedLoans::default();
        let mut lent_until = |until, names| {
            let pseudo_debtor = pseudo_debtors.add(LoanHolder::Unknown, until);
            unclaimed.insert(pseudo_debtor, until, names);
            MissingLedger::Unknown(pseudo_debtor, until)
        };
        let mut listed = Vec::new();
        let histories: Vec<_> = (histories.into_iter())
            .map(|reported| MemberHistory::new(reported, floor, &mut lent_until, &mut listed))
            .collect();

        // No report covers the resources of a failed root. That root stopped lending before its
        // eviction, so all of its loans expire within one lease from now.
        let lease = view.lease().length().max(former_lease);
        let until = now.after(LeaseTerms::wait(lease));
        let since = known_since(&histories, &view);
        let lost = match since {
            Some(HistoryStart::Founding) => MissingLedger::Free,
            Some(HistoryStart::Activated) => {
                // The reports cover every resource, so these loans do not count as a grace period.
                let pseudo_debtor = pseudo_debtors.add(LoanHolder::Unknown, until);
                unclaimed.insert(pseudo_debtor, Time::ZERO, NameSummary::everything());
                MissingLedger::Unknown(pseudo_debtor, until)
            }
            None => lent_until(until, NameSummary::everything()),
        };

        let doubted_types = histories.iter().flat_map(|history| &history.doubted_types);
        let activation = Activation {
            may_be_lost: since.is_none(),
            lost,
            unclaimed_elsewhere: unclaimed.clone(),
            unclaimed,
            doubted_types: doubted_types.copied().collect(),
            histories,
            view,
        };
        current.activation = Some(Arc::new(activation));
        listed
    }

    /// Returns `true` if `pseudo_debtor` has no loans. It was created to stand in for lost ledgers,
    /// but none were lost in its view.
    pub fn is_idle(&self, pseudo_debtor: PeerId) -> bool {
        let mut activations = self.past.iter().filter_map(|past| past.activation.as_ref());
        activations.any(|activation| {
            !activation.may_be_lost
                && matches!(activation.lost, MissingLedger::Unknown(peer, _) if peer == pseudo_debtor)
        })
    }

    /// Returns the one member that has left since the previous view. Returns `None` unless that
    /// view had a root, and every other member was active in that view and has sent its report.
    pub fn only_gone(&self, others: &[ReportedHistory]) -> Option<RootId> {
        let current = self.view()?;
        let own = self.past.iter();
        let own = own.map(|past| (self.me, &past.view, past.activation.is_some()));
        let others = others
            .iter()
            .flat_map(|ReportedHistory { member, past, .. }| {
                let views = past.iter();
                views.map(|past| (*member, &past.view, past.missing.is_some()))
            });
        let adoptions = others.chain(own);

        // If no member reported the immediately preceding view, it may have had other members.
        let views = adoptions.clone().map(|(_, view, _)| view);
        let earlier = views.filter(|view| view.epoch() < current.epoch());
        let previous = earlier.max_by_key(|view| view.epoch())?;
        if previous.epoch() + 1 != current.epoch() {
            return None;
        }

        // A view without a root restores no ledger, so its borrower lists omit the existing loans.
        roots(previous).next()?;

        let was_active = |id: RootId| {
            adoptions.clone().any(|(member, view, is_active)| {
                member == id && view.epoch() == previous.epoch() && is_active
            })
        };
        let members = previous.members().iter().map(Member::id);
        let mut gone = members.filter(|&id| !was_active(id));
        let only = gone.next()?;
        (gone.next().is_none() && !current.has(only)).then_some(only)
    }

    /// Returns `true` if this member is the root of the resource in the current view.
    pub fn is_mine(&self, type_id: TypeId, key: &ResourceKey) -> bool {
        let root = self.view().and_then(|view| view.root_id(type_id, key));
        root == Some(self.me)
    }

    /// Returns this member's root status for a resource.
    pub fn root_status(&self, now: Time, type_id: TypeId, key: &ResourceKey) -> RootStatus {
        let mine = |past: &&AdoptedView| past.view.root_id(type_id, key) == Some(self.me);
        let mut activation = None;
        let mut is_mine = false;
        for past in self.past.iter().rev().take_while(mine) {
            is_mine = true;
            // Use the earliest view that this member activated since it became the resource's root,
            // because it started to track the resource's loans in that view.
            activation = past.activation.as_ref().or(activation);
        }

        match activation {
            None if is_mine => RootStatus::Recovering,
            None => RootStatus::NotMine,
            Some(activation) => RootStatus::Active(match activation.missing_ledger(type_id, key) {
                MissingLedger::Unknown(_, until) if now >= until => MissingLedger::Doubtful,
                missing => missing,
            }),
        }
    }

    /// Returns the history to report to other members. It lists the views in which this member was
    /// active, and how long loans that are in no ledger may remain valid. `doubted` lists the
    /// resource types that may have lost a value.
    pub fn reported(&self, now: Time, doubted: &BTreeSet<TypeId>) -> Vec<ReportedPast> {
        let reported = self.past.iter().map(|past| {
            let activation = past.activation.as_ref();
            let names = activation.map(|activation| activation.unclaimed_elsewhere.names(now));
            ReportedPast {
                view: Arc::clone(&past.view),
                missing: activation.map(|activation| activation.reported(now, doubted)),
                unclaimed: names.unwrap_or_default(),
                is_listed: activation
                    .is_some_and(|activation| activation.unclaimed_elsewhere.are_listed(now)),
            }
        });
        reported.collect()
    }

    /// Returns how long loans that are not recorded in any ledger may remain valid, in real time.
    /// Returns the lease duration if this member is not yet active.
    pub fn grace(&self, now: Time) -> Duration {
        self.past.last().map_or(Duration::ZERO, |past| {
            let activation = past.activation.as_ref();
            let remaining = activation.map(|activation| activation.unclaimed.remaining(now));
            remaining.unwrap_or(past.view.lease().length())
        })
    }

    /// For a resource whose ledger no member reported, returns the epoch of the newest view in
    /// which one of the reporting members served the resource. Returns 0 if there is no such view.
    pub fn version_without_ledger(&self, type_id: TypeId, key: &ResourceKey) -> u32 {
        let activation = self.past.last().and_then(|past| past.activation.as_ref());
        let histories = activation
            .iter()
            .flat_map(|activation| &activation.histories);
        let evidence = histories.filter_map(|history| history.evidence_for(type_id, key));
        evidence.map(|evidence| evidence.version).max().unwrap_or(0)
    }
}

impl Activation {
    /// Returns the known state of a resource that has no ledger.
    fn missing_ledger(&self, type_id: TypeId, key: &ResourceKey) -> MissingLedger {
        let histories = self.histories.iter();
        let evidence = histories.filter_map(|history| history.evidence_for(type_id, key));

        // A later root that has since failed may have lent the resource, which outdates the report.
        let missing = match evidence.max_by_key(|evidence| evidence.version) {
            Some(newest) if newest.later_roots.iter().all(|&id| self.view.has(id)) => {
                newest.missing
            }
            Some(_) | None => self.lost,
        };

        // A resource outside the summaries is not lent, but its value was lost with its root.
        match missing {
            MissingLedger::Unknown(peer, _) if !self.unclaimed.covers(peer, key) => {
                MissingLedger::Doubtful
            }
            missing => missing,
        }
    }

    /// Returns what other members must assume about this view's resources that have no ledger.
    fn reported(&self, now: Time, doubted: &BTreeSet<TypeId>) -> ReportedMissing {
        let types = &self.doubted_types | doubted;
        if !self.has_doubts() && types.len() <= DOUBTED_TYPES_MAX {
            return ReportedMissing::Free(types);
        }

        let remaining = self.unclaimed_elsewhere.remaining(now);
        if remaining > EXPIRY_PRECISION {
            ReportedMissing::Lent(remaining)
        } else {
            ReportedMissing::Doubtful
        }
    }

    /// Returns `true` if any resource without a ledger, regardless of its type, may have lost its
    /// value.
    fn has_doubts(&self) -> bool {
        let views = self.histories.iter().flat_map(|history| &history.past);
        let mut reported = views.filter_map(|past| past.missing);
        let is_doubt = |missing| missing != MissingLedger::Free;
        reported.any(is_doubt) || (self.may_be_lost && is_doubt(self.lost))
    }
}

impl MemberHistory {
    fn new(
        reported: ReportedHistory,
        floor: Floor,
        lent_until: &mut impl FnMut(Time, NameSummary) -> MissingLedger,
        listed: &mut Vec<PeerId>,
    ) -> Self {
        let mut doubted_types = BTreeSet::new();
        let past = reported.past.into_iter().map(|past| {
            let missing = past.missing.map(|missing| {
                let remaining = match missing {
                    ReportedMissing::Free(types) => {
                        doubted_types.extend(types);
                        return MissingLedger::Free;
                    }
                    ReportedMissing::Doubtful => None,
                    ReportedMissing::Lent(remaining) => Some(remaining),
                };
                let (until, names) = floor.apply(reported.arrived, remaining, past.unclaimed);
                let missing = lent_until(until, names);

                // The list omits the holders of loans that were renewed without the reporter.
                if let MissingLedger::Unknown(pseudo_debtor, _) = missing
                    && past.is_listed
                    && !floor.predates_view
                {
                    listed.push(pseudo_debtor);
                }
                missing
            });
            ReportedView {
                view: past.view,
                missing,
            }
        });
        Self {
            member: reported.member,
            past: past.collect(),
            doubted_types,
        }
    }

    /// Returns what this member's report implies about a resource, if the member was ever its
    /// active root.
    fn evidence_for(&self, type_id: TypeId, key: &ResourceKey) -> Option<ReportEvidence> {
        let mut evidence: Option<ReportEvidence> = None;
        let mut is_active = false;
        for ReportedView { view, missing } in &self.past {
            let root = view.root_id(type_id, key);
            if root != Some(self.member) {
                is_active = false;
                if let (Some(evidence), Some(root)) = (&mut evidence, root) {
                    evidence.later_roots.push(root);
                }
                continue;
            }

            // A member that stays the root keeps the knowledge from its first activation.
            let current = match (is_active, *missing, &evidence) {
                (true, _, Some(evidence)) => Some(evidence.missing),
                (_, missing, _) => missing,
            };
            if let Some(mut missing) = current {
                if missing == MissingLedger::Free && self.doubted_types.contains(&type_id) {
                    missing = MissingLedger::Doubtful;
                }
                is_active = true;
                evidence = Some(ReportEvidence {
                    version: view.epoch(),
                    missing,
                    later_roots: Vec::new(),
                });
            }
        }
        evidence
    }
}

/// The kind of view at which a complete history starts. From that view on, the members' reports
/// account for every resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HistoryStart {
    /// The first view of the cluster, before which nothing was lent.
    Founding,
    /// A view in which every member became active.
    Activated,
}

/// Finds a starting view such that the members' reports account for every resource lent since.
/// Returns `None` if some resource may be missing from all reports.
///
/// A view qualifies as the starting view if reports have arrived from all its members, and from the
/// members of every later view that was adopted. A view that no reporting member adopted can be
/// ignored. It cannot have become active, because that requires all its members to adopt it,
/// including the members of the starting view.
fn known_since(histories: &[MemberHistory], current: &View) -> Option<HistoryStart> {
    if current.is_founding() {
        return Some(HistoryStart::Founding);
    }

    let past_of = |id: RootId| histories.iter().find(|history| history.member == id);
    let has_activated = |id: RootId, epoch: u32| {
        let mut past = past_of(id).into_iter().flat_map(|history| &history.past);
        past.any(|past| past.view.epoch() == epoch && past.missing.is_some())
    };
    let views = histories.iter().flat_map(|history| &history.past);
    let views: BTreeMap<_, _> = views.map(|past| (past.view.epoch(), &past.view)).collect();

    // The cluster is young if it has had so few views that no member has dropped one from its
    // history yet.
    let age = current.epoch().checked_sub(current.founded());
    let is_young = age.is_some_and(|age| age < PAST_MAX as u32);

    for (&epoch, view) in views.iter().rev() {
        let mut roots = roots(view);
        if roots.clone().next().is_none() {
            // This view has no root, so nothing was lent in it.
            continue;
        }

        // A root that has not reported may have lent any of its resources.
        if !roots.clone().all(|id| past_of(id).is_some()) {
            return None;
        }
        if view.is_founding() && is_young {
            return Some(HistoryStart::Founding);
        }
        if roots.all(|id| has_activated(id, epoch)) {
            return Some(HistoryStart::Activated);
        }
    }
    None
}

/// Returns the members that may be the root of a resource in `view`.
pub fn roots(view: &View) -> impl Iterator<Item = RootId> + Clone {
    let members = view.members().iter();
    let full = members.filter(|member| member.state == MemberState::Full);
    full.map(Member::id)
}

/// The state of the resources for which no ledger was saved.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a driver stores each variant")]
pub enum MissingValues {
    /// The resources are free. Resources of the listed types may have lost a value. Resources of
    /// other types have no value.
    Doubted(BTreeSet<TypeId>),
    /// The resources are free, and any of them may have lost a value.
    AllDoubted,
    /// The state is unknown. Either the lender was still waiting for leases to expire after a
    /// crash, or it had too many loans to save.
    MayBeLent,
}

#[cfg(test)]
mod tests;
