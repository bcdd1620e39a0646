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
mod servers;
mod stored_files;
