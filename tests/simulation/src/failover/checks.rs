//! The oracle of the failover simulation. It checks the invariants on holds, fencing tokens and
//! values that must survive any process or root failure.

use rm_core::credit::{Classes, Credit as _};
use rm_core::resource::ResourceType;
use rm_core::time::Time;
use rm_core::value::Value;

use super::callers::HoldRecord;
use super::driver::Fault;
use super::invariants::Demands;
use super::report::{Check, Counts};
use super::revocations::Revocations;

/// A checker that compares each new hold against a summary of all earlier holds.
pub(super) struct Oracle<T: ResourceType> {
    resources: Vec<Known<T>>,
    values: u64,
    pub(super) demands: Demands<T::Credit>,
}

struct Known<T: ResourceType> {
    capital: T::Credit,
    tokens: Vec<Tokens<T::Credit>>,
    revocations: Revocations<T::Credit>,
    /// The most recent value written by a hold that was not lost.
    written: Option<u64>,
    /// The time at which the hold that wrote that value began.
    written_since: Time,
    /// The time until which former holders may not know that an operator revoked their lock.
    stale_writes_until: Time,
    /// Whether the latest value may have been written by a holder whose lock an operator revoked.
    is_last_write_unknown: bool,
}

/// The range of the fencing tokens of all holds of one amount in one generation.
#[derive(Debug)]
struct Tokens<C> {
    credit: C,
    classes: Classes,
    generation: usize,
    lowest: u64,
    highest: u64,
}

impl<T: ResourceType> Oracle<T> {
    pub(super) fn new(capitals: Vec<T::Credit>) -> Self {
        let known = |capital| Known {
            capital,
            tokens: Vec::new(),
            written: None,
            written_since: Time::ZERO,
            revocations: Revocations::new(),
            stale_writes_until: Time::ZERO,
            is_last_write_unknown: false,
        };
        Self {
            resources: capitals.into_iter().map(known).collect(),
            values: 0,
            demands: Demands::new(),
        }
    }

    pub(super) fn capital(&self, resource: usize) -> &T::Credit {
        &self.resources[resource].capital
    }

    pub(super) fn revocations(&self, resource: usize) -> &Revocations<T::Credit> {
        &self.resources[resource].revocations
    }

    pub(super) fn revocations_mut(&mut self, resource: usize) -> &mut Revocations<T::Credit> {
        &mut self.resources[resource].revocations
    }

    /// Records that until `until`, a holder may write a value without knowing that it has lost the
    /// lock.
    pub(super) fn doubt_writes(&mut self, resource: usize, until: Time) {
        let known = &mut self.resources[resource];
        known.stale_writes_until = known.stale_writes_until.max(until);
        known.is_last_write_unknown = true;
    }

    /// Records the fencing token of a new hold. The token must exceed those of all earlier
    /// conflicting holds, but stay below those of a later [generation](super::revocations).
    pub(super) fn on_grant(
        &mut self,
        now: Time,
        hold: &HoldRecord<T>,
        token: u64,
    ) -> Result<(), Fault> {
        let known = &mut self.resources[hold.resource];
        let generation = known.revocations.generation(hold.loan.get());
        let is_contested = known.revocations.is_contested(now);
        let (credit, classes) = (&hold.credit, hold.classes);

        let mut is_new = true;
        for other in &mut known.tokens {
            let is_ordered = match other.generation <= generation {
                true => other.highest < token,
                false => token < other.lowest,
            };
            if !is_ordered
                && !is_contested
                && (other.credit.conflicts(credit, &known.capital)
                    || other.classes.conflicts(classes))
            {
                return Err(Fault(format!(
                    "the token {token:#x} of a hold of {credit:?} in generation {generation} is \
                     out of order with {other:x?}"
                )));
            }

            if other.generation == generation && other.classes == classes && other.credit == *credit
            {
                other.lowest = other.lowest.min(token);
                other.highest = other.highest.max(token);
                is_new = false;
            }
        }

        if is_new {
            known.tokens.push(Tokens {
                credit: credit.clone(),
                classes,
                generation,
                lowest: token,
                highest: token,
            });
        }
        Ok(())
    }

    pub(super) const fn fresh_value(&mut self) -> u64 {
        self.values += 1;
        self.values
    }

    /// Checks that a holder reads the most recently written value. The value may be flagged as
    /// possibly stale only if that write began before `troubled_until`.
    pub(super) fn on_read(
        &self,
        resource: usize,
        value: Option<&Value>,
        troubled_until: Time,
        counts: &mut Counts,
    ) -> Result<(), Fault> {
        if value.is_some_and(Value::may_be_stale) {
            if troubled_until < self.resources[resource].written_since {
                return Err(Fault(format!(
                    "the value of {resource} is possibly stale without a cause"
                )));
            }
            counts.doubtful += 1;
            counts.coverage.on_excused(Check::Values);
            return Ok(());
        }
        counts.sure += 1;
        if self.resources[resource].is_last_write_unknown {
            counts.coverage.on_excused(Check::Values);
            return Ok(());
        }

        counts.coverage.on_applied(Check::Values);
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
    pub(super) fn on_written(&mut self, now: Time, hold: &HoldRecord<T>, number: u64) {
        let known = &mut self.resources[hold.resource];
        known.written_since = hold.since;
        known.written = Some(number);
        known.is_last_write_unknown &= now < known.stale_writes_until;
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
