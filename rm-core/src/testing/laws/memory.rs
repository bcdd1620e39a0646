//! The law of memory: a length that nothing follows sets none aside.
//!
//! A peer may claim any length, and a `decode` that believes it has its node killed by a packet of a few bytes. Here lengths
//! are put into good encodings, each time one about twice as large. Where the address space of this process grows with them,
//! `decode` believes them. That shows long before memory is short, and takes no allocator of its own. Only Linux tells how
//! large the address space has been: elsewhere nothing is found.
//!
//! A length that is read in another way than it was written would be far too large at once, and no memory at all ends a
//! process. So numbers of eight bytes go first, in the order that an encoding shows; those of four bytes read the same from
//! both ends.

use core::cell::RefCell;
use core::ops::Range;

use proptest::strategy::Strategy;

use super::{BrokenLaw, LawSettings, run};
use crate::credit::Malformed;

/// The number of encodings into which lengths are put. What is wrong with one is mostly wrong with all.
const ENCODINGS: usize = 16;

/// The number of places in each, from its first byte on.
const PLACES_MAX: usize = 24;

/// The claimed lengths, as powers of two.
const POWERS: Range<u32> = 16..32;

/// The growth that counts, in kB. What else a process does at this very moment mostly takes less.
const GROWTH_MIN: u64 = 16 << 10;

/// The number of lengths in a row with which memory has to grow: other threads take some too.
const GROWTHS: u32 = 3;

/// An encoding with a length of that power of two at a place, if there can be one.
type Claim = fn(&[u8], usize, u32) -> Option<Vec<u8>>;

/// The ways in which lengths are written, in the order in which they are safe to try.
const CLAIMS: [Claim; 3] = [eight_bytes, four_bytes, groups_of_seven_bits];

/// Tries `decode` on `encodings` in which a part is a huge length.
pub(super) fn check_lengths<V>(
    law: &'static str,
    encodings: impl Strategy<Value = Vec<u8>>,
    decode: fn(&[u8]) -> Result<V, Malformed>,
    settings: LawSettings,
) -> Result<(), BrokenLaw> {
    let tried = RefCell::new(Vec::new());
    let decode = |bytes: Vec<u8>| {
        tried.replace(bytes);
        drop(decode(&tried.borrow()));
    };
    // What was found shows only once: the address space has been that large from then on.
    let encodings = proptest::collection::vec(encodings, ENCODINGS).no_shrink();
    run(
        law,
        &encodings,
        settings.with_cases(1),
        |encodings| {
            for claim in CLAIMS {
                for encoding in encodings {
                    let mut places = 0..encoding.len().min(PLACES_MAX);
                    if places.any(|place| grows(|power| claim(encoding, place, power), decode)) {
                        return Err("memory grows with the length".into());
                    }
                }
            }
            Ok(())
        },
        |_| format!("{:?}", tried.borrow()),
    )
}

/// Returns whether memory grows with the length in some bytes, and goes on to grow.
fn grows(claim: impl Fn(u32) -> Option<Vec<u8>>, decode: impl Fn(Vec<u8>)) -> bool {
    let Some(mut before) = peak() else {
        return false;
    };
    let mut growths = 0;
    for bytes in POWERS.map_while(claim) {
        decode(bytes);
        let now = peak().unwrap_or(before);
        let is_large = now - before >= GROWTH_MIN;
        growths = if is_large { growths + 1 } else { 0 };
        if growths == GROWTHS {
            return true;
        }
        before = now;
    }
    false
}

/// A small number shows by its zeros which end it begins at.
fn eight_bytes(encoding: &[u8], place: usize, power: u32) -> Option<Vec<u8>> {
    let written: [u8; 8] = *encoding[place..].first_chunk()?;
    let length = 1_u64 << power;
    let length = match (u64::from_le_bytes(written), u64::from_be_bytes(written)) {
        (1..=0xff, _) => length.to_le_bytes(),
        (_, 1..=0xff) => length.to_be_bytes(),
        _ => return None,
    };
    Some(replaced(encoding, place, 8, &length))
}

/// The same number from both ends.
fn four_bytes(encoding: &[u8], place: usize, power: u32) -> Option<Vec<u8>> {
    let length = 1_u32 << power;
    let bytes = (length | length.swap_bytes()).to_be_bytes();
    (place + 4 <= encoding.len()).then(|| replaced(encoding, place, 4, &bytes))
}

/// The lowest group goes first, and all but the last have the highest bit: LEB128.
fn groups_of_seven_bits(encoding: &[u8], place: usize, power: u32) -> Option<Vec<u8>> {
    let mut bytes = vec![0x80; power as usize / 7];
    bytes.push(1 << (power % 7));
    Some(replaced(encoding, place, 1, &bytes))
}

fn replaced(encoding: &[u8], place: usize, width: usize, by: &[u8]) -> Vec<u8> {
    [&encoding[..place], by, &encoding[place + width..]].concat()
}

/// The most address space that this process has had, in kB.
fn peak() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let peak = lines.find_map(|line| line.strip_prefix("VmPeak:"))?;
    peak.trim().strip_suffix(" kB")?.parse().ok()
}
