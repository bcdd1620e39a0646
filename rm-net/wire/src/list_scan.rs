//! Counts the entries of the lists in an encoded message, before the message is decoded.
//!
//! A two-byte list entry can occupy hundreds of bytes once it is decoded, so a limit on the frame's
//! length does not bound memory. The scan allocates nothing. It descends only into the fields
//! listed in a static table, so its depth does not depend on the input. A message field that
//! contains a list may occur only once, because the decoder would merge repeated occurrences.

use crate::WireError;

/// A repeated field, or a message field that contains one.
#[derive(Debug)]
pub struct Field {
    /// The name in the schema, as `Message.field`.
    pub name: &'static str,
    /// The field number in the schema.
    pub number: u32,
    /// Maximum number of occurrences.
    pub max: usize,
    /// The nested fields to check.
    pub inside: &'static [Self],
}

impl Field {
    /// Describes a field that may occur up to `max` times. `inside` lists the nested fields to
    /// check.
    pub const fn new(name: &'static str, number: u32, max: usize, inside: &'static [Self]) -> Self {
        assert!(inside.len() <= FIELDS_MAX);
        Self {
            name,
            number,
            max,
            inside,
        }
    }
}

/// Maximum number of fields that a table of limits may list for one message.
pub const FIELDS_MAX: usize = 8;

/// An undecoded field of a message.
#[derive(Debug)]
pub struct RawField<'a> {
    /// The field number in the schema.
    pub number: u32,
    /// The payload, if the field is length-delimited.
    bytes: Option<&'a [u8]>,
}

/// Checks the repeated fields in `message` against the limits in `fields`.
///
/// # Errors
///
/// Fails if a field occurs too often, or if the message is not valid protobuf.
pub fn walk(message: &[u8], fields: &[Field]) -> Result<(), WireError> {
    let mut counts = [0; FIELDS_MAX];
    let mut rest = message;
    while let Some(raw) = next_field(&mut rest)? {
        // A field with the wrong wire type is left for the decoder to reject.
        if let Some(bytes) = raw.bytes
            && let Some(index) = fields.iter().position(|field| field.number == raw.number)
        {
            let field = &fields[index];
            counts[index] += 1;
            if counts[index] > field.max {
                let (field, max) = (field.name, field.max);
                return Err(WireError::Count { field, max });
            }
            if !field.inside.is_empty() {
                walk(bytes, field.inside)?;
            }
        }
    }
    Ok(())
}

/// Removes the next field from the front of `rest`. Returns `None` if `rest` is empty.
///
/// # Errors
///
/// Fails if the field is truncated or is not valid protobuf.
pub fn next_field<'a>(rest: &mut &'a [u8]) -> Result<Option<RawField<'a>>, WireError> {
    if rest.is_empty() {
        return Ok(None);
    }
    let key = u32::try_from(varint(rest)?)
        .map_err(|_| WireError::malformed("a field key exceeds 32 bits"))?;
    let bytes = match key & 7 {
        0 => varint(rest).map(|_| None)?,
        1 => take(rest, 8).map(|_| None)?,
        2 => {
            let length = varint(rest)?;
            Some(take(rest, length)?)
        }
        5 => take(rest, 4).map(|_| None)?,
        _ => return Err(WireError::malformed("a field has an unsupported wire type")),
    };
    let number = key >> 3;
    Ok(Some(RawField { number, bytes }))
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> Result<&'a [u8], WireError> {
    usize::try_from(length)
        .ok()
        .and_then(|length| rest.split_off(..length))
        .ok_or_else(|| WireError::malformed("a field extends beyond its enclosing message"))
}

/// Removes a varint from the front of `rest`. Each byte holds seven bits, least significant first.
#[inline]
fn varint(rest: &mut &[u8]) -> Result<u64, WireError> {
    // Almost all keys and lengths take a single byte.
    if let [byte @ ..0x80, after @ ..] = *rest {
        *rest = after;
        return Ok((*byte).into());
    }
    long_varint(rest)
}

fn long_varint(rest: &mut &[u8]) -> Result<u64, WireError> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = *rest
            .split_off_first()
            .ok_or_else(|| WireError::malformed("a varint is truncated"))?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(WireError::malformed("a varint has too many bytes"))
}
