//! Usage credit for clusters.
//!
//! Anything that can be shared or fought over is a *resource* of some *resource type*; the right to use it is
//! *usage credit*; nodes lend credit to each other. This crate is the framework: the algebra of credit, the
//! books that nodes keep, the one function that decides, all as pure state machines without clock,
//! randomness or I/O.
//!
//! | to | see |
//! |---|---|
//! | define a type of your own | [`ResourceType`](resource::ResourceType), [`Credit`](credit::Credit) |
//! | ask for its resources | [`Domain::resource`](runtime::Domain::resource), [`Acquire`](runtime::Acquire), [`Held`](runtime::Held) |
//! | try it, in all orders of events | `testing::verify`, with the feature `testing` |
//! | say who may do what | [`access`] |
//! | look at who holds and who waits | [`inspect`] |
//!
//! `docs/DEFINING_A_RESOURCE_TYPE.md` goes through the first three. The protocol itself is in further modules, which this page
//! leaves out: they are for those who change it, and may change with each version.

pub mod access;
#[doc(hidden)]
pub mod cluster;
pub mod command;
#[doc(hidden)]
pub mod coordination;
pub mod credit;
#[doc(hidden)]
pub mod deadlock;
#[doc(hidden)]
pub mod doc;
#[doc(hidden)]
pub mod effect;
pub mod error;
#[doc(hidden)]
pub mod event;
#[doc(hidden)]
pub mod fake;
#[doc(hidden)]
pub mod fence;
pub mod id;
pub mod inspect;
#[doc(hidden)]
pub mod ledger;
#[doc(hidden)]
pub mod message;
pub mod number;
#[doc(hidden)]
pub mod owner;
pub mod policy;
pub mod resource;
pub mod runtime;
#[doc(hidden)]
pub mod session;
#[doc(hidden)]
pub mod sync;
#[cfg(feature = "testing")]
pub mod testing;
pub mod time;
#[doc(hidden)]
pub mod timestamp;
pub mod trace;
pub mod value;
#[doc(hidden)]
pub mod view;
#[doc(hidden)]
pub mod wait_histogram;

// Former module names, kept for compatibility.
#[doc(hidden)]
pub use self::{
    deadlock as circle, ledger as book, runtime as front, timestamp as stamp,
    wait_histogram as waits,
};
