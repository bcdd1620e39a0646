//! The models that `cargo xtask test` runs. They have their own package, because the tests of
//! `rm-loom` compile every built-in type. Those tests contain the same models.

#![cfg(rm_loom)]

use rm_loom::local::Local;
use rm_loom::pair::Joined;
use rm_loom::rw::Rw;

#[test]
fn exclusion_of_two() {
    rm_loom::suite::exclusion_of_two::<Local<Rw>>("exclusion_of_two");
}

#[test]
fn late_comer_waits() {
    rm_loom::suite::late_comer_waits::<Local<Rw>>("late_comer_waits");
}

#[test]
fn cancel_races_grant() {
    rm_loom::suite::cancel_races_grant::<Local<Rw>>("cancel_races_grant");
}

#[test]
fn recall_races_cached_take() {
    rm_loom::suite::recall_races_cached_take::<Joined<Rw>>("recall_races_cached_take");
}
