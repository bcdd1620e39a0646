//! The released API of `rm_loom::app`, which exists only without flags. See `tests/public-api`.

#![cfg(not(any(rm_loom, rm_shuttle)))]
#![allow(warnings, unused_must_use, clippy::all)]

include!("../../tests/public-api/prelude.rs");
include!("../../tests/public-api/generated/rm_loom_app.rs");
