//! Fuzz targets for the code that handles untrusted input. Each is a function of a byte slice,
//! called by a coverage-guided fuzzer.
//!
//! | Module | Input | Invariants |
//! |---|---|---|
//! | [`codec`] | data on a lock session or an [object connection](objects) | decoding yields a packet or an error; packets survive a round trip |
//! | [`session`] | frames from a hostile debtor or creditor | no panic; validity never outlasts the lease; nothing is delivered twice or after termination |
//! | [`engine`] | actions of honest nodes and messages from a hostile debtor | the creditor's ledger is exact; honest holders never conflict; all honest requests are served once the hostile debtor is removed |
//! | [`texts`] | names and etcd values | parsing yields a value or an error; values survive a round trip |
//!
//! Each target panics when an invariant is violated, so a failing input is also a failing test.
//! `tests/corpus.rs` runs every input in `corpus` and `regressions` as an ordinary test, without a
//! fuzzer. `cargo xtask fuzz` runs the fuzzer and saves inputs that reach new paths.
//!
//! The targets are deterministic. They use no clock, randomness or threads.

pub mod codec;
pub mod engine;
pub mod objects;
pub mod session;
pub mod texts;

mod hostile;

/// A fuzz target's name and entry point.
pub type Target = (&'static str, fn(&[u8]));

/// All fuzz targets. Each has the same name as its corpus directory and its binary.
pub const TARGETS: [Target; 4] = [
    ("codec", codec::run),
    ("engine", engine::run),
    ("session", session::run),
    ("texts", texts::run),
];
