//! The flags of `rmctl counter`.

use std::time::Duration;

use clap::Args;
use rm_core::id::ResourceKey;
use rm_dlm::counter::Width;

use super::parse::{name_parser, parse_duration};

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct CounterArgs {
    /// Add N and print the result, which is unique to this caller
    #[arg(long, value_name = "N", group = "change")]
    pub(crate) add: Option<u128>,
    /// Subtract N and print the result; fails if the counter is below N
    #[arg(long, value_name = "N", group = "change")]
    pub(crate) sub: Option<u128>,
    /// Set the counter to N
    #[arg(long, value_name = "N", group = "change")]
    pub(crate) set: Option<u128>,
    /// Raise the counter to N if it is lower
    #[arg(long, value_name = "N", group = "change")]
    pub(crate) at_least: Option<u128>,
    /// Delete the counter, which frees the server's memory, and print 0
    #[arg(long, group = "change")]
    pub(crate) delete: bool,
    /// Counter width in bits: 32, 64, 96 or 128. Addition wraps around. All clients must use the
    /// same width
    #[arg(long, value_name = "N", default_value = "64", value_parser = parse_width)]
    pub(crate) bits: Width,
    /// Wait at most this long for the counter
    #[arg(short, long, alias = "timeout", value_name = "SECS", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
    /// Name of the counter
    #[arg(value_parser = name_parser())]
    pub(crate) name: ResourceKey,
}

impl CounterArgs {
    /// Returns `true` if the options ask for more than reading the counter.
    pub(crate) fn is_change(&self) -> bool {
        let operands = [self.add, self.sub, self.set, self.at_least];
        self.delete || operands.iter().any(Option::is_some)
    }
}

const HELP: &str = "\
Example:
  order=$(rmctl counter orders --add 1)

Without an option, this prints the current number. A counter starts at 0, and
survives a clean restart or drain of its server. After a crash it may be in
doubt: the command then fails until you give --at-least with the highest number
that may have been used. For a counter that survives crashes, use
'rmctl txn put --add NODE:KEY=N'.

Exit status:
  0      done
  1      the counter is in doubt or less than the --sub amount, or the wait
         timed out
  64     invalid arguments
  75     no server is available; try again later
  77     permission denied
  128+N  interrupted by signal N; nothing was changed";

fn parse_width(text: &str) -> Result<Width, &'static str> {
    let bits = text.parse().ok().and_then(Width::from_bits);
    bits.ok_or("a counter has 32, 64, 96 or 128 bits")
}
