//! Tests of the `rmctl` commands with real processes.

mod connection_loss;
mod counter;
mod demo;
mod doctor;
mod files;
#[cfg(target_os = "linux")]
mod flock;
mod json;
mod lock;
mod other_services;
mod outages;
mod permits;
mod pile_ups;
mod polls;
#[cfg(feature = "objects")]
mod recipes;
mod release;
mod restarts;
mod scenarios;
#[cfg(feature = "tls-ring")]
mod setup;
#[cfg(target_os = "linux")]
mod supervision;
#[cfg(all(feature = "top", target_os = "linux"))]
mod top;
mod tutorial;
mod why;
