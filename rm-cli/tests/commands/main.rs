//! Tests of the `rmctl` commands with real processes.

mod connection_loss;
mod counter;
mod demo;
#[cfg(target_os = "linux")]
mod descendants;
mod doctor;
#[cfg(target_os = "linux")]
mod endings;
mod files;
#[cfg(target_os = "linux")]
mod flock;
#[cfg(target_os = "linux")]
mod interrupted;
mod json;
#[cfg(target_os = "linux")]
mod killed;
mod lock;
mod other_services;
mod outages;
mod release;
mod scenarios;
#[cfg(target_os = "linux")]
mod sessions;
#[cfg(feature = "tls")]
mod setup;
#[cfg(target_os = "linux")]
mod terminal;
#[cfg(all(feature = "top", target_os = "linux"))]
mod top;
mod tutorial;
mod why;
