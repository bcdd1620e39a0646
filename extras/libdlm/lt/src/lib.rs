//! The C library `libdlm_lt`, a variant of `libdlm` for single-threaded programs.
//!
//! It is built from the same source as `rm-libdlm`, whose documentation also applies here. It has
//! no thread functions, and its blocking calls return -1 if the lock is not granted.
//!
//! # Examples
//!
//! Link with `-ldlm_lt`.
//!
//! ```c
//! #include <stdint.h>
//! #include <sys/types.h>
//! #include <libdlm.h>
//!
//! int main(void) {
//!     struct dlm_lksb lksb = {0};
//!     if (dlm_lock_wait(LKM_EXMODE, &lksb, 0, "job", 3, 0, 0, 0, 0) != 0)
//!         return 1;
//!     /* The lock is held here. */
//!     return dlm_unlock_wait(lksb.sb_lkid, 0, &lksb) != 0;
//! }
//! ```

#[path = "../../src/block.rs"]
mod block;
#[path = "../../src/calls.rs"]
mod calls;
#[path = "../../src/exchange.rs"]
mod exchange;
#[path = "../../src/exports.rs"]
pub mod exports;
#[path = "../../src/extensions.rs"]
pub mod extensions;
#[path = "../../src/handles.rs"]
mod handles;
#[path = "../../src/kill_switch.rs"]
mod kill_switch;
#[path = "../../src/outstanding.rs"]
mod outstanding;
#[path = "../../src/socket.rs"]
mod socket;
#[path = "../../src/space.rs"]
mod space;
#[path = "../../src/threads.rs"]
mod threads;

#[path = "../../../dlm/src/packet.rs"]
#[expect(dead_code, unreachable_pub, reason = "the daemon uses the rest")]
mod packet;
