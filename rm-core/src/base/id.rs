//! Identifiers of nodes, processes, peers, requests and loans.
//!
//! The caller supplies all IDs. Because the core generates none itself, it replays
//! deterministically and has fewer distinct states to explore. Reusable IDs carry a generation.

use core::cmp::Ordering;
use core::fmt;
use core::hash::{Hash, Hasher};
use core::num::NonZeroU8;
use std::sync::Arc;

use rm_process::escape_name;
use thiserror::Error;

use crate::trace::TraceContext;

/// Maximum length of a resource name or node name, in bytes.
pub const NAME_BYTES_MAX: usize = 255;

/// Maximum length of the label or mode in a [`Note`], in bytes. Longer strings are truncated.
pub const NOTE_BYTES_MAX: usize = 128;

/// Maximum length of the short description of a conversion, in bytes. It lets the largest recall fit
/// in one frame.
#[doc(hidden)]
pub const CONVERSION_BYTES_MAX: usize = 240;

/// The stable ID of a node, used in request ordering. It is the hash of the node's configured name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

impl NodeId {
    /// Returns the ID of the node called `name`.
    #[must_use]
    pub fn of_name(name: &[u8]) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64(name))
    }
}

/// A random number that a process chooses at startup to distinguish incarnations of the same node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Boot(pub u64);

/// A process incarnation, which identifies a node from one start of its process until it exits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation {
    /// The node.
    pub node: NodeId,
    /// The random number that identifies this incarnation of the node.
    pub boot: Boot,
}

/// A hybrid logical timestamp. It is later than every timestamp that its creator had seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Stamp(pub u64);

impl Stamp {
    /// The timestamp of every prefetch. As the newest request, a prefetch neither overtakes nor
    /// delays a waiter, whatever the clocks say.
    pub(crate) const PREFETCH: Self = Self(u64::MAX / 2);
}

/// The priority class of a request. Requests are ordered by class first and then by age.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(
    clippy::exhaustive_enums,
    reason = "the order of classes is part of the protocol"
)]
pub enum Class {
    /// A holder's request for more credit that precedes all new requests, which may be waiting for
    /// the credit that the holder already has.
    Convert,
    /// A request that holds nothing yet, or a conversion that waits its turn.
    New,
}

/// The position of a request in the global order of all requests. Smaller values go first.
///
/// A request keeps its `Order` for its whole lifetime, and every message sent on its behalf carries
/// that value. All nodes therefore sort requests in the same way. Safety never depends on the
/// order, and an old request may arrive late at any node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct Order {
    /// The priority class.
    pub class: Class,
    /// The time at which the request was created.
    pub stamp: Stamp,
    /// The process incarnation that created the request.
    pub party: Incarnation,
    /// The sequence number of the request within the process incarnation that created it.
    pub seq: u64,
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let class = match self.class {
            Class::Convert => "c",
            Class::New => "",
        };
        let (stamp, node, seq) = (self.stamp.0, self.party.node.0, self.seq);
        write!(f, "{class}#{stamp}.{node:x}.{seq}")
    }
}

/// The ID of a session with an owner's creditor or with one of its debtors.
///
/// The caller assigns one ID per session and never reuses an ID, so a peer that starts a new
/// session is a new peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerId(pub u64);

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "peer {}", self.0)
    }
}

/// The caller's handle for a local request, which effects refer to.
///
/// `index` is intended to be a slot in the caller's slab, so indices are small, dense and reused.
/// `generation` distinguishes successive uses of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_structs, reason = "constructed by the caller")]
pub struct Token {
    /// The slot index.
    pub index: u32,
    /// The generation of the slot's current use.
    pub generation: u32,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}.{}", self.index, self.generation)
    }
}

/// The ID of a creditor's loan, which every credit message carries. IDs increase per resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "the wire format encodes every field"
)]
pub struct LoanId {
    /// The creditor's epoch when the loan was opened.
    pub epoch: u32,
    /// The sequence number of the loan within the epoch in which it was opened.
    pub counter: u32,
}

/// The version of a want. Each want sent on behalf of a request has a new version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u64);

/// The ID of a group of requests that do not conflict with each other on the same node.
///
/// Group members on one node share a single hold, which is the smallest hold that covers all their
/// requests. Across nodes the ID is only a label, because the same credit cannot be held on two
/// nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u64);

/// The cluster-wide ID of a resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TypeId(pub u32);

/// The name of a resource within its type, which consists of 1 to 255 arbitrary bytes.
#[derive(Clone, PartialEq, Eq)]
pub struct ResourceKey(KeyBytes);

/// The bytes of a name, in three words. Each name has only one representation.
#[derive(Clone, PartialEq, Eq)]
enum KeyBytes {
    /// The length, and the bytes padded with zeros.
    Short(NonZeroU8, [u8; 23]),
    Long(Box<[u8]>),
}

impl Ord for ResourceKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for ResourceKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for ResourceKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.as_bytes().hash(state);
    }
}

impl ResourceKey {
    /// Creates a key from `bytes`.
    ///
    /// # Errors
    ///
    /// Returns [`BadName`] if `bytes` is empty or longer than [`NAME_BYTES_MAX`].
    #[inline]
    pub fn new(bytes: &[u8]) -> Result<Self, BadName> {
        BadName::check(bytes)?;
        let mut short = [0; 23];
        let length = NonZeroU8::new(bytes.len() as u8);
        let (Some(length), Some(start)) = (length, short.get_mut(..bytes.len())) else {
            return Ok(Self(KeyBytes::Long(bytes.into())));
        };

        start.copy_from_slice(bytes);
        Ok(Self(KeyBytes::Short(length, short)))
    }

    /// Returns the hash of the name. The high half selects the shard, and the low half identifies
    /// the name within the shard.
    pub(crate) fn hash(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.as_bytes())
    }

    /// Returns the name as bytes.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        match &self.0 {
            KeyBytes::Short(length, bytes) => &bytes[..length.get().into()],
            KeyBytes::Long(bytes) => bytes,
        }
    }
}

impl fmt::Display for ResourceKey {
    /// Writes the name as text. Backslashes, invisible characters and invalid UTF-8 are escaped,
    /// for example as `\xNN`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&escape_name(self.as_bytes()))
    }
}

impl fmt::Debug for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ResourceKey({self})")
    }
}

/// The reason why a resource name or node name is invalid.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadName {
    /// The name is empty.
    #[error("the name is empty: a name has 1 to {NAME_BYTES_MAX} bytes")]
    Empty,
    /// The name is too long.
    #[error(
        "the name has {bytes} bytes: a name has 1 to {NAME_BYTES_MAX} bytes; to shorten the name \
         or path of a lock, see \"Long names\" in docs/guides/porting.md"
    )]
    TooLong {
        /// The length of the name in bytes.
        bytes: usize,
    },
}

impl BadName {
    /// Checks whether `bytes` is a valid name.
    ///
    /// # Errors
    ///
    /// Fails if `bytes` is empty or longer than [`NAME_BYTES_MAX`].
    pub const fn check(bytes: &[u8]) -> Result<(), Self> {
        match bytes.len() {
            0 => Err(Self::Empty),
            1..=NAME_BYTES_MAX => Ok(()),
            bytes => Err(Self::TooLong { bytes }),
        }
    }
}

/// A human-readable description of a request.
///
/// A `Note` is informational, with two exceptions. Reserved labels, such as
/// [`READ_ONLY_LABEL`](crate::value::READ_ONLY_LABEL), affect how the request is handled, and the
/// note of a conversion has the data for detecting a deadlock and choosing its victim.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Note {
    /// The label that the caller gave the request.
    pub label: String,
    /// The resource type's name for the mode, such as `read`.
    pub mode: String,
    /// The name of the node that created the request.
    pub node: String,
    /// Boxed because few requests use these fields.
    rare: Option<Box<NoteExtras>>,
}

/// The rarely used fields of a `Note`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct NoteExtras {
    /// The request's distributed tracing context.
    trace: Option<TraceContext>,
    /// The ordering key that the request's lock transaction was assigned when it started.
    transaction: Option<Order>,
    /// The description of a conversion, which `owner::conversions` encodes.
    conversion: Option<Box<[u8]>>,
    /// Whether the request is expected to wait indefinitely.
    is_standby: bool,
}

impl NoteExtras {
    fn of(trace: Option<TraceContext>) -> Option<Box<Self>> {
        trace.is_some().then(|| {
            Box::new(Self {
                trace,
                ..Self::default()
            })
        })
    }
}

impl Note {
    /// Creates a request description. Strings longer than [`NOTE_BYTES_MAX`] bytes are truncated at
    /// a character boundary.
    #[must_use]
    pub fn new(mode: &str, label: &str, node: &str) -> Arc<Self> {
        Self::with_trace(mode, label, node, None)
    }

    /// Creates a request description like [`new`](Self::new), with a distributed tracing context.
    #[must_use]
    pub fn with_trace(
        mode: &str,
        label: &str,
        node: &str,
        trace: Option<TraceContext>,
    ) -> Arc<Self> {
        Arc::new(Self {
            label: cut(label).into(),
            mode: cut(mode).into(),
            node: cut(node).into(),
            rare: NoteExtras::of(trace),
        })
    }

    /// Creates a request description from owned strings and an optional tracing context, without
    /// copying the strings.
    #[must_use]
    pub fn of(mode: String, label: String, node: String, trace: Option<TraceContext>) -> Arc<Self> {
        let shortened = |mut text: String| {
            text.truncate(cut(&text).len());
            text
        };
        Arc::new(Self {
            label: shortened(label),
            mode: shortened(mode),
            node: shortened(node),
            rare: NoteExtras::of(trace),
        })
    }

    /// Marks the request as part of a lock transaction. `transaction` is the ordering key that the
    /// transaction was assigned when it started.
    #[must_use]
    pub fn part_of(mut self: Arc<Self>, transaction: Order) -> Arc<Self> {
        Arc::make_mut(&mut self).extras().transaction = Some(transaction);
        self
    }

    /// Adds the description of a conversion. It is extended if it exceeds [`CONVERSION_BYTES_MAX`].
    #[doc(hidden)]
    #[must_use]
    pub fn with_conversion(mut self: Arc<Self>, conversion: &[u8]) -> Arc<Self> {
        Arc::make_mut(&mut self).extras().conversion = Some(conversion.into());
        self
    }

    /// Returns the description of a conversion, if the request has one.
    #[doc(hidden)]
    #[must_use]
    pub fn conversion(&self) -> Option<&[u8]> {
        self.rare.as_ref()?.conversion.as_deref()
    }

    pub(crate) fn conversion_of(note: Option<&Arc<Self>>) -> Option<&[u8]> {
        note?.conversion()
    }

    /// Marks the request as a standby, whose wait is no sign of contention.
    #[doc(hidden)]
    #[must_use]
    pub fn into_standby(mut self: Arc<Self>) -> Arc<Self> {
        Arc::make_mut(&mut self).extras().is_standby = true;
        self
    }

    pub(crate) fn without_standby(mut self: Arc<Self>) -> Arc<Self> {
        let note = Arc::make_mut(&mut self);
        note.extras().is_standby = false;
        note.rare.take_if(|rare| **rare == NoteExtras::default());
        self
    }

    /// Returns `true` if the request is a standby.
    #[doc(hidden)]
    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.is_standby)
    }

    fn extras(&mut self) -> &mut NoteExtras {
        self.rare.get_or_insert_default()
    }

    /// Returns the ordering key of the request's lock transaction, if there is one. A larger key
    /// means a younger transaction.
    #[must_use]
    pub fn transaction(&self) -> Option<Order> {
        self.rare.as_ref()?.transaction
    }

    /// Returns the request's distributed tracing context, if any.
    #[must_use]
    pub fn trace(&self) -> Option<TraceContext> {
        self.rare.as_ref()?.trace
    }
}

/// Returns `text` in square brackets, truncated to fit into a [`Note`]. As a request's label or a
/// node's name, the result has no meaning in the protocol.
#[doc(hidden)]
#[must_use]
pub fn escape_reserved(text: &str) -> String {
    format!("[{}]", cut_to(text, NOTE_BYTES_MAX - "[]".len()))
}

/// Returns the part of `text` that fits into a [`Note`].
pub(crate) fn cut(text: &str) -> &str {
    cut_to(text, NOTE_BYTES_MAX)
}

/// Returns the longest prefix of `text` that has at most `bytes_max` bytes.
pub(crate) fn cut_to(text: &str, bytes_max: usize) -> &str {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    &text[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_1_to_255_bytes_of_any_value() {
        assert!(ResourceKey::new(b"x").is_ok());
        assert!(ResourceKey::new(&[0xff; 255]).is_ok());
        assert_eq!(ResourceKey::new(b""), Err(BadName::Empty));
        assert_eq!(
            ResourceKey::new(&[b'x'; 256]),
            Err(BadName::TooLong { bytes: 256 })
        );
    }

    #[test]
    fn short_and_long_names_compare_like_their_bytes() {
        let names = [
            &[0][..],
            &[0, 0],
            &[0; 23],
            &[0; 24],
            &[1],
            &[1; 24],
            &[2; 23],
        ];
        let keys = names.map(|name| ResourceKey::new(name).expect("a name"));
        assert_eq!(keys.each_ref().map(ResourceKey::as_bytes), names);
        assert!(keys.is_sorted_by(|a, b| a < b && a != b));
    }

    #[test]
    fn conversion_precedes_older_new_request() {
        let order = |class, stamp| Order {
            class,
            stamp: Stamp(stamp),
            party: Incarnation::default(),
            seq: 0,
        };
        assert!(order(Class::Convert, 9) < order(Class::New, 1));
        assert!(order(Class::New, 1) < order(Class::New, 2));
    }

    #[test]
    fn long_label_is_truncated_at_character_boundary() {
        let note = Note::new("read", &"é".repeat(NOTE_BYTES_MAX), "n");
        assert_eq!(note.label.len(), NOTE_BYTES_MAX);
    }
}
