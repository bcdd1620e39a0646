//! The oracle of the failover simulation. It checks the invariants on holds, fencing tokens and
//! values that must survive any process or root failure.

use super::driver::Fault;
use super::report::Counts;
use crate::credit::Classes;
use crate::credit::Credit as _;
use crate::resource::ResourceType;
use crate::time::Time;
use crate::value::Value;

/// A checker that compares each new hold against a summary of all earlier holds.
pub(super) struct Oracle<T: ResourceType> {
    resources: Vec<Known<T>>,
    values: u64,
}

struct Known<T: ResourceType> {
    capital: T::Credit,
    /// For each amount of credit, the highest fencing token of any hold of that amount.
    tokens: Vec<(T::Credit, Classes, u64)>,
    /// The most recent value written by a hold that was not lost.
    written: Option<u64>,
    /// The time until which former holders may not know that an operator revoked their lock.
    excused: Time,
    /// Whether the latest value may have been written by a holder whose lock an operator revoked.
    is_last_write_unknown: bool,
}

impl<T: ResourceType> Oracle<T> {
    pub(super) fn new(capitals: Vec<T::Credit>) -> Self {
        let known = |capital| Known {
            capital,
            tokens: Vec::new(),
            written: None,
            excused: Time::ZERO,
            is_last_write_unknown: false,
        };
        Self {
            resources: capitals.into_iter().map(known).collect(),
            values: 0,
        }
    }

    pub(super) fn capital(&self, resource: usize) -> &T::Credit {
        &self.resources[resource].capital
    }

    /// Records that an operator revoked a lock. The former holders may not know this until `until`.
    pub(super) fn excuse(&mut self, resource: usize, until: Time) {
        let known = &mut self.resources[resource];
        known.excused = until;
        known.is_last_write_unknown = true;
    }

    /// Returns `true` if former holders may not know yet that an operator revoked their lock.
    pub(super) fn is_excused(&self, resource: usize, now: Time) -> bool {
        now < self.resources[resource].excused
    }

    /// Records a new hold, and checks that its fencing token exceeds those of all earlier
    /// conflicting holds.
    pub(super) fn on_grant(
        &mut self,
        now: Time,
        resource: usize,
        (credit, classes): (&T::Credit, Classes),
        token: u64,
    ) -> Result<(), Fault> {
        let is_excused = self.is_excused(resource, now);
        let known = &mut self.resources[resource];
        let mut is_new = true;
        for (other, of_other, highest) in &mut known.tokens {
            let conflicts = other.conflicts(credit, &known.capital) || of_other.conflicts(classes);
            if !is_excused && *highest >= token && conflicts {
                return Err(Fault(format!(
                    "the token {token:#x} of a hold of {credit:?} is not above \
                     {highest:#x}, the token of an earlier hold of {other:?}"
                )));
            }
            if other == credit && *of_other == classes {
                *highest = token.max(*highest);
                is_new = false;
            }
        }
        if is_new {
            known.tokens.push((credit.clone(), classes, token));
        }
        Ok(())
    }

    pub(super) const fn fresh_value(&mut self) -> u64 {
        self.values += 1;
        self.values
    }

    /// Checks that a holder reads the most recently written value, unless the value is flagged as
    /// possibly stale.
    pub(super) fn on_read(
        &self,
        resource: usize,
        value: Option<&Value>,
        counts: &mut Counts,
    ) -> Result<(), Fault> {
        if value.is_some_and(Value::may_be_stale) {
            counts.doubtful += 1;
            return Ok(());
        }
        counts.sure += 1;
        if self.resources[resource].is_last_write_unknown {
            return Ok(());
        }
        let written = self.resources[resource].written;
        let read = value.map(|value| &value.bytes[..]);
        if read
            == written
                .map(u64::to_le_bytes)
                .as_ref()
                .map(|bytes| &bytes[..])
        {
            return Ok(());
        }
        Err(Fault(format!(
            "a holder of {resource} reads {value:?}, but {written:?} was written last"
        )))
    }

    /// Returns the last value that was written to a resource, as a number, or 0 if that value is
    /// unknown.
    pub(super) fn written(&self, resource: usize) -> u64 {
        let known = &self.resources[resource];
        known
            .written
            .filter(|_| !known.is_last_write_unknown)
            .unwrap_or_default()
    }

    /// Checks that a read-only request returned write number `since` or a later write.
    pub(super) fn on_answered_read(
        &self,
        resource: usize,
        value: Option<&Value>,
        since: u64,
    ) -> Result<(), Fault> {
        let number = |value: &Value| value.bytes[..].try_into().map_or(0, u64::from_le_bytes);
        let is_last_write_unknown = self.resources[resource].is_last_write_unknown;
        if value.is_some_and(|value| {
            is_last_write_unknown || value.may_be_stale() || number(value) >= since
        }) {
            return Ok(());
        }
        Err(Fault(format!(
            "a reader of {resource} gets {value:?}, but {since} was written before the read started"
        )))
    }

    /// Records the value written by a hold that was released normally.
    pub(super) fn on_written(&mut self, now: Time, resource: usize, number: u64) {
        let known = &mut self.resources[resource];
        known.written = Some(number);
        known.is_last_write_unknown &= now < known.excused;
    }

    /// Checks that the credit borrowed under valid leases does not exceed the resource's total
    /// credit.
    pub(super) fn check_valid_credit<'a>(
        &self,
        resource: usize,
        trusted: impl Iterator<Item = &'a T::Credit>,
    ) -> Result<(), Fault> {
        let capital = self.capital(resource);
        let mut total = T::Credit::empty();
        for loan in trusted {
            let sum = total.join(loan).filter(|sum| capital.covers(sum));
            total = sum.ok_or_else(|| {
                Fault(format!(
                    "valid loans of {resource} exceed the capital: {total:?} plus {loan:?}, \
                     out of {capital:?}"
                ))
            })?;
        }
        Ok(())
    }
}
