//! Programs that were written for `libdlm`: how `rmd` serves them, and `rmctl dlm`.
//!
//! ```text
//! command   rmctl dlm ls, join, leave, exec
//! server    rmd --agent --dlm: the socket, and what programs share
//! program   one program: its calls and its notices
//! lost      what becomes of programs whose locks are lost
//! files     what the kernel's lock manager would tell in /sys
//! socket    Unix sockets of packets
//! ```

use std::path::PathBuf;

use self::files::HOST_NUMBER;
pub(in crate::cli) use self::server::DlmServer;
use super::agent;

pub(in crate::cli) mod command;
mod files;
pub(in crate::cli) mod lost;
mod program;
mod server;
mod socket;

/// The path of the daemon's socket, unless told: beside that of the agent.
pub(in crate::cli) fn socket() -> PathBuf {
    agent::own_dir().join("dlm.sock")
}

/// Says what to do about a daemon that does not answer.
const NO_DAEMON: &str =
    "start 'rmd --agent --dlm' on this host, or name its socket with --socket or RM_DLM_SOCKET";
