//! `rmd --agent --dlm`: serves the programs on this host that use `libdlm`.
//!
//! | Module | Contents |
//! |---|---|
//! | `server` | The socket, and the state that all programs share |
//! | `program` | The calls and notices of one program |
//! | `counters` | A program's operations on counters |
//! | `processes` | Tracking and killing a program's processes |
//! | `lost` | The actions against programs whose locks are lost |
//! | `abandon` | Emergency exit while locks may still be in use |
//! | `membership` | Tracking which lockspaces other hosts have joined |

pub(crate) use self::server::DlmServer;

mod abandon;
mod counters;
mod lost;
mod membership;
mod processes;
mod program;
mod server;
