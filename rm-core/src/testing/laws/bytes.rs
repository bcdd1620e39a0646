//! The laws for decoding untrusted bytes into a `Credit` or a `Level`.
//!
//! A peer can send any bytes, by accident or deliberately. Almost valid input is the most
//! dangerous, so mutated encodings are tested before random bytes. A mutation truncates or extends
//! the encoding, changes one byte (such as a length, so that it exceeds the remaining data), or
//! swaps two parts of equal size (such as the elements of a sorted list).

use std::rc::Rc;

use proptest::strategy::Strategy;

use super::memory::check_lengths;
use super::{BrokenLaw, LawSettings, RANDOM_BYTES_MAX, check};
use crate::credit::Malformed;

/// The encoder and decoder of one type of value.
pub(super) struct Codec<V> {
    pub(super) encode: fn(&V) -> Vec<u8>,
    pub(super) decode: fn(&[u8]) -> Result<V, Malformed>,
    /// The statements of the four laws: bounded allocation, no panics, canonical encoding, and
    /// valid decoded values.
    pub(super) laws: [&'static str; 4],
}

/// Tests the laws on mutated encodings of `values` and on random bytes. `is_sound` returns `true`
/// if a decoded value obeys the laws of its type.
pub(super) fn check_bytes<V>(
    values: impl Strategy<Value = V>,
    codec: &Codec<V>,
    settings: LawSettings,
    is_sound: impl Fn(&V) -> bool,
) -> Result<(), BrokenLaw> {
    let Codec {
        encode,
        decode,
        laws: [allocation_law, is_answered, canonical_law, is_value],
    } = *codec;
    let values = Rc::new(values);
    // Check for unbounded allocation first, because the mutated encodings below can also contain
    // huge lengths, which could exhaust memory.
    let encodings = Rc::clone(&values).prop_map(move |value| encode(&value));
    check_lengths(allocation_law, encodings, decode, settings)?;
    let bent = (values, 0..WAYS, 0..RANDOM_BYTES_MAX, 1..=u8::MAX)
        .prop_map(move |(value, way, place, by)| bent(encode(&value), way, place, by));
    let is_canonical = |bytes: &Vec<u8>| decode(bytes).is_ok_and(|v| encode(&v) != *bytes);
    let is_unsound = |bytes: &Vec<u8>| decode(bytes).is_ok_and(|v| !is_sound(&v));
    check(is_answered, &bent, settings, |bytes| {
        matches!(decode(bytes), Ok(_) | Err(Malformed))
    })?;
    check(canonical_law, &bent, settings, |bytes| !is_canonical(bytes))?;
    check(is_value, &bent, settings, |bytes| !is_unsound(bytes))?;
    let wild = proptest::collection::vec(proptest::num::u8::ANY, 0..RANDOM_BYTES_MAX);
    check(is_answered, &wild, settings, |bytes| {
        matches!(decode(bytes), Ok(_) | Err(Malformed))
    })?;
    check(canonical_law, &wild, settings, |bytes| !is_canonical(bytes))?;
    check(is_value, &wild, settings, |bytes| !is_unsound(bytes))
}

/// Number of mutation kinds.
const WAYS: u8 = 8;

/// Returns a slightly mutated copy of `bytes`.
fn bent(mut bytes: Vec<u8>, way: u8, place: usize, by: u8) -> Vec<u8> {
    if bytes.is_empty() {
        return vec![by];
    }
    let place = place % bytes.len();
    match way {
        0 => bytes.truncate(place),
        1 => bytes.push(by),
        2 => bytes[place] = bytes[place].wrapping_add(by),
        3 => bytes.extend_from_within(place..),
        // Swap two parts of 1, 2, 4 or 8 bytes. The parts are aligned to the end of the encoding,
        // because the encoding may start with a header.
        _ => exchange(&mut bytes, 1 << (way - 4), place, usize::from(by)),
    }
    bytes
}

fn exchange(bytes: &mut [u8], width: usize, one: usize, other: usize) {
    let parts = bytes.len() / width;
    if parts > 1 {
        let place = |part: usize| bytes.len() - width * (part % parts + 1);
        let (one, other) = (place(one), place(other));
        (0..width).for_each(|byte| bytes.swap(one + byte, other + byte));
    }
}
