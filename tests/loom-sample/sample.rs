//! The model that `cargo xtask test` runs. It has its own package, because the tests of `rm-loom`
//! compile every built-in type. Those tests contain the same model.

#![cfg(rm_loom)]

use rm_loom::local::Local;
use rm_loom::rw::Rw;

#[test]
fn exclusion_of_two() {
    rm_loom::suite::exclusion_of_two::<Local<Rw>>("exclusion_of_two");
}
