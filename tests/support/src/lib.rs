//! Fixtures that the tests and benchmarks of this workspace share.
//!
//! | Module | Feature | Contents |
//! |---|---|---|
//! | `built` | | paths of the programs, examples and C libraries of the workspace |
//! | `process` | | child processes that are killed on drop |
//! | `cli` | | `rmd`, `rmctl` and `libdlm` as real processes |
//! | `cli::cluster` | `etcd` | a cluster of `rmd` processes |
//! | `wait` | | blocking until a condition holds |
//! | `pki` | `pki` | certificate authorities and certificates |
//! | `proxy` | `proxy` | a TCP proxy that injects network faults |
//! | `namespaces` | `namespaces` | hosts in network namespaces, whose links can be cut |
//! | `net` | `net` | in-process servers and clients, and scripted peers |
//!
//! Only `net` and `etcd` link `rm-net`. Functions panic on failure unless they return a `Result`.

pub mod built;
pub mod cli;
#[cfg(feature = "namespaces")]
pub mod namespaces;
#[cfg(feature = "net")]
pub mod net;
#[cfg(feature = "pki")]
pub mod pki;
pub mod process;
#[cfg(feature = "proxy")]
pub mod proxy;
pub mod wait;
