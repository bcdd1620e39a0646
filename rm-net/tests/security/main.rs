//! Tests of TLS, identities, access rules and attacks on sessions.

mod attack_table;
mod hostile_sessions;
#[cfg(feature = "tls-ring")]
mod identities;
mod rules;
#[cfg(feature = "tls-ring")]
mod tls;
