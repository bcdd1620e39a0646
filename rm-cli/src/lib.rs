//! The programs `rmd`, the server, and `rmctl`, the command-line tool.
//!
//! To build a daemon with your own resource types, use [`Daemon`] through `rm_net::Daemon`.
//!
//! # Examples
//!
//! This is the complete source of `rmd`:
//!
//! ```no_run
//! fn main() -> std::process::ExitCode {
//!     rm_cli::Daemon::new().run()
//! }
//! ```
//!
//! # Layers
//!
//! A module imports only from the rows above it.
//!
//! | Modules | Contents |
//! |---|---|
//! | `io` | Exit codes, output, signals and input files |
//! | `args` | The flags of both programs |
//! | `remote`, `host` | Connections to servers; local mechanisms that both programs use |
//! | `report` | JSON and text forms of server state |
//! | `rmd` | The server: settings, logging, access rules, HTTP and `libdlm` |
//! | `rmctl`, `daemon` | One module for each command; the entry point of the server |
//!
//! # Conventions
//!
//! Results go to standard output, and everything else goes to standard error. With `--json`, both
//! streams carry one JSON object per line. A command returns an exit code or a `Failure` instead of
//! ending the process, so guards and temporary files are always dropped first.
//!
//! The main thread drives the main future and starts all child processes, because Linux ties a
//! child's parent-death signal to the thread that started it.
//!
//! Each file that logs declares a `LOG_TARGET` that starts with `rm_net`, because users' log
//! filters rely on that prefix.

#![cfg(unix)]

mod args;
mod daemon;
mod host;
mod io;
mod remote;
mod report;
mod rmctl;
mod rmd;

pub use self::daemon::Daemon;
pub use self::rmctl::rmctl;
