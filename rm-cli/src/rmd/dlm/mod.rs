//! `rmd --agent --dlm`: serves the programs on this host that use `libdlm`.
//!
//! ```text
//! server      rmd --agent --dlm: the socket, and what programs share
//! program     one program: its calls and its notices
//! processes   the processes of a program, and how to kill them
//! lost        what becomes of programs whose locks are lost
//! abandon     the exit of an agent whose locks may still be in use
//! membership  which lockspaces have other hosts
//! ```

pub(crate) use self::server::DlmServer;

mod abandon;
mod lost;
mod membership;
mod processes;
mod program;
mod server;
