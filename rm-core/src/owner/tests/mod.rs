//! Tests of owners: the exact effects of single inputs.

mod adaptive;
mod blockers;
mod claim;
mod compatibility;
mod consumable;
mod group;
mod handover;
mod notice;
mod one_owner;
mod revoke;
mod shutdown;
mod succession;
mod takeover;
mod two_owners;
mod units;
mod value;
mod wait_graph;
