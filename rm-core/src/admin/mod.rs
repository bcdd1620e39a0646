//! What an operator uses: access rules, queries and commands.

pub mod access;
pub mod command;
pub mod inspect;
mod redaction;
