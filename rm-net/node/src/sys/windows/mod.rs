//! The system calls of Windows, which runs only clients.
//!
//! The items are documented in the Unix half. The comments here describe the differences.

pub(crate) mod agent;
pub(crate) mod clock;
pub(crate) mod exit_proof;
pub(crate) mod file;
pub(crate) mod process;
pub(crate) mod socket;
pub(crate) mod unix_socket;
