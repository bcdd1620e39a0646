//! The identity of this process: its host name, and the secret *ticket* with which each run of the
//! process proves its identity.

use rm_protocol::session::Ticket;

use crate::sys::clock::stamp_now;
use crate::sys::os;

const LOG_TARGET: &str = "rm_net::process_identity";

/// Returns the host name, or `node` if the system has none.
pub fn host_name() -> String {
    let name = os::process::host_name();
    if name.is_empty() { "node".into() } else { name }
}

/// Returns a new secret ticket for this run of the process. The boot ID is derived from the ticket,
/// and both are unique to the run.
pub(crate) fn fresh_ticket() -> Ticket {
    let mut ticket = Ticket::default();
    if getrandom::fill(&mut ticket.0).is_err() {
        // Without system randomness, fall back to the clock and the process ID. These differ
        // between incarnations on one machine, but can be guessed.
        tracing::warn!(target: LOG_TARGET, "the system provides no random numbers: this process's ticket may be guessable");
        let seed = u128::from(stamp_now().as_nanos()) << 32 | u128::from(std::process::id());
        ticket.0 = seed.to_be_bytes();
    }
    ticket
}
