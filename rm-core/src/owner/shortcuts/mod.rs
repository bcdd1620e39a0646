//! Ways to save time and memory when a full owner or a full walk would decide nothing new.

pub(super) mod batch;
mod collecting;
pub(super) mod compact;
pub(super) mod fast_path;
pub(super) mod first_loan;
pub(super) mod repeats;
pub(super) mod tail;
