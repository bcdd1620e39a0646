//! The porting guide's rule for names that exceed the limit.

use sha2::{Digest as _, Sha256};

pub(super) fn lock_name(key: &[u8]) -> Vec<u8> {
    if key.len() <= 255 {
        return key.to_vec();
    }
    let digest = Sha256::digest(key);
    let hex = digest.iter().map(|byte| format!("{byte:02x}"));
    [&key[..191], String::from_iter(hex).as_bytes()].concat()
}
