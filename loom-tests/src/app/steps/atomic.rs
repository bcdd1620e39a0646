//! Replacements for the integers and the boolean of [`std::sync::atomic`].
//!
//! A model treats every ordering as `SeqCst`. Check weaker orderings with
//! [loom's types](crate::app#looms-types).

use core::fmt;
use std::sync::atomic;
pub use std::sync::atomic::{Ordering, fence};

use super::{LastUser, step};

macro_rules! atomic {
    ($Atomic:ident($Value:ty), $($update:ident),*) => {
        wrapper!(atomic::$Atomic, $Value, $Value, &mut $Value);

        impl $Atomic {
            /// Calls `compare_exchange`, because a spurious failure could not be replayed.
            #[track_caller]
            pub fn compare_exchange_weak(
                &self, old: $Value, new: $Value, success: Ordering, failure: Ordering,
            ) -> Result<$Value, $Value> {
                self.compare_exchange(old, new, success, failure)
            }

            method!(load(order: Ordering) -> $Value);
            method!(store(value: $Value, order: Ordering));
            method!(compare_exchange(old: $Value, new: $Value, success: Ordering, failure: Ordering)
                -> Result<$Value, $Value>);
            method!(fetch_update(
                set: Ordering, fetch: Ordering, change: impl FnMut($Value) -> Option<$Value>
            ) -> Result<$Value, $Value>);
            $(method!($update(value: $Value, order: Ordering) -> $Value);)*
        }
    };
}

macro_rules! integers {
    ($($Atomic:ident($Value:ty)),*) => {$(
        atomic!($Atomic($Value), swap, fetch_and, fetch_nand, fetch_or, fetch_xor,
            fetch_add, fetch_sub, fetch_max, fetch_min);
    )*};
}

integers! { AtomicI8(i8), AtomicI16(i16), AtomicI32(i32), AtomicI64(i64), AtomicIsize(isize) }
integers! { AtomicU8(u8), AtomicU16(u16), AtomicU32(u32), AtomicU64(u64), AtomicUsize(usize) }
atomic! { AtomicBool(bool), swap, fetch_and, fetch_nand, fetch_or, fetch_xor }

impl AtomicBool {
    method!(fetch_not(order: Ordering) -> bool);
}
