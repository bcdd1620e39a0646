//! Hash tables for keys that are already hashes or are small integers.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};

/// A set of states, each identified by a 128-bit fingerprint.
pub(super) type Identities = HashSet<u128, BuildHasherDefault<Fold>>;

/// A map with integer keys of up to 128 bits.
pub(super) type HashedMap<K, V> = HashMap<K, V, BuildHasherDefault<Fold>>;

/// A hasher that mixes the two halves of an integer by multiplication. The keys are not
/// adversarial, so it needs no collision resistance.
#[derive(Default)]
pub(super) struct Fold(u64);

/// An odd constant with no regular bit pattern: 2^64 divided by the golden ratio.
const MIX: u64 = 0x9e37_79b9_7f4a_7c15;

impl Hasher for Fold {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for &byte in bytes {
            self.0 = (self.0.rotate_left(8) ^ u64::from(byte)).wrapping_mul(MIX);
        }
    }

    fn write_u128(&mut self, number: u128) {
        let halves = (number as u64) ^ ((number >> 64) as u64).wrapping_mul(MIX).rotate_left(32);
        let product = u128::from(halves ^ MIX) * u128::from(MIX);
        self.0 = (product as u64) ^ ((product >> 64) as u64);
    }
}
