//! The integer encoding used by credits. It is unsigned LEB128, with seven bits per byte and the
//! least significant group first.
//!
//! Each number has exactly one encoding, so that equal credits have equal bytes. Overlong encodings
//! are rejected. Small numbers take one byte, and the largest take ten.

use crate::primitives::Malformed;

/// Maximum length of an encoded number, in bytes.
pub const BYTES_MAX: usize = 10;

/// Appends the encoding of `number` to `out`.
#[inline]
pub fn encode(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Decodes the number at the start of `bytes` and returns it with the remaining bytes.
///
/// # Errors
///
/// Returns [`Malformed`] if the input is empty or truncated, if the number exceeds 64 bits, or if
/// the encoding is overlong.
#[inline]
pub fn decode(bytes: &[u8]) -> Result<(u64, &[u8]), Malformed> {
    let mut number = 0_u64;
    for (index, &byte) in bytes.iter().enumerate() {
        let bits = u64::from(byte & 0x7f);
        let shift = 7 * index as u32;
        // If any bits would be shifted out, the number exceeds 64 bits.
        if shift >= u64::BITS || bits << shift >> shift != bits {
            return Err(Malformed);
        }
        number |= bits << shift;
        if byte & 0x80 == 0 {
            let overlong = byte == 0 && index > 0;
            return if overlong {
                Err(Malformed)
            } else {
                Ok((number, &bytes[index + 1..]))
            };
        }
    }
    Err(Malformed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_round_trips_and_leaves_remaining_bytes() {
        for number in [0, 1, 0x7f, 0x80, 1 << 32, u64::MAX] {
            let mut bytes = Vec::new();
            encode(number, &mut bytes);
            assert!(bytes.len() <= BYTES_MAX);
            bytes.push(7);
            assert_eq!(decode(&bytes), Ok((number, &[7][..])));
        }
    }

    #[test]
    fn malformed_numbers_are_rejected() {
        assert_eq!(decode(&[]), Err(Malformed));
        assert_eq!(decode(&[0x80]), Err(Malformed), "a truncated number");
        assert_eq!(decode(&[0x81, 0]), Err(Malformed), "an overlong number");
        let above = [&[0xff; 9][..], &[0x02]].concat();
        assert_eq!(decode(&above), Err(Malformed), "a number above 64 bits");
        assert_eq!(
            decode(&[0x80; 40]),
            Err(Malformed),
            "an unterminated number"
        );
    }
}
