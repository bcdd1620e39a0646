//! Tests of `rmd` as a server and as a host agent: settings, access control and HTTP.

mod agent;
mod crowds;
mod environment;
mod epochs;
#[cfg(feature = "http")]
mod http;
#[cfg(feature = "http")]
mod http_metrics;
#[cfg(feature = "http")]
mod lock_api;
mod lock_types;
mod lost_directory;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod memory_stress;
mod passwords;
mod planned_restart;
mod programs;
mod refusals;
#[cfg(target_os = "linux")]
mod releases;
mod rules;
mod service;
#[cfg(feature = "http")]
mod standbys;
#[cfg(feature = "tls-ring")]
mod tls;
#[cfg(target_os = "linux")]
mod without_systemd;
