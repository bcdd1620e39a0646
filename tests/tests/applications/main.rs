//! Models of the manual's complete programs.
//!
//! A plain `cargo test` leaves this target out. Run `cargo xtask verify --only applications`.

mod bank;
mod budget;
mod fencing;
mod lock_type;
// In this target, each model that fails runs again with unrelated tickers.
#[path = "../models/main.rs"]
mod models;
mod paths;
mod read_cache;
mod resize;
mod roles;
