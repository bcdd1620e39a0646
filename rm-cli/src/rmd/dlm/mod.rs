//! Programs that were written for `libdlm`: how `rmd` serves them, and `rmctl dlm`.
//!
//! ```text
//! command     rmctl dlm ls, join, leave, exec
//! server      rmd --agent --dlm: the socket, and what programs share
//! program     one program: its calls and its notices
//! processes   the processes of a program, and how to kill them
//! lost        what becomes of programs whose locks are lost
//! abandon     the exit of an agent whose locks may still be in use
//! membership  which lockspaces have other hosts
//! files       what the kernel's lock manager would tell in /sys
//! socket      Unix sockets of packets
//! ```

pub(in crate::cli) use self::server::DlmServer;

mod abandon;
mod lost;
mod membership;
mod processes;
mod program;
mod server;
