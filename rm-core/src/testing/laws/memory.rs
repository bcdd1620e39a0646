//! The allocation law: a decoder must not allocate memory based on a length that exceeds the
//! remaining input.
//!
//! A peer can put any length into an encoding. If `decode` trusts that length, a packet of a few
//! bytes can kill the node. This check inserts lengths into valid encodings, roughly doubling the
//! length each time. If the process's address space grows with the lengths, `decode` trusts them.
//! The growth is visible long before memory runs out, and detecting it needs no custom allocator.
//! Only Linux reports the peak address space size, so the check finds nothing on other platforms.
//!
//! A failed allocation aborts the process, so the check avoids writing a length that the decoder
//! could misread as huge. It tries eight-byte lengths first, in the byte order that the encoding
//! suggests. Four-byte lengths are chosen to have the same value in both byte orders.

use core::cell::RefCell;
use core::ops::Range;

use proptest::strategy::Strategy;

use super::{BrokenLaw, LawSettings, run};
use crate::credit::Malformed;

/// Number of valid encodings into which the check inserts huge lengths. A bug that affects one
/// encoding usually affects all of them.
const ENCODINGS: usize = 16;

/// Number of byte offsets in each encoding at which to insert a huge length, starting at the first
/// byte.
const PLACES_MAX: usize = 24;

/// The exponents of the lengths that the check inserts into encodings. The lengths are powers of
/// two.
const POWERS: Range<u32> = 16..32;

/// The minimum memory growth that is attributed to the decoder, in kB. Unrelated concurrent
/// activity in the process usually allocates less.
const GROWTH_MIN: u64 = 16 << 10;

/// The check fails if memory use grows for this many inserted lengths in a row. One is not enough,
/// because other threads also allocate.
const GROWTHS: u32 = 3;

/// A function that writes a power-of-two length at an offset in an encoding, or returns `None` if
/// that is not possible.
type Claim = fn(&[u8], usize, u32) -> Option<Vec<u8>>;

/// The length encodings to try, ordered so that a decoder is unlikely to misread a length as huge
/// and abort.
const CLAIMS: [Claim; 3] = [eight_bytes, four_bytes, groups_of_seven_bits];

/// Tests `decode` on `encodings` in which some bytes are replaced by a huge length.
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
    // Disable proptest's shrinking. The process's peak address space size never decreases, so a
    // failure can be observed only once.
    let encodings = proptest::collection::vec(encodings, ENCODINGS).no_shrink();

    let holds = |encodings: &Vec<Vec<u8>>| {
        for claim in CLAIMS {
            for encoding in encodings {
                let mut places = 0..encoding.len().min(PLACES_MAX);
                if places.any(|place| grows(|power| claim(encoding, place, power), decode)) {
                    return Err("memory grows with the length".into());
                }
            }
        }
        Ok(())
    };
    let describe = |_: &_| format!("{:?}", tried.borrow());
    run(law, &encodings, settings.with_cases(1), &holds, &describe)
}

/// Returns `true` if memory use grows repeatedly as the length inserted into an encoding increases.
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

/// Replaces a small eight-byte number with a length. The number's zero bytes reveal its byte order.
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

/// Writes a four-byte length that has the same value in both byte orders.
fn four_bytes(encoding: &[u8], place: usize, power: u32) -> Option<Vec<u8>> {
    let length = 1_u32 << power;
    let bytes = (length | length.swap_bytes()).to_be_bytes();
    (place + 4 <= encoding.len()).then(|| replaced(encoding, place, 4, &bytes))
}

/// Writes a length in LEB128: groups of seven bits, lowest first, with the high bit set on all but
/// the last byte.
fn groups_of_seven_bits(encoding: &[u8], place: usize, power: u32) -> Option<Vec<u8>> {
    let mut bytes = vec![0x80; power as usize / 7];
    bytes.push(1 << (power % 7));
    Some(replaced(encoding, place, 1, &bytes))
}

fn replaced(encoding: &[u8], place: usize, width: usize, by: &[u8]) -> Vec<u8> {
    [&encoding[..place], by, &encoding[place + width..]].concat()
}

/// Returns the peak address space size of this process, in kB.
pub(super) fn peak() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mut lines = status.lines();
    let peak = lines.find_map(|line| line.strip_prefix("VmPeak:"))?;
    peak.trim().strip_suffix(" kB")?.parse().ok()
}
