//! Integration tests of six-mode locks, counters and the lock manager, in one process.

mod counter;
mod laws;
mod linux;
mod manager;
mod modes;
mod random_calls;
