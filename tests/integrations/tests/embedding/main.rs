//! Tests of locks together with SQLite and `tower`, and of the examples.
//!
//! The tests of metrics and traces are separate targets, because recorders and subscribers affect
//! the whole process.

mod examples;
mod fencing;
mod fencing_sql;
mod fencing_sql_paths;
mod services;
mod tower;
