//! The syntax tree of a script: steps and expectations, with nodes and requests as numbers.

use core::cmp::Ordering;
use core::time::Duration;

use crate::id::GroupId;
use crate::resource::ResourceType;
use crate::runtime::WaitMode;

/// A step with its line number.
#[derive(Clone, Debug)]
pub(super) struct Placed<T: ResourceType> {
    /// The line number, starting at 1.
    pub(super) line: usize,
    pub(super) step: Step<T>,
}

/// A request's [`cluster::Age`](crate::testing::cluster::Age), with the other request identified by
/// its number.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rank {
    AsOldAs(usize),
    OlderThan(usize),
    Youngest,
}

/// The parsed form of [`cluster::Options`](crate::testing::cluster::Options).
#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    pub(super) patience: WaitMode,
    pub(super) rank: Rank,
    pub(super) group: Option<GroupId>,
    pub(super) gives_way: Option<Duration>,
}

/// A step of a script, which is either an action or an assertion.
#[derive(Clone, Debug)]
pub(super) enum Step<T: ResourceType> {
    /// Makes the next request.
    Acquire {
        node: usize,
        ask: T::Level,
        options: Options,
    },
    Books(Vec<Row<T::Credit>>),
    Cache {
        node: usize,
        credit: T::Credit,
    },
    Cancel(usize),
    Convert {
        request: usize,
        to: T::Level,
        patience: WaitMode,
    },
    Deliver {
        from: usize,
        to: usize,
    },
    DeliverAll,
    Expect(Expectation<T::Credit>),
    LoseSession(usize),
    Pass(Duration),
    Reduce {
        request: usize,
        keep: T::Credit,
    },
    Release(usize),
    ReturnSpare(usize),
    Settle,
    ShutDown(usize),
    GracefulShutdown(usize),
}

/// The expected credit of one node.
#[derive(Clone, Debug)]
pub(super) struct Row<C> {
    pub(super) node: usize,
    pub(super) cached: C,
    pub(super) held: C,
    pub(super) lent: C,
}

/// Any assertion in a script other than `expect books`, which checks all credit balances.
#[derive(Clone, Debug)]
pub(super) enum Expectation<C> {
    /// `request` was denied, and the denial names `other` as a blocking request.
    Behind {
        request: usize,
        other: usize,
    },
    /// A request or its last conversion was denied.
    Denied {
        request: usize,
        why: DenialReason,
    },
    /// These requests were granted in this order, possibly with others in between.
    Granted(Vec<usize>),
    /// A request is held, with exactly `credit` if that is given.
    Holds {
        request: usize,
        credit: Option<C>,
    },
    /// A hold was lost.
    Lost(usize),
    /// Whether a node has been notified, since the previous `Leaving` expectation, that it is about
    /// to give up cached credit.
    Leaving {
        node: usize,
        was_told: bool,
    },
    /// The number of messages delivered since the previous `Messages` expectation.
    Messages(usize),
    /// A node has exactly the given amount of credit in one ledger category, such as cached or
    /// lent.
    Place {
        node: usize,
        place: Place,
        credit: C,
    },
    /// Whether a node has credit that its creditor has recalled.
    Recalled {
        node: usize,
        is_recalled: bool,
    },
    ShutdownComplete {
        node: usize,
        is_done: bool,
    },
    /// The fencing tokens of two requests have the given ordering.
    Tokens {
        first: usize,
        is: Ordering,
        second: usize,
    },
    /// Since the previous `Notified` expectation, a holder has been notified of these waiting
    /// requests, in this order.
    Notified {
        request: usize,
        of: Vec<usize>,
    },
    /// A request or its conversion is waiting.
    Waits(usize),
}

/// A denial reason in the script language.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DenialReason {
    Busy,
    Deadlock,
    Refused,
    Shutdown,
    Timeout,
}

impl DenialReason {
    pub(super) const ALL: [(&'static str, Self); 5] = [
        ("busy", Self::Busy),
        ("deadlock", Self::Deadlock),
        ("refused", Self::Refused),
        ("shutdown", Self::Shutdown),
        ("timeout", Self::Timeout),
    ];
}

/// A category of credit in a node's ledger, such as cached or lent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Borrowed,
    Cached,
    Held,
    Lent,
}
