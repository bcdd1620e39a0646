//! The system calls of Linux, macOS and other Unix systems.

pub(crate) mod agent;
pub(crate) mod clock;
pub(crate) mod exit_proof;
pub(crate) mod file;
pub(crate) mod process;
pub(crate) mod socket;
pub(crate) mod unix_socket;
