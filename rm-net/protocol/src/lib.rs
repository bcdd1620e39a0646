//! The protocol between the nodes of `rm-net`: sessions, cluster membership, and the handover of
//! resources between members.
//!
//! This crate performs no I/O. `rm-node` supplies the clock, the sockets and the disk, and
//! `rm-wire` encodes the packets. The crate is not stable, and `rm-net` does not re-export it.
//!
//! # Layers
//!
//! A module imports only from its own row and the rows above it.
//!
//! | Modules | Contents |
//! |---|---|
//! | [`coordination`] | membership: which servers are in the view |
//! | [`session`] | reliable delivery under a lease |
//! | [`cluster`] | lenders and borrowers, which move resources between members |

pub mod cluster;
pub mod coordination;
pub mod session;
