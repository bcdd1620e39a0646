//! The transfer of amounts that are too large for one message, such as a loan of many byte ranges.
//!
//! The sender concatenates a message's oversized amounts, and sends them as [`Fragment`]s directly
//! before the message. In the message, each such amount is replaced with the credit type's escape
//! bytes and the amount's length. The receiver restores the message before the owner sees it.
//!
//! **Invariant.** No amount in a message starts with the escape bytes, because such an amount is
//! sent in fragments too. If any fragment is missing, the message is rejected instead of being
//! misread.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::credit::{Credit as _, Opaque};
use crate::error::PeerMisbehaved;
use crate::id::{PeerId, ResourceKey, TypeId};
use crate::item::Item;
use crate::message::{CREDIT_BYTES_MAX, FRAGMENTED_BYTES_MAX, Fragment, Message};
use crate::number;
use crate::resource::{ResourceType, has_growing_credit};

/// Maximum total size of the incomplete messages of one resource type, in bytes. Each fragment
/// counts as a full one. Beyond this limit, the peer with the most fragments loses them.
const BUFFERED_BYTES_MAX: usize = 256 << 20;

/// The escape bytes of a credit type that defines none. They are arbitrary, and long enough that no
/// encoded amount starts with them.
const ESCAPE: &[u8] = b"\xff\x00\xfe\x9a\x4c\xd3\x71\xe8\x05\xb6\x2f\xc9\x83\x5e\xf1\xa7";

/// Returns the escape bytes of `T`, or `None` if its amounts always fit in one message.
pub(crate) const fn escape_of<T: ResourceType>() -> Option<&'static [u8]> {
    match &T::Credit::INTERVALS {
        Some(intervals) => Some(intervals.escape),
        None if has_growing_credit::<T>() => Some(ESCAPE),
        None => None,
    }
}

/// The fragments whose messages have not arrived yet.
#[derive(Debug, Default)]
pub(in crate::runtime) struct Reassembly {
    peers: BTreeMap<PeerId, BTreeMap<ResourceKey, Vec<u8>>>,
    /// The sum of the weights of all buffers.
    weight: usize,
}

impl Reassembly {
    /// Stores a fragment and returns `None`, or returns any other item with its amounts restored.
    pub(crate) fn receive(
        &mut self,
        from: PeerId,
        mut item: Item,
        escape: &[u8],
    ) -> Result<Option<Item>, PeerMisbehaved> {
        // Take the buffer out, so that a complete message or an error leaves nothing behind.
        let buffer = self
            .peers
            .get_mut(&from)
            .and_then(|buffers| buffers.remove(&item.key));
        let buffer = buffer.unwrap_or_default();
        self.weight -= weight(&buffer);

        if let Message::Fragment(fragment) = &item.message {
            let buffer = append(buffer, fragment).ok_or(PeerMisbehaved::MalformedCredit)?;
            self.weight += weight(&buffer);
            self.peers.entry(from).or_default().insert(item.key, buffer);
            self.enforce_limit();
            return Ok(None);
        }

        let mut rest = buffer.as_slice();
        for amount in amounts(&mut item.message) {
            if let Some(length) = amount.0.strip_prefix(escape) {
                let bytes =
                    take_amount(&mut rest, length).ok_or(PeerMisbehaved::MalformedCredit)?;
                amount.0 = SmallVec::from_slice(bytes);
            }
        }
        Ok(Some(item))
    }

    /// Returns the fragments that restore this state when they are received again.
    pub(crate) fn save(&self, type_id: TypeId) -> Vec<(PeerId, Item)> {
        let mut saved = Vec::new();
        for (&peer, buffers) in &self.peers {
            for (key, bytes) in buffers {
                // Only a session checks the direction.
                let items = fragments_of(bytes, type_id, key, false);
                saved.extend(items.into_iter().map(|item| (peer, item)));
            }
        }
        saved
    }

    /// Discards the fragments from `peer`.
    pub(crate) fn forget(&mut self, peer: PeerId) {
        let buffers = self.peers.remove(&peer).unwrap_or_default();
        self.weight -= total_weight(&buffers);
    }

    /// Discards the fragments of the peer that has the most, if the buffers exceed their limit.
    fn enforce_limit(&mut self) {
        if self.weight > BUFFERED_BYTES_MAX {
            let heaviest = self
                .peers
                .iter()
                .max_by_key(|(_, buffers)| total_weight(buffers));
            if let Some((&peer, _)) = heaviest {
                self.forget(peer);
            }
        }
    }
}

/// Returns `true` if the item must be passed to [`Reassembly::receive`].
pub(crate) fn is_partial(item: &mut Item, escape: &[u8]) -> bool {
    matches!(item.message, Message::Fragment(_))
        || amounts(&mut item.message).any(|amount| amount.0.starts_with(escape))
}

/// Moves the item's oversized amounts into fragments, which must be sent before the item.
pub(crate) fn split(item: &mut Item, escape: &[u8]) -> Vec<Item> {
    let mut bytes = Vec::new();

    // A small amount that starts with the escape bytes would be misread as a reference.
    let is_moved =
        |amount: &&mut Opaque| amount.0.len() > CREDIT_BYTES_MAX || amount.0.starts_with(escape);
    for amount in amounts(&mut item.message).filter(is_moved) {
        bytes.extend_from_slice(&amount.0);

        let mut reference = escape.to_vec();
        number::encode(amount.0.len() as u64, &mut reference);
        amount.0 = reference.into();
    }

    fragments_of(&bytes, item.type_id, &item.key, item.message.is_downward())
}

fn fragments_of(bytes: &[u8], type_id: TypeId, key: &ResourceKey, is_downward: bool) -> Vec<Item> {
    let fragment = |(index, chunk): (usize, &[u8])| Item {
        type_id,
        key: key.clone(),
        message: Message::Fragment(Fragment {
            is_downward,
            offset: (index * CREDIT_BYTES_MAX) as u32,
            bytes: chunk.into(),
        }),
        let_go: None,
        capital: None,
    };

    let chunks = bytes.chunks(CREDIT_BYTES_MAX);
    chunks.enumerate().map(fragment).collect()
}

/// Removes one amount from the front of `rest`. Returns `None` if `encoded_length` is not exactly
/// one number, or if `rest` is too short because a fragment is missing.
#[inline]
fn take_amount<'a>(rest: &mut &'a [u8], encoded_length: &[u8]) -> Option<&'a [u8]> {
    let (length, trailing) = number::decode(encoded_length).ok()?;
    if !trailing.is_empty() {
        return None;
    }

    rest.split_off(..usize::try_from(length).ok()?)
}

/// Appends a fragment to its predecessors. Returns `None` if the fragment is invalid.
fn append(mut buffer: Vec<u8>, fragment: &Fragment) -> Option<Vec<u8>> {
    if fragment.offset == 0 {
        // The previous message may have been superseded or refused after its fragments were sent.
        buffer = Vec::new();
    }

    let is_next = fragment.offset as usize == buffer.len() && !fragment.bytes.is_empty();
    buffer.extend_from_slice(&fragment.bytes);
    (is_next && buffer.len() <= FRAGMENTED_BYTES_MAX).then_some(buffer)
}

/// Returns the size that a buffer counts as, which is rounded up to whole fragments.
const fn weight(buffer: &[u8]) -> usize {
    buffer.len().next_multiple_of(CREDIT_BYTES_MAX)
}

#[inline]
fn total_weight(buffers: &BTreeMap<ResourceKey, Vec<u8>>) -> usize {
    buffers.values().map(|buffer| weight(buffer)).sum()
}

/// Returns the amounts in a message, in the order in which fragments carry them.
fn amounts(message: &mut Message<Opaque>) -> impl Iterator<Item = &mut Opaque> {
    let (amount, steps) = match message {
        Message::Claim(claim) => (Some(&mut claim.amount), None),
        Message::Grant(grant) => (Some(&mut grant.delta), Some(&mut grant.steps)),
        Message::Recall { steps, .. } => (None, Some(steps)),
        Message::Return { delta, .. } => (Some(delta), None),
        Message::Want(want) => (Some(&mut want.level), None),
        Message::AskLimit { .. }
        | Message::Busy { .. }
        | Message::Claimed(_)
        | Message::Deny { .. }
        | Message::Fragment(_)
        | Message::Limit { .. }
        | Message::Revoke { .. }
        | Message::Unclaimed { .. }
        | Message::Unwant { .. } => (None, None),
    };

    let kept = steps.into_iter().flatten().map(|step| &mut step.keep);
    amount.into_iter().chain(kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::LoanId;

    const ESCAPE: &[u8] = &[0];
    const PEER: PeerId = PeerId(1);

    fn returning(name: &str, bytes: usize) -> Item {
        Item {
            type_id: TypeId(3),
            key: ResourceKey::new(name.as_bytes()).expect("a name"),
            message: Message::Return {
                loan: LoanId::default(),
                delta: Opaque([1, 2, 3].repeat(bytes / 3).into()),
                fence: 0,
                value: None,
                classes: crate::credit::Classes::NONE,
            },
            let_go: None,
            capital: None,
        }
    }

    fn sent(mut item: Item) -> Vec<Item> {
        let mut items = split(&mut item, ESCAPE);
        items.push(item);
        items
    }

    fn received(items: Vec<Item>) -> Result<Vec<Item>, PeerMisbehaved> {
        let mut reassembly = Reassembly::default();
        let receive = |item| reassembly.receive(PEER, item, ESCAPE).transpose();
        items.into_iter().filter_map(receive).collect()
    }

    #[test]
    fn message_that_fits_is_sent_unchanged() {
        let item = returning("a", CREDIT_BYTES_MAX);
        assert_eq!(sent(item.clone()), [item]);
    }

    #[test]
    fn fragments_of_a_superseded_message_are_discarded() {
        let mut items = split(&mut returning("a", 50_000), ESCAPE);
        items.extend(sent(returning("a", 40_000)));
        assert_eq!(received(items), Ok(vec![returning("a", 40_000)]));
    }

    #[test]
    fn saved_fragments_complete_a_message_in_another_process() {
        let (mut reassembly, mut items) = (Reassembly::default(), sent(returning("a", 40_000)));
        for item in items.drain(..2) {
            assert_eq!(reassembly.receive(PEER, item, ESCAPE), Ok(None));
        }
        let saved = reassembly.save(TypeId(3)).into_iter().map(|(_, item)| item);
        assert_eq!(
            received(saved.chain(items).collect()),
            Ok(vec![returning("a", 40_000)])
        );
    }

    #[test]
    fn message_with_a_missing_fragment_is_rejected() {
        for missing in 0..3 {
            let mut items = sent(returning("a", 40_000));
            items.remove(missing);
            assert_eq!(received(items), Err(PeerMisbehaved::MalformedCredit));
        }
    }

    #[test]
    fn message_above_the_size_limit_is_rejected() {
        assert!(received(sent(returning("a", FRAGMENTED_BYTES_MAX + 3))).is_err());
    }

    #[test]
    fn peer_that_fills_the_buffers_loses_only_its_own_fragments() {
        let mut reassembly = Reassembly::default();
        let mut start = |peer, name: &str| {
            let mut item = returning(name, 0);
            item.message = Message::Fragment(Fragment {
                is_downward: false,
                offset: 0,
                bytes: [1].into(),
            });
            assert_eq!(reassembly.receive(peer, item, ESCAPE), Ok(None));
        };
        start(PEER, "a");
        for name in 0..BUFFERED_BYTES_MAX / CREDIT_BYTES_MAX {
            start(PeerId(2), &name.to_string());
        }
        assert!(reassembly.peers.keys().eq([&PEER]));
        assert_eq!(reassembly.weight, CREDIT_BYTES_MAX);
    }
}
