//! The rules of a process's sessions with its creditors.
//!
//! `rm-node` and the simulators all call this module, so a simulation checks the shipped rules. A
//! driver only dials, moves packets and keeps time.

mod connectivity;
mod session;

pub use self::connectivity::{Connectivity, Outage};
pub use self::session::{BorrowerSession, Renewal};
