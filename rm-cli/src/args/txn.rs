//! The flags of `rmctl txn`.

use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType as _;
use rm_rwlock::RwLockType;
use rm_txn::TransactionId;

use super::parse::{name_parser, parse_duration, parse_reason, parse_type};

#[derive(Debug, Subcommand)]
pub(crate) enum TxnCommand {
    /// Change objects on one or several servers atomically
    #[command(after_help = PUT_HELP)]
    Put(PutArgs),
    /// Print a consistent snapshot of objects
    #[command(after_help = GET_HELP)]
    Get(GetArgs),
    /// List the transactions that are in progress
    Ls,
    /// Show a transaction's outcome, and its state at each server
    Show {
        /// ID of the transaction (32 hexadecimal digits)
        id: TransactionId,
        /// Query only the transaction coordinator, whose answer is authoritative. This is the
        /// server that was reported to the client that started the transaction
        #[arg(long, value_name = "NODE")]
        at: Option<String>,
    },
    /// Resolve a transaction whose coordinator or participant is permanently lost
    #[command(after_help = SETTLE_HELP)]
    Settle(SettleArgs),
    /// List, reset or raise fencing marks. A mark is the highest fencing token that a server has
    /// seen for a lock
    #[command(after_help = MARK_HELP)]
    Mark(MarkArgs),
}

#[derive(Args, Debug)]
pub(crate) struct PutArgs {
    /// Commit only if the object has this version; 0 means that it must not exist
    #[arg(long = "if", value_name = "NODE:KEY@VERSION")]
    pub(crate) expected: Vec<OsString>,
    /// Set this object to VALUE. The key is taken whole, so it may contain '='. For a value that
    /// starts with '-' and is not a number, use --escaped and \x2d
    #[arg(long, num_args = 2, allow_negative_numbers = true, value_names = ["NODE:KEY", "VALUE"])]
    pub(crate) set: Vec<OsString>,
    /// Delete this object
    #[arg(long, value_name = "NODE:KEY")]
    pub(crate) delete: Vec<OsString>,
    /// Set this object to the contents of a file; '-' is standard input
    #[arg(long, value_name = "NODE:KEY=FILE")]
    pub(crate) file: Vec<OsString>,
    /// Add N, which may be negative, to this object and print the result. An absent object is 0
    #[arg(long, value_name = "NODE:KEY=N")]
    pub(crate) add: Vec<OsString>,
    /// Decode \xNN, \n, \r, \t and \\ in keys and values
    #[arg(long)]
    pub(crate) escaped: bool,
    /// Fail unless an exclusive lock fences the transaction
    #[arg(long)]
    pub(crate) fenced: bool,
    /// Fail immediately if another transaction has locked one of the objects
    #[arg(short, long, conflicts_with = "wait")]
    pub(crate) nonblock: bool,
    /// How long to wait for the servers and for other transactions
    #[arg(short, long, alias = "timeout", value_name = "SECS", default_value = "5", value_parser = parse_duration)]
    pub(crate) wait: Duration,
    /// Description to show in 'rmctl txn ls'
    #[arg(long, value_name = "TEXT", default_value = "")]
    pub(crate) label: String,
    /// The objects and their new values
    #[arg(value_name = "NODE:KEY=VALUE")]
    #[arg(required_unless_present_any = ["add", "delete", "file", "set"])]
    pub(crate) changes: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct GetArgs {
    /// Print only the values: the exact bytes of one object, or a line for each of several
    #[arg(long)]
    pub(crate) raw: bool,
    /// Decode backslash escapes in keys. With --raw, print each value as one line with \xNN
    /// escapes, and \N for an absent object
    #[arg(long)]
    pub(crate) escaped: bool,
    /// Timeout for the read, including the wait for transactions [default: at most 10]
    #[arg(short, long, alias = "timeout", value_name = "SECS", value_parser = parse_timeout)]
    pub(crate) wait: Option<Duration>,
    /// The objects
    #[arg(required = true, value_name = "NODE:KEY")]
    pub(crate) objects: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct SettleArgs {
    /// ID of the transaction
    pub(crate) id: TransactionId,
    /// Participant whose disk is lost. The transaction coordinator stops waiting for it
    #[arg(long, value_name = "SERVER", conflicts_with_all = ["commit", "abort"])]
    pub(crate) gone: Option<String>,
    /// Commit the transaction if no server knows its outcome
    #[arg(long, requires = "force")]
    pub(crate) commit: bool,
    /// Abort the transaction if no server knows its outcome
    #[arg(long, requires = "force", conflicts_with = "commit")]
    pub(crate) abort: bool,
    /// Confirm that this cannot be undone (required with --commit, --abort and --gone)
    #[arg(long)]
    pub(crate) force: bool,
    /// Reason to record in the servers' audit logs
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    pub(crate) reason: String,
}

#[derive(Args, Debug)]
pub(crate) struct MarkArgs {
    /// Object servers to act on [default: all that are known]
    #[arg(long, global = true, value_name = "NODE,..", value_delimiter = ',')]
    pub(crate) at: Vec<String>,
    #[command(subcommand)]
    pub(crate) command: MarkCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum MarkCommand {
    /// List the marks
    Ls,
    /// Delete a lock's fencing mark, so that the server accepts lower tokens again
    Reset {
        /// Confirm that earlier holders' fencing tokens will be accepted again (required)
        #[arg(long, required = true)]
        force: bool,
        /// Reason to record in the audit log
        #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
        reason: String,
        /// Resource type: rw-lock, dlm, byte-range, semaphore, path or a numeric type ID
        #[arg(long = "type", value_name = "TYPE", default_value = RwLockType::NAME, value_parser = parse_type)]
        type_id: TypeId,
        /// Name of the lock
        #[arg(value_parser = name_parser())]
        name: ResourceKey,
    },
    /// Raise the fencing marks to the tokens of every enclosing 'rmctl lock' and 'rmctl op run'
    Raise,
}

const MARK_HELP: &str = "\
Examples:
  rmctl lock volumes/42 -- rmctl txn mark raise --at n1,n2
  rmctl txn mark reset --force --reason 'new lock service' volumes/42

Each server is handled separately, and all three commands are safe to repeat.

Exit status:
  0    succeeded on every server
  1    a transaction blocks the command
  64   invalid arguments
  75   a server is unavailable
  77   permission denied
  113  a lock was lost
  114  the outcome at a server is unknown";

const PUT_HELP: &str = "\
Examples:
  rmctl txn put n1:accounts/ann=70 n2:accounts/ben=130 --if n1:accounts/ann@12
  number=$(rmctl txn put --add n1:orders/last=1)

Under an exclusive lock of 'rmctl lock' or 'rmctl op run', the transaction is
fenced: it commits only while all enclosing calls hold their locks. Unset
RM_HOLDS for an unfenced write.

In NODE:KEY=VALUE and --file, the key ends at the first '='. Use --set for a key
that may contain '='. With --escaped, write \\x3d for a '=' in a key and \\x00
for NUL.

Exit status:
  0      committed
  1      an object has a different version or is blocked, or --add failed
         because the value is not an integer or would overflow
  64     invalid arguments
  75     a server is unavailable
  77     permission denied
  113    a lock was lost
  114    the outcome is unknown: run 'rmctl txn show' before you repeat the
         command
  128+N  signal N aborted the transaction
With any status but 0 and 114, nothing was changed.";

const GET_HELP: &str = "\
Exit status:
  0   all objects exist
  1   at least one object does not exist; the others are printed
  64  invalid arguments
  75  a transaction blocks an object, or a server is unavailable: try again
      later
  77  permission denied";

const SETTLE_HELP: &str = "\
A transaction blocks its objects, even for reads, until its coordinator reports
the outcome. If the coordinator is only down, wait for it to restart. If its
disk is lost, this command queries all other servers, and if one of them has
committed, the others commit too. Otherwise, find out which result the
transaction's client received. Use --force --commit if the client saw a commit,
and --force --abort if it did not.

Exit status:
  0   the transaction is settled
  1   no server knows the outcome
  64  invalid arguments
  75  no server is available";

fn parse_timeout(text: &str) -> Result<Duration, &'static str> {
    let timeout = Some(parse_duration(text)?).filter(|timeout| !timeout.is_zero());
    timeout.ok_or("a read needs time for a round trip: use a duration above 0, such as 0.5")
}
