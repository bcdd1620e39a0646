//! The flags that determine how long a killed `rmctl` blocks its locks.

use std::time::Duration;

use clap::Args;
use rm_core::lease::{LEASE_MAX, LEASE_MIN};

use super::parse::parse_duration;

#[derive(Args, Debug)]
pub(crate) struct SessionArgs {
    /// Ask for a shorter lease than the server's (at least 1s), so that a crash blocks the locks
    /// for less time. A lease shorter than the failover time does not survive a failover
    #[arg(long, value_name = "DURATION", value_parser = parse_lease)]
    pub(crate) lease: Option<Duration>,
    /// If rmctl is killed, keep its locks until the lease expires, even on a Unix socket. Use this
    /// if work under the locks may continue without rmctl
    #[arg(long)]
    pub(crate) no_reclaim_on_exit: bool,
}

fn parse_lease(text: &str) -> Result<Duration, &'static str> {
    let lease = parse_duration(text).ok();
    let lease = lease.filter(|lease| (LEASE_MIN..=LEASE_MAX).contains(lease));
    lease.ok_or("expected a lease between 1s and 1h, such as 3s")
}
