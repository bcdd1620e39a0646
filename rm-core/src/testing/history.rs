//! A checker for lock histories from any source.
//!
//! A history is a list of [`Record`]s. Each record is an event that a process observed for one of
//! its requests, timestamped with that process's clock. A history can come from the
//! [simulator](super::simulate) or from the logs of real processes. [`check`] is independent of
//! owners, nodes and messages. It checks the properties that lock users rely on:
//!
//! * Conflicting holds do not overlap, and the credit held at any time fits in the capital.
//! * If a hold begins after a conflicting hold has ended, the later hold has the larger fencing
//!   token.
//! * Each request is granted, denied or canceled once, and each hold is released or lost once.
//!
//! **Clocks.** Each record includes the uncertainty of its timestamp. Two holds count as
//! overlapping or as sequential only if that is certain despite the uncertainty. Record a grant
//! *after* observing it and a release *before* performing it, so that the recorded interval lies
//! within the true one. A hold with no recorded end is excluded from the overlap check, because its
//! holder may have died immediately. Conflicting holds that only possibly overlapped are not a
//! violation.
//!
//! **Compatibility classes.** If the type's modes have [compatibility
//! classes](crate::resource::ResourceType::classified_credit), record each held amount as an
//! [`InClass`]. Holds in different classes conflict regardless of their amounts.
//!
//! **Complexity.** The check sweeps over time in `n log n` steps for `n` records, multiplied by the
//! number of *distinct* amounts held. A million records of a read-write lock take about a second.
//!
//! # Examples
//!
//! ```
//! # mod rm_net { pub use rm_core as framework; }
//! use std::sync::Arc;
//! use rm_net::framework::testing::history::{Record, What, check};
//! use rm_net::framework::credit::Units;
//! // The credit of a semaphore, of which there are three units.
//! let record = |process: &str, at, what| Record {
//!     process: process.into(),
//!     request: 1,
//!     resource: Arc::from("door"),
//!     at,
//!     uncertainty: 2,
//!     what,
//! };
//! let mut history = vec![
//!     record("ann", 10, What::Invoked),
//!     record("ann", 20, What::Granted { credit: Units(2), fence: 4 }),
//!     record("ann", 50, What::Released),
//!     record("bob", 30, What::Invoked),
//!     record("bob", 60, What::Granted { credit: Units(2), fence: 6 }),
//!     record("bob", 90, What::Released),
//! ];
//! assert_eq!(check(|_| Units(3), &history)?.granted, 2);
//! // Had bob been granted earlier, both would have held two of three.
//! history[4].at = 40;
//! let violation = check(|_| Units(3), &history).unwrap_err();
//! assert!(violation.to_string().contains("ann"));
//! # Ok::<(), rm_net::framework::testing::history::Violation>(())
//! ```

mod sweep;

use core::fmt::Debug;
use std::sync::Arc;

use thiserror::Error;

use self::sweep::Hold;
use crate::credit::{Classes, CompatibilityClass, Credit, InClass};

/// An event that a process observed for one of its requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the recorder")]
pub struct Record<C> {
    /// The process that observed the event.
    pub process: Arc<str>,
    /// The ID of the request, which must be unique within the process.
    pub request: u64,
    /// The resource that the request is for.
    pub resource: Arc<str>,
    /// The time of the event, in nanoseconds since an origin shared by all processes.
    pub at: u64,
    /// The maximum error of `at` in either direction, in nanoseconds.
    pub uncertainty: u64,
    /// The event.
    pub what: What<C>,
}

/// The amount that a history record reports as held: credit, optionally with a compatibility class.
pub trait Amount: Clone + Debug + PartialEq {
    /// The resource's credit type.
    type Credit: Credit;

    /// Returns the held credit.
    fn credit(&self) -> &Self::Credit;

    /// Returns the compatibility class of the hold, if any.
    fn colour(&self) -> Option<CompatibilityClass>;
}

impl<C: Credit> Amount for C {
    type Credit = Self;

    fn credit(&self) -> &Self {
        self
    }

    fn colour(&self) -> Option<CompatibilityClass> {
        None
    }
}

impl<C: Credit> Amount for InClass<C> {
    type Credit = C;

    fn credit(&self) -> &C {
        &self.amount
    }

    fn colour(&self) -> Option<CompatibilityClass> {
        self.colour
    }
}

/// Returns `true` if two amounts cannot be held concurrently.
fn conflict<A: Amount>(one: &A, other: &A, capital: &A::Credit) -> bool {
    one.credit().conflicts(other.credit(), capital)
        || Classes::of(one.colour()).conflicts(Classes::of(other.colour()))
}

/// An event in the lifecycle of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "constructed by the recorder")]
pub enum What<C> {
    /// The request was made.
    Invoked,
    /// The request was granted.
    Granted {
        /// The credit that the request holds.
        credit: C,
        /// The fencing token of the hold.
        fence: u64,
    },
    /// The hold was converted or reduced.
    Changed {
        /// The credit held after the change.
        to: C,
        /// The fencing token after the change.
        fence: u64,
    },
    /// The request was denied.
    Denied,
    /// The caller canceled the request while it was waiting.
    Cancelled,
    /// The holder released the hold.
    Released,
    /// The holder was notified that the hold was lost.
    Lost,
}

impl<C> What<C> {
    const fn name(&self) -> &'static str {
        match self {
            Self::Invoked => "invoked",
            Self::Granted { .. } => "granted",
            Self::Changed { .. } => "changed",
            Self::Denied => "denied",
            Self::Cancelled => "cancelled",
            Self::Released => "released",
            Self::Lost => "lost",
        }
    }
}

/// Statistics of a history that has no violation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of requests.
    pub requests: u64,
    /// The number of requests that were granted.
    pub granted: u64,
    /// The number of requests that were denied.
    pub denied: u64,
    /// The number of requests that were canceled.
    pub cancelled: u64,
    /// The number of requests without an outcome. This is zero for a run that finished.
    pub unanswered: u64,
    /// The number of holds with no recorded end. These holds are excluded from the overlap check.
    pub unended: u64,
}

/// A violation found in a history.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("at {at} ns: {what}")]
#[non_exhaustive]
pub struct Violation {
    /// The time at which the violation occurs.
    pub at: u64,
    /// A description of the violation and the operations involved.
    pub what: String,
}

/// The phase of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Holding,
    New,
    Over,
    Waiting,
}

/// Checks a history. `capital` returns the total credit of the resource with the given name.
///
/// The records of each request must be in chronological order. Records of different requests can be
/// in any order.
///
/// # Errors
///
/// Returns the earliest violation. A malformed request, such as one with two outcomes, takes
/// precedence, because the other checks are meaningless for such a history.
pub fn check<A: Amount>(
    capital: impl Fn(&str) -> A,
    records: &[Record<A>],
) -> Result<Summary, Violation> {
    let mut summary = Summary::default();
    let mut holds = Vec::new();
    let mut sorted: Vec<&Record<A>> = records.iter().collect();
    sorted.sort_by(|a, b| (&a.process, a.request).cmp(&(&b.process, b.request)));
    let same = |a: &&Record<A>, b: &&Record<A>| a.request == b.request && a.process == b.process;
    for request in sorted.chunk_by(same) {
        read_request(request, &mut summary, &mut holds)?;
    }
    holds.sort_by(|a, b| a.resource().cmp(b.resource()));
    let mut first: Option<Violation> = None;
    for of_one in holds.chunk_by(|a, b| a.resource() == b.resource()) {
        let capital = capital(of_one[0].resource());
        let found = [
            sweep::overlap(capital.credit(), of_one),
            sweep::falling_token(capital.credit(), of_one),
        ];
        for violation in found.into_iter().flatten() {
            if first.as_ref().is_none_or(|first| violation.at < first.at) {
                first = Some(violation);
            }
        }
    }
    first.map_or(Ok(summary), Err)
}

/// Validates the records of one request, counts its outcome, and collects its holds.
fn read_request<'a, A: Amount>(
    records: &[&'a Record<A>],
    summary: &mut Summary,
    holds: &mut Vec<Hold<'a, A>>,
) -> Result<(), Violation> {
    let mut phase = Phase::New;
    let mut held: Option<Hold<'a, A>> = None;
    let mut last = 0;
    for &record in records {
        let next = match (phase, &record.what) {
            (Phase::New, What::Invoked) => Phase::Waiting,
            (Phase::Waiting, What::Granted { .. }) | (Phase::Holding, What::Changed { .. }) => {
                Phase::Holding
            }
            (Phase::Waiting, What::Denied | What::Cancelled)
            | (Phase::Holding, What::Released | What::Lost) => Phase::Over,
            _ => return Err(out_of_turn(record, phase)),
        };
        if record.at < last || record.resource != records[0].resource {
            let what = format!(
                "{} was {} before the preceding record, or on another resource: the \
                 recording is invalid",
                describe(record),
                record.what.name()
            );
            return Err(Violation {
                at: record.at,
                what,
            });
        }
        last = record.at;
        if let Some(mut hold) = held.take() {
            hold.ended = Some(record);
            holds.push(hold);
        }
        match &record.what {
            What::Invoked => summary.requests += 1,
            What::Granted { .. } => summary.granted += 1,
            What::Denied => summary.denied += 1,
            What::Cancelled => summary.cancelled += 1,
            What::Changed { .. } | What::Released | What::Lost => {}
        }
        held = Hold::begin(record);
        phase = next;
    }
    summary.unanswered += u64::from(phase == Phase::Waiting);
    summary.unended += u64::from(phase == Phase::Holding);
    holds.extend(held);
    Ok(())
}

fn out_of_turn<C>(record: &Record<C>, phase: Phase) -> Violation {
    let was = match phase {
        Phase::Holding => "it is already held",
        Phase::New => "it was not invoked",
        Phase::Over => "it has already ended",
        Phase::Waiting => "it is still waiting",
    };
    Violation {
        at: record.at,
        what: format!("{} is {}, but {was}", describe(record), record.what.name()),
    }
}

fn describe<C>(record: &Record<C>) -> String {
    let Record {
        process,
        request,
        resource,
        ..
    } = record;
    format!("request {request} of {process} for {resource}")
}
