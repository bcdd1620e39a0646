//! A request's W3C Trace Context. It is used only for diagnostics and never affects a decision.
//!
//! A trace context travels with its request's [`Note`](crate::id::Note). When a holder releases
//! credit, the holder's context is passed to the waiter. An invalid context from a peer is treated
//! as absent.

use core::fmt;
use core::num::NonZero;
use core::str::FromStr;

use thiserror::Error;

/// The length in bytes of the result of [`TraceContext::to_bytes`].
pub const TRACE_BYTES: usize = 25;

/// The defined flags, which are `sampled` and `random-trace-id`. The standard requires all other
/// flags to be sent as zero.
const FLAGS: u8 = 0b11;

/// A reference to a span in a distributed trace, as carried by the `traceparent` header.
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use rm_net::framework::trace::TraceContext;
///
/// let header = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
/// let trace: TraceContext = header.parse()?;
/// assert!(trace.is_sampled());
/// assert_eq!(trace.to_string(), header);
/// # Ok::<(), rm_net::framework::trace::BadTrace>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TraceContext {
    // The trace ID is split in halves to avoid the 16-byte alignment of `u128`.
    high: u64,
    low: u64,
    span: NonZero<u64>,
    flags: u8,
}

/// The error returned when a string is not a valid trace context.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "not a trace context: expected 00-TRACE-SPAN-FLAGS with 32, 16 and 2 lower-case \
     hexadecimal digits and non-zero IDs"
)]
#[non_exhaustive]
pub struct BadTrace;

impl TraceContext {
    /// Creates the context of span `span_id` in trace `trace_id`. Returns `None` if either ID is
    /// zero, which is invalid.
    ///
    /// Bit 0 of `flags` indicates that the trace is sampled, and bit 1 that its ID is random. All
    /// other bits are cleared.
    #[must_use]
    pub const fn new(trace_id: u128, span_id: u64, flags: u8) -> Option<Self> {
        match NonZero::new(span_id) {
            Some(span) if trace_id != 0 => Some(Self {
                high: (trace_id >> 64) as u64,
                low: trace_id as u64,
                span,
                flags: flags & FLAGS,
            }),
            _ => None,
        }
    }

    /// Returns the trace ID, which has 32 digits in hexadecimal form.
    #[must_use]
    pub const fn trace_id(self) -> u128 {
        (self.high as u128) << 64 | self.low as u128
    }

    /// Returns the span ID, which has 16 digits in hexadecimal form.
    #[must_use]
    pub const fn span_id(self) -> u64 {
        self.span.get()
    }

    /// Returns the trace flags.
    #[must_use]
    pub const fn flags(self) -> u8 {
        self.flags
    }

    /// Returns `true` if the trace is sampled.
    #[must_use]
    pub const fn is_sampled(self) -> bool {
        self.flags & 1 != 0
    }

    /// Encodes the trace ID, the span ID and the flags in big-endian byte order.
    #[must_use]
    pub fn to_bytes(self) -> [u8; TRACE_BYTES] {
        let mut bytes = [0; TRACE_BYTES];
        bytes[..16].copy_from_slice(&self.trace_id().to_be_bytes());
        bytes[16..24].copy_from_slice(&self.span_id().to_be_bytes());
        bytes[24] = self.flags;
        bytes
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes). Returns `None` if `bytes` is not a valid
    /// encoding.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let bytes: &[u8; TRACE_BYTES] = bytes.try_into().ok()?;
        let (trace, rest) = bytes.split_first_chunk::<16>()?;
        let (span, flags) = rest.split_first_chunk::<8>()?;
        let (trace, span) = (u128::from_be_bytes(*trace), u64::from_be_bytes(*span));
        Self::new(trace, span, flags[0])
    }
}

impl FromStr for TraceContext {
    type Err = BadTrace;

    /// Parses a `traceparent` header. For a later version, only the known fields are read, as the
    /// standard requires.
    fn from_str(header: &str) -> Result<Self, BadTrace> {
        let mut parts = header.splitn(5, '-');
        let mut part = |digits| hex(parts.next()?, digits);
        let version = part(2).ok_or(BadTrace)?;
        let trace = part(32).ok_or(BadTrace)?;
        let span = part(16).ok_or(BadTrace)? as u64;
        let flags = part(2).ok_or(BadTrace)? as u8;
        // Version 255 is invalid, and version 0 has no further fields.
        if version == 0xff || version == 0 && parts.next().is_some() {
            return Err(BadTrace);
        }
        Self::new(trace, span, flags).ok_or(BadTrace)
    }
}

/// Parses a number of exactly `digits` lower-case hexadecimal digits.
fn hex(text: &str, digits: usize) -> Option<u128> {
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if text.len() != digits || !text.bytes().all(is_digit) {
        return None;
    }
    u128::from_str_radix(text, 16).ok()
}

impl fmt::Display for TraceContext {
    /// Formats the context as a `traceparent` header.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trace, span, flags) = (self.trace_id(), self.span, self.flags);
        write!(f, "00-{trace:032x}-{span:016x}-{flags:02x}")
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn parse(header: &str) -> Option<TraceContext> {
        header.parse().ok()
    }

    #[test]
    fn a_header_is_read_and_written() {
        let trace = parse(HEADER).expect("a valid header");
        assert_eq!(trace.trace_id(), 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736);
        assert_eq!(trace.span_id(), 0x00f0_67aa_0ba9_02b7);
        assert!(trace.is_sampled());
        assert_eq!(trace.to_string(), HEADER);
        assert_eq!(TraceContext::from_bytes(&trace.to_bytes()), Some(trace));
    }

    #[test]
    fn known_fields_of_later_version_are_parsed() {
        let later = HEADER.replacen("00", "cc", 1);
        assert_eq!(parse(&later), parse(HEADER));
        assert_eq!(parse(&format!("{later}-what-is-new")), parse(HEADER));
    }

    #[test]
    fn unknown_flags_are_cleared() {
        let unknown = HEADER.replacen("-01", "-fd", 1);
        assert_eq!(parse(&unknown), parse(HEADER));
        let random = HEADER.replacen("-01", "-03", 1);
        assert_eq!(parse(&random).map(|trace| trace.to_string()), Some(random));
    }

    #[test]
    fn malformed_headers_are_rejected() {
        let bad = [
            String::new(),
            HEADER.to_uppercase(),
            HEADER.replacen("00", "ff", 1),
            format!("{HEADER}-more"),
            format!("{HEADER}0"),
            HEADER.replace("4bf92f3577b34da6a3ce929d0e0e4736", &"0".repeat(32)),
            HEADER.replace("00f067aa0ba902b7", &"0".repeat(16)),
            HEADER.replace("4bf9", "+bf9"),
            HEADER.replace('-', "_"),
        ];
        for header in bad {
            assert_eq!(header.parse::<TraceContext>(), Err(BadTrace), "{header}");
        }
    }

    #[test]
    fn bytes_with_wrong_length_or_zero_id_are_rejected() {
        let bytes = parse(HEADER).expect("a valid header").to_bytes();
        assert_eq!(TraceContext::from_bytes(&bytes[1..]), None);
        assert_eq!(TraceContext::from_bytes(&[&bytes[..], &[0]].concat()), None);
        assert_eq!(TraceContext::from_bytes(&[0; TRACE_BYTES]), None);
        assert_eq!(TraceContext::new(1, 0, 1), None);
    }
}
