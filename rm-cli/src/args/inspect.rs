//! The flags of the diagnostic and monitoring commands, and of the commands that document `rmctl`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use rm_core::id::ResourceKey;

use super::parse::{name_parser, parse_duration, parse_interval, prefix_parser};

#[derive(Args, Debug)]
#[command(after_help = WHY_HELP)]
pub(crate) struct WhyArgs {
    /// Also trace the newest request whose node name or label contains TEXT to its blockers
    #[arg(long, value_name = "TEXT")]
    pub(crate) r#for: Option<String>,
    /// Name of the lock or other resource
    #[arg(value_parser = name_parser())]
    pub(crate) name: ResourceKey,
}

const WHY_HELP: &str = "\
The output has the holders, the locks that they are waiting for, any deadlock,
the oldest requests and suggested actions. Its lists are shortened to fit on
one screen, except with --json.

A node that holds one lock and waits for another may be running one task or two.
Only lock transactions and nested 'rmctl lock' commands confirm a deadlock.

Exit status:
  0   success, even if no request is waiting
  1   no request matches --for
  64  invalid arguments
  75  no server is available";

#[derive(Args, Debug)]
#[command(after_help = TREE_HELP)]
pub(crate) struct TreeArgs {
    /// Maximum number of locks to inspect
    #[arg(long, value_name = "N", default_value_t = 256, value_parser = clap::value_parser!(u32).range(1..=4096))]
    pub(crate) limit: u32,
    /// Include only names that start with this prefix
    #[arg(value_parser = prefix_parser())]
    pub(crate) prefix: Option<OsString>,
}

const TREE_HELP: &str = "\
The tree has one branch per node and covers all locks whose names start with
PREFIX. Under each server are its clients, and under each relay are the nodes
that borrow from it.

Columns:
  LENT     locks for which the node has credit, either in use or cached
  HELD     holds on the node
  WAITING  waiting requests on the node

To see the details of one lock, use 'rmctl show'.";

#[derive(Args, Debug)]
#[command(
    after_help = "The command exits with 75 if no server answers at the start, or later for 30 s."
)]
pub(crate) struct WatchArgs {
    /// Polling interval. Changes that are undone between two polls are not shown
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = parse_interval)]
    pub(crate) interval: Duration,
    /// Exit with status 0 as soon as the lock is in this state
    #[arg(long, value_enum)]
    pub(crate) until: Option<Until>,
    /// Name of the lock or other resource
    #[arg(value_parser = name_parser())]
    pub(crate) name: ResourceKey,
}

/// The lock state that ends `rmctl watch --until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Until {
    /// The lock has no holders and no waiters
    Free,
    /// The lock has a holder
    Held,
    /// The lock has a waiter
    Wanted,
}

#[derive(Args, Debug)]
pub(crate) struct TypesArgs {
    /// Name or numeric ID of the type whose conflict table to print
    #[arg(value_name = "TYPE")]
    pub(crate) name: Option<String>,
}

#[derive(Args, Debug)]
#[command(after_help = WAIT_HELP)]
pub(crate) struct WaitArgs {
    /// Consider only the lock of this type, as in 'rmctl lock' [default: all types, or dlm if
    /// --mode is neither read nor write]
    #[arg(long = "type", value_name = "TYPE")]
    pub(crate) lock_type: Option<String>,
    /// Ignore the holders and waiters that are compatible with this mode
    #[arg(short, long, value_name = "MODE")]
    pub(crate) mode: Option<String>,
    /// Maximum time to wait, such as 10, 0.5, 250ms or 2m
    #[arg(short, long, value_name = "SECS", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// Exit status to use if the wait times out
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = 1)]
    pub(crate) conflict_exit_code: u8,
    /// Polling interval
    #[arg(long, value_name = "DURATION", default_value = "500ms", value_parser = parse_interval)]
    pub(crate) interval: Duration,
    /// Name of the lock or other resource
    #[arg(value_parser = name_parser())]
    pub(crate) name: ResourceKey,
}

const WAIT_HELP: &str = "\
The command exits when a poll finds that the lock has no holders and no waiters.
Another client may acquire the lock immediately afterwards. To run a command
under mutual exclusion, use 'rmctl lock'. An unresponsive server can delay the
exit by a few seconds beyond --wait.

Exit status:
  0   the lock is free
  1   timed out (see -E)
  64  invalid arguments
  75  timed out while the holders were unknown. Without --wait, no server was
      available at the start, or later for 30 s";

#[derive(Args, Debug)]
#[command(after_help = TOP_HELP)]
pub(crate) struct TopArgs {
    /// Print one snapshot and exit
    #[arg(long)]
    pub(crate) once: bool,
    /// Polling interval, over which rates are computed
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = parse_interval)]
    pub(crate) interval: Duration,
    /// Sort order of the locks
    #[arg(long, value_enum, default_value_t = Sort::Moves)]
    pub(crate) sort: Sort,
    /// Include only names that start with this prefix
    #[arg(value_parser = prefix_parser())]
    pub(crate) prefix: Option<OsString>,
}

const TOP_HELP: &str = "\
A move is a grant of credit to a node or a recall of credit from it.
Acquisitions that a node serves from its cache never reach the server and are
not counted. Each server tracks the 256 locks with the most moves.

Keys:
  Up, Down  select a row                         s  change the sort order
  Tab       switch between the lists of locks    /  filter by prefix
  Enter     explain the selected row             p  pause
  q         quit

With --json or --once, the command prints one snapshot and does not need a
terminal.";

/// The sort order of the locks in `rmctl top`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sort {
    /// Most grants and recalls first
    Moves,
    /// Most recalls first
    Recalls,
    /// By name
    Name,
}

#[derive(Args, Debug)]
pub(crate) struct SchemaArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = SchemaFormat::Json)]
    pub(crate) format: SchemaFormat,
    /// Describe only the output of this command
    #[arg(value_name = "COMMAND")]
    pub(crate) of: Option<String>,
}

/// The output format of `rmctl schema`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SchemaFormat {
    /// One object per line: the command, when the output appears, and its JSON Schema
    Json,
    /// A reference page in Markdown
    Markdown,
}

#[derive(Args, Debug)]
#[command(after_help = COMPLETIONS_HELP)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_enum)]
    pub(crate) shell: clap_complete::Shell,
}

const COMPLETIONS_HELP: &str = "\
bash: rmctl completions bash > ~/.local/share/bash-completion/completions/rmctl
zsh:  rmctl completions zsh > \"${fpath[1]}/_rmctl\"
fish: rmctl completions fish > ~/.config/fish/completions/rmctl.fish";

#[derive(Args, Debug)]
pub(crate) struct ManArgs {
    /// Directory to write the pages of rmctl, its commands and rmd to. For example,
    /// /usr/local/share/man/man1. If omitted, the rmctl page is printed; view it with 'rmctl man |
    /// man -l -'
    pub(crate) dir: Option<PathBuf>,
}
