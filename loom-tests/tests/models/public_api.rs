//! The released API of `rm-loom`, which exists only with `--cfg rm_loom`. See `tests/public-api`.

#![allow(warnings, let_underscore_lock, unused_must_use, clippy::all)]

include!("../../../tests/public-api/prelude.rs");
include!("../../../tests/public-api/generated/rm_loom.rs");

/// Pins a method for which no check can be generated, because `Owner` has no documented path.
fn with_owner<S: rm_loom::subject::Subject>(node: &rm_loom::node::Node<S>) -> u8 {
    node.with_owner(|_| 0)
}
