//! Tests of programs that fork or change their working directory.
//!
//! Both affect the whole process, so each test runs in a process of its own.
#![cfg(target_os = "linux")]

mod clients;
mod files;
mod harness;
#[cfg(feature = "objects")]
mod objects;
mod paths;
#[cfg(feature = "tls")]
#[expect(dead_code, reason = "other test targets use the rest")]
#[path = "../common/pki.rs"]
mod pki;
mod servers;
mod stored_files;
