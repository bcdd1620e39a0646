//! The plans that the systematic search has yet to run.
//!
//! Each *class* of faults has its own queue and its own budget. Enabling another fault therefore adds
//! executions, and takes none away. Within a class, plans with fewer deviations run first. The end
//! of a fault and a switch directly after a fault are free, because most bugs need just those.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use crate::app::choice::{Alternative, FaultClass, Plan};

/// Maximum number of waiting plans in one class. A search with more cannot end in time.
const QUEUE_MAX: usize = 500_000;

/// A plan that is to be run.
#[derive(Debug, Default)]
pub(super) struct Candidate {
    pub(super) plan: Plan,
    /// The fingerprint that the execution must have at the last deviation.
    pub(super) fingerprint: Option<u64>,
    depth: usize,
}

#[derive(Debug, Default)]
struct ClassQueue {
    /// Each plan as its parent and one more deviation, by depth.
    by_depth: BTreeMap<usize, VecDeque<(Rc<Plan>, Alternative)>>,
    len: usize,
    /// The cost of the plans that have run.
    spent: u64,
}

/// The plans without and with local steps, which have separate budgets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Tier {
    #[default]
    Main,
    Local,
}

#[derive(Debug, Default)]
struct TierQueues {
    classes: BTreeMap<FaultClass, ClassQueue>,
    has_gaps: bool,
}

#[derive(Debug, Default)]
pub(super) struct Frontier {
    /// The tier whose plans run.
    pub(super) tier: Tier,
    tiers: [TierQueues; 2],
    has_started: bool,
}

impl Frontier {
    /// Removes the next plan of the class that has spent least, unless it has spent `budget`.
    pub(super) fn pop(&mut self, budget: u64) -> Option<Candidate> {
        if !core::mem::replace(&mut self.has_started, true) {
            return Some(Candidate::default());
        }

        let open = self.tiers[self.tier as usize]
            .classes
            .values_mut()
            .filter(|queue| queue.len > 0 && queue.spent < budget);
        let queue = open.min_by_key(|queue| queue.spent)?;
        queue.len -= 1;

        let mut levels = queue.by_depth.iter_mut();
        levels.find_map(|(&depth, plans)| {
            let (parent, next) = plans.pop_front()?;
            Some(Candidate {
                plan: parent.followed_by(next.deviation),
                fingerprint: Some(next.fingerprint),
                depth,
            })
        })
    }

    /// Returns the cost of the plans of one class that have run.
    pub(super) fn spent(&self, class: FaultClass) -> u64 {
        self.tiers[self.tier as usize]
            .classes
            .get(&class)
            .map_or(0, |queue| queue.spent)
    }

    /// Records the cost of a plan that has run, and adds its continuations.
    pub(super) fn extend(&mut self, parent: Candidate, cost: u64, alternatives: &[Alternative]) {
        let class = parent.plan.class();
        let classes = &mut self.tiers[self.tier as usize].classes;
        classes.entry(class).or_default().spent += cost;

        let plan = Rc::new(parent.plan);
        for &next in alternatives {
            let tier = if next.deviation.is_local() {
                Tier::Local
            } else {
                self.tier
            };
            let queues = &mut self.tiers[tier as usize];
            let queue = queues
                .classes
                .entry(class.after(next.deviation))
                .or_default();
            if queue.len == QUEUE_MAX {
                queues.has_gaps = true;
                continue;
            }
            let depth = parent.depth + usize::from(!next.follows_fault);
            queue
                .by_depth
                .entry(depth)
                .or_default()
                .push_back((Rc::clone(&plan), next));
            queue.len += 1;
        }
    }

    /// Records that some executions of a plan were skipped.
    pub(super) const fn note_gap(&mut self) {
        self.tiers[self.tier as usize].has_gaps = true;
    }

    /// Returns `true` if every plan has run.
    pub(super) fn is_exhausted(&self) -> bool {
        let queues = &self.tiers[self.tier as usize];
        !queues.has_gaps && queues.classes.values().all(|queue| queue.len == 0)
    }
}
