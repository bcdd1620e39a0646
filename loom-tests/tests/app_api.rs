//! The released API of `rm_loom::app`, which exists only without flags. See `tests/public-api`.

#![cfg(not(any(rm_loom, rm_shuttle)))]
#![allow(warnings, let_underscore_lock, unused_must_use, clippy::all)]

// The checks name `Client` by its stable path, but `rm-net` is not a dependency of this crate.
use rm_node as rm_net;

include!("../../tests/public-api/prelude.rs");
include!("../../tests/public-api/generated/rm_loom_app.rs");
