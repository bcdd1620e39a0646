//! The identity of this process: the name of its host, and the secret of each run.

use rm_core::session::Ticket;

use crate::sys::clock::stamp_now;

const LOG_TARGET: &str = "rm_net::process_identity";

/// The host's name, as far as the system knows one.
pub fn host_name() -> String {
    let name = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    if name.is_empty() { "node".into() } else { name }
}

/// The secret of this run, from which its number is made: no other run has either.
pub(crate) fn fresh_ticket() -> Ticket {
    let mut ticket = Ticket::default();
    if getrandom::fill(&mut ticket.0).is_err() {
        // Without randomness from the system: the clock and the process, which differ between runs of one machine, but
        // which others may guess.
        tracing::warn!(target: LOG_TARGET, "the system gives no random numbers: others may guess this run's ticket");
        let seed = u128::from(stamp_now().as_nanos()) << 32 | u128::from(std::process::id());
        ticket.0 = seed.to_be_bytes();
    }
    ticket
}
