//! Tests of locks together with SQLite, loom and `tower`, and of the examples.
//!
//! The tests of metrics and traces are separate targets, because recorders and subscribers affect
//! the whole process.

mod bank;
mod examples;
mod fencing;
mod fencing_sql;
mod lock_type;
mod model_faults;
mod model_search;
mod model_store;
mod model_tokio;
mod model_tutorial;
mod models;
mod services;
mod tower;
