//! Two sweeps over the holds of one resource in time order. One checks concurrent holds, and the
//! other checks sequential holds.

use std::collections::BTreeSet;

use super::{Amount, Record, Violation, What, conflict, describe};
use crate::credit::Credit;

/// An interval during which a request held a constant amount of credit.
pub(super) struct Hold<'a, A> {
    amount: &'a A,
    fence: u64,
    began: &'a Record<A>,
    /// The record that ended the interval, or `None` if no end was recorded.
    pub(super) ended: Option<&'a Record<A>>,
}

impl<'a, A: Amount> Hold<'a, A> {
    /// Returns the hold that `record` starts, if any.
    pub(super) const fn begin(record: &'a Record<A>) -> Option<Self> {
        let (amount, fence) = match &record.what {
            What::Granted { credit, fence } | What::Changed { to: credit, fence } => {
                (credit, *fence)
            }
            What::Invoked | What::Denied | What::Cancelled | What::Released | What::Lost => {
                return None;
            }
        };
        Some(Self {
            amount,
            fence,
            began: record,
            ended: None,
        })
    }

    pub(super) fn resource(&self) -> &'a str {
        &self.began.resource
    }

    /// Returns the interval during which the hold certainly existed, if any.
    fn surely_held(&self) -> Option<(u64, u64)> {
        let ended = self.ended?;
        let from = self.began.at.saturating_add(self.began.uncertainty);
        let to = ended.at.saturating_sub(ended.uncertainty);
        (from < to).then_some((from, to))
    }

    fn surely_begins_after(&self) -> u64 {
        self.began.at.saturating_sub(self.began.uncertainty)
    }

    fn surely_over_at(&self) -> Option<u64> {
        let ended = self.ended?;
        Some(ended.at.saturating_add(ended.uncertainty))
    }

    fn describe(&self) -> String {
        let until = match self.ended {
            Some(ended) => format!("until {} (+-{})", ended.at, ended.uncertainty),
            None => "and no end was recorded".into(),
        };
        format!(
            "{} held {:?} from {} (+-{}) {until}, token {:#x}",
            describe(self.began),
            self.amount,
            self.began.at,
            self.began.uncertainty,
            self.fence
        )
    }
}

/// The indices of the current holds, grouped by amount.
type HoldsByAmount<'a, A> = Vec<(&'a A, BTreeSet<usize>)>;

/// Finds two concurrent holds that conflict, or concurrent holds that together exceed the
/// resource's total credit.
pub(super) fn overlap<A: Amount>(capital: &A::Credit, holds: &[Hold<'_, A>]) -> Option<Violation> {
    const END: u8 = 0;
    const BEGIN: u8 = 1;
    let mut moments = Vec::with_capacity(2 * holds.len());
    for (index, hold) in holds.iter().enumerate() {
        if let Some((from, to)) = hold.surely_held() {
            moments.push((from, BEGIN, index));
            moments.push((to, END, index));
        }
    }
    moments.sort_unstable();
    let mut held: HoldsByAmount<'_, A> = Vec::new();
    let mut total = A::Credit::empty();
    for (at, kind, index) in moments {
        let hold = &holds[index];
        let place = held.iter().position(|(amount, _)| **amount == *hold.amount);
        if kind == END {
            let place = place.expect("a hold begins before it ends");
            held[place].1.remove(&index);
            if held[place].1.is_empty() {
                held.swap_remove(place);
            }
            total = total.less(hold.amount.credit());
            continue;
        }
        let mut others = held.iter();
        let conflict = others.find(|(amount, _)| conflict(*amount, hold.amount, capital));
        if let Some((_, others)) = conflict {
            let other = others.first().expect("empty groups are removed");
            let (one, other) = (hold.describe(), holds[*other].describe());
            let what = format!("two conflicting holds overlap: {one}; {other}");
            return Some(Violation { at, what });
        }
        match total.join(hold.amount.credit()) {
            Some(sum) if capital.covers(&sum) => total = sum,
            Some(_) | None => {
                let (one, others) = (hold.describe(), held.iter().map(|(_, all)| all.len()));
                let what = format!(
                    "with {} other holds totaling {total:?}, more is held than the capital, \
                     {capital:?}: {one}",
                    others.sum::<usize>()
                );
                return Some(Violation { at, what });
            }
        }
        match place {
            Some(place) => {
                held[place].1.insert(index);
            }
            None => held.push((hold.amount, BTreeSet::from([index]))),
        }
    }
    None
}

/// Finds a fencing token violation: a hold that began after a conflicting hold ended, but whose
/// token is not larger.
pub(super) fn falling_token<A: Amount>(
    capital: &A::Credit,
    holds: &[Hold<'_, A>],
) -> Option<Violation> {
    // Sort `BEGIN` first. If one hold ends exactly when another begins, their order is uncertain,
    // so they must not count as sequential.
    const BEGIN: u8 = 0;
    const END: u8 = 1;
    let mut moments = Vec::with_capacity(2 * holds.len());
    for (index, hold) in holds.iter().enumerate() {
        moments.push((hold.surely_begins_after(), BEGIN, index));
        if let Some(over) = hold.surely_over_at() {
            moments.push((over, END, index));
        }
    }
    moments.sort_unstable();
    // For each amount, the index of the ended hold with the highest fencing token.
    let mut ended: Vec<usize> = Vec::new();
    for (at, kind, index) in moments {
        let hold = &holds[index];
        if kind == END {
            match ended
                .iter_mut()
                .find(|other| *holds[**other].amount == *hold.amount)
            {
                Some(highest) if holds[*highest].fence < hold.fence => *highest = index,
                Some(_) => {}
                None => ended.push(index),
            }
            continue;
        }
        let falls = |other: &&usize| {
            let other = &holds[**other];
            other.fence >= hold.fence && conflict(other.amount, hold.amount, capital)
        };
        if let Some(&other) = ended.iter().find(falls) {
            let (one, other) = (hold.describe(), holds[other].describe());
            let what = format!("a fencing token did not increase: {other}; then {one}");
            return Some(Violation { at, what });
        }
    }
    None
}
