//! Test scenarios written as text. A script describes a tree of owners, a sequence of events, and
//! the expected results.
//!
//! A [`Language`] defines the words for the credit of one type. [`Language::play`] parses a script
//! and runs it on production [`Owner`](crate::owner::Owner)s. All invariants of a [`Cluster`] are
//! checked after every step.
//!
//! ```
//! # mod rm_net { pub use {rm_core as framework, rm_rwlock as rwlock}; }
//! use rm_net::framework::policy::Policy;
//! use rm_net::framework::testing::script::Language;
//! use rm_net::rwlock::{RwCredit, RwLockType};
//!
//! let locks = RwLockType::default();
//! let write = locks.write();
//! let language = Language::of(locks).word("read", RwCredit::READ).word("write", write);
//! language.play("
//!     tree T; M < T; L < M                # L borrows from M, and M from T
//!     R at L: read; settle                # a request called R; all messages arrive
//!     expect R holds, messages 4
//!     expect books T: cached all - 1 read, lent 1 read
//!                  M: lent 1 read; L: held 1 read
//!
//!     W at T: write                       # it waits for R
//!     tried at T: try read                # would pass W
//!     expect tried denied busy, tried behind W
//!     settle; expect W waits, M and L recalled
//!     R releases; settle
//!     expect W holds, tokens R < W, granted R then W
//! ");
//! ```
//!
//! # The language
//!
//! Each line has one step, or several steps separated by `;`. `#` starts a comment. Names refer to
//! nodes and requests, and must be unique. In a list of names, the separator is `,` or `and` in
//! steps, and only `and` in expectations. The trailing `s` of a verb is optional.
//!
//! | Setup | Meaning |
//! |---|---|
//! | `tree T` | Makes `T` the root. |
//! | `A, B < T` | Adds `A` and `B` as debtors of `T`. |
//! | `policy slice 16` | Sets the policy to `exact` (the default), `slice N` or `max`. |
//!
//! | Step | Effect |
//! |---|---|
//! | `R at A: read` | Makes a request named `R` at node `A`, without a timeout. |
//! | `R at A: try read` | Makes a request that does not wait for holders or older requests. |
//! | `R at A: read within 5 s` | Makes a request with a timeout (`ms`, `s` or `min`). |
//! | `.. older than Q`, `.. as old as Q` | Orders the request just before `Q`, or gives it the same timestamp so that the node breaks the tie. By default it is the youngest. |
//! | `.. in group g` | Makes the request a member of group `g`. |
//! | `.. giving way within 1 s` | Promises to release within that time once another request waits for the hold. |
//! | `R converts to write` | Requests a conversion. `R` keeps its current hold while it waits. Accepts `try` and `within`. |
//! | `R reduces to read` | Reduces the hold to that amount. |
//! | `R releases`, `R cancels` | Releases the hold, or cancels the pending request or conversion. |
//! | `A caches read` | Acquires and releases that amount at `A`, and delivers all messages without counting them. |
//! | `A returns spare` | Returns the cached credit that no request at `A` is waiting for. |
//! | `A loses its session` | Ends the session of `A` with its creditor. `A` and the nodes below it lose all borrowed credit, and their creditors reclaim it. New sessions start immediately. |
//! | `A shuts down` | Stops `A`, which makes no further decisions. |
//! | `A winds up` | Starts a graceful shutdown. `A` rejects new requests, waits for its holders, recalls its loans, and returns what it borrowed. |
//! | `deliver A -> T` | Delivers the next message from `A` to `T`. |
//! | `deliver all` | Delivers the messages currently in flight, but not the messages that they trigger. |
//! | `settle` | Delivers messages until none are in flight. |
//! | `5 s pass` | Advances all clocks. |
//!
//! | `expect ..` | Passes if |
//! |---|---|
//! | `R holds`, `R holds read` | `R` was granted and has not ended. If an amount is given, `R` holds exactly that amount. |
//! | `R waits` | `R` or its conversion is undecided. |
//! | `R denied busy` | `R` or its last conversion was denied for that reason: `busy`, `timeout`, `deadlock`, `refused` or `shutdown`. |
//! | `R behind Q` | The denial of `R` lists `Q` as a blocker. |
//! | `R told of Q`, `R told of nobody` | Since the last such check, the holder of `R` was notified that `Q` (or no request) is waiting. Separate several names with `then`. |
//! | `R lost` | The hold of `R` was lost. |
//! | `A caches read`, `A holds ..`, `A lends ..`, `A borrows ..` | `A` has exactly that amount in that category. |
//! | `A recalled`, `A not recalled` | `A` still has credit that its creditor has recalled. |
//! | `A wound up`, `A not wound up` | `A` has completed its graceful shutdown. |
//! | `A told`, `A not told` | Since the last such check, `A` was notified that cached credit is leaving. |
//! | `messages 4` | Exactly that many messages were delivered since the last count. |
//! | `granted R then Q` | The requests were granted in this order, possibly with others in between. For a converted request, the last grant counts. |
//! | `tokens R < Q` | The fencing tokens of two current or former holds compare this way. `=` is also accepted. |
//! | `books T: cached .., held .., lent ..; A: ..` | The credit of all nodes is distributed as listed. Omitted entries must be empty. This must be the last expectation in its step. |
//!
//! An amount is `all`, `nothing`, or a word defined for the type. A word can have a count before it
//! (`3 read`) or an argument after it (`units 3`). Amounts can be combined with `+` and `-`. A
//! request can also use a word that does not name a fixed amount of credit, such as `any 3`.

mod expect;
mod language;
mod parse;
mod run;
mod step;
mod tokens;

use core::fmt;

use thiserror::Error;

pub use self::language::Language;
use self::step::Placed;
use crate::policy::Policy;
use crate::resource::ResourceType;
use crate::testing::cluster::Cluster;
use crate::testing::explore::Tree;

/// Maximum size of a script, in bytes.
pub const SCRIPT_BYTES_MAX: usize = 1 << 16;

/// A parsed script that is ready to run.
#[derive(Clone, Debug)]
pub struct Script<T: ResourceType> {
    resource_type: T,
    text: String,
    tree: Tree,
    policy: Policy,
    /// The names of the requests, in the order in which they are made.
    requests: Vec<String>,
    steps: Vec<Placed<T>>,
}

impl<T: ResourceType> Script<T> {
    /// Runs the script and returns the final state of the cluster.
    ///
    /// # Errors
    ///
    /// Returns the first expectation that fails or the first step that cannot be executed.
    ///
    /// # Panics
    ///
    /// Panics if a cluster invariant is violated. The script is printed with a marker at the
    /// failing step.
    pub fn run(&self) -> Result<Cluster<T>, Failure> {
        run::run(self)
    }
}

/// An error from parsing a script.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("line {line} of the script cannot be read: {what}\n  {line} | {text}")]
#[non_exhaustive]
pub struct Mistake {
    /// The line number, starting at 1.
    pub line: usize,
    /// The text of the line.
    pub text: String,
    /// A description of the error and of what was expected.
    pub what: String,
}

/// An error from running a script: an expectation failed or a step could not be executed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "line {line} of the script: expected that {expected}, but {found}\n\n{script}\nwhere the credit is:\n{books}"
)]
#[non_exhaustive]
pub struct Failure {
    /// The line number, starting at 1.
    pub line: usize,
    /// The expected state.
    pub expected: String,
    /// The actual state.
    pub found: String,
    /// The script, with a marker at the failing line.
    pub script: Marked,
    /// The credit balances of all nodes, and the messages in flight.
    pub books: String,
}

/// The text of a script, displayed with a marker at one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Marked {
    text: String,
    line: usize,
}

impl fmt::Display for Marked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Strip the common indentation, which comes from the surrounding test code.
        let indents = self.text.lines().filter(|line| !line.trim().is_empty());
        let indents = indents.map(|line| line.len() - line.trim_start().len());
        let indent = indents.min().unwrap_or(0);
        for (line, text) in (1..).zip(self.text.lines()) {
            let mark = if line == self.line { '>' } else { ' ' };
            let text = text.get(indent..).unwrap_or_default();
            writeln!(f, "{mark} {line:3} | {text}")?;
        }
        Ok(())
    }
}
