//! The C library `libdlm_lt`: `libdlm` for programs without threads, out of the same source. `rm-libdlm` says all about it.

#[path = "../../src/block.rs"]
mod block;
#[path = "../../src/exports.rs"]
pub mod exports;
#[path = "../../src/handles.rs"]
mod handles;
#[path = "../../src/kill_switch.rs"]
mod kill_switch;
#[path = "../../src/space.rs"]
mod space;

#[path = "../../../rm-dlm/src/packet.rs"]
#[expect(dead_code, unreachable_pub, reason = "the daemon uses the rest")]
mod packet;
