//! A sorted map from peers to values that allocates nothing while it has few entries.

use core::hash::{Hash, Hasher};
use std::collections::BTreeMap;

use smallvec::SmallVec;

use crate::id::PeerId;

/// Maximum number of entries for which a linear search is faster than a tree.
const FEW_MAX: usize = 8;

/// A sorted map that stores up to `N` entries inline. Equality and hashing depend only on the
/// entries.
#[derive(Clone, Debug)]
pub(in crate::owner) enum PeerMap<V, const N: usize> {
    Few(SmallVec<[(PeerId, V); N]>),
    /// A map that has exceeded [`FEW_MAX`] entries since it was last empty.
    Many(BTreeMap<PeerId, V>),
}

impl<V, const N: usize> PeerMap<V, N> {
    pub(crate) fn new() -> Self {
        Self::Few(SmallVec::new())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Few(few) => few.len(),
            Self::Many(many) => many.len(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(crate) fn get(&self, peer: PeerId) -> Option<&V> {
        match self {
            Self::Few(few) => few
                .iter()
                .find_map(|(key, value)| (*key == peer).then_some(value)),
            Self::Many(many) => many.get(&peer),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, peer: PeerId) -> Option<&mut V> {
        match self {
            Self::Few(few) => few
                .iter_mut()
                .find_map(|(key, value)| (*key == peer).then_some(value)),
            Self::Many(many) => many.get_mut(&peer),
        }
    }

    #[inline]
    pub(crate) fn get_or_insert_with(&mut self, peer: PeerId, new: impl FnOnce() -> V) -> &mut V {
        if self.get(peer).is_none() {
            self.insert(peer, new());
        }
        self.get_mut(peer).expect("the peer has a value")
    }

    /// Inserts a value for a peer that has none.
    pub(crate) fn insert(&mut self, peer: PeerId, value: V) {
        debug_assert!(self.get(peer).is_none());
        match self {
            Self::Few(few) if few.len() < FEW_MAX => {
                let place = few.iter().take_while(|(key, _)| *key < peer).count();
                few.insert(place, (peer, value));
            }
            Self::Few(few) => *self = Self::Many(few.drain(..).chain([(peer, value)]).collect()),
            Self::Many(many) => drop(many.insert(peer, value)),
        }
    }

    pub(crate) fn remove(&mut self, peer: PeerId) -> Option<V> {
        match self {
            Self::Few(few) => {
                let place = few.iter().position(|(key, _)| *key == peer)?;
                let (_, value) = few.remove(place);
                if few.spilled() && few.is_empty() {
                    *self = Self::new();
                }
                Some(value)
            }
            Self::Many(many) => {
                let value = many.remove(&peer);
                if many.is_empty() {
                    *self = Self::new();
                }
                value
            }
        }
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(PeerId) -> bool) {
        match self {
            Self::Few(few) => few.retain(|(peer, _)| keep(*peer)),
            Self::Many(many) => {
                many.retain(|&peer, _| keep(peer));
                if many.is_empty() {
                    *self = Self::new();
                }
            }
        }
    }

    /// Returns the entries in ascending order of their peers.
    #[inline]
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (PeerId, &V)> {
        match self {
            Self::Few(few) => PeerEntries::Few(few.iter().map(|(peer, value)| (*peer, value))),
            Self::Many(many) => PeerEntries::Many(many.iter().map(|(peer, value)| (*peer, value))),
        }
    }

    /// Returns the value of the peer with the highest ID.
    pub(crate) fn last(&self) -> Option<&V> {
        match self {
            Self::Few(few) => few.last().map(|(_, value)| value),
            Self::Many(many) => many.values().next_back(),
        }
    }

    /// Like [`iter`](Self::iter), with mutable values.
    #[inline]
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (PeerId, &mut V)> {
        match self {
            Self::Few(few) => PeerEntries::Few(few.iter_mut().map(|(peer, value)| (*peer, value))),
            Self::Many(many) => {
                PeerEntries::Many(many.iter_mut().map(|(peer, value)| (*peer, value)))
            }
        }
    }
}

/// An iterator over either form of a map.
enum PeerEntries<F, M> {
    Few(F),
    Many(M),
}

impl<F: Iterator, M: Iterator<Item = F::Item>> Iterator for PeerEntries<F, M> {
    type Item = F::Item;

    #[inline]
    fn next(&mut self) -> Option<F::Item> {
        match self {
            Self::Few(few) => few.next(),
            Self::Many(many) => many.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Few(few) => few.size_hint(),
            Self::Many(many) => many.size_hint(),
        }
    }
}

impl<F: ExactSizeIterator, M: ExactSizeIterator<Item = F::Item>> ExactSizeIterator
    for PeerEntries<F, M>
{
}

impl<V: PartialEq, const N: usize> PartialEq for PeerMap<V, N> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<V: Eq, const N: usize> Eq for PeerMap<V, N> {}

impl<V: Hash, const N: usize> Hash for PeerMap<V, N> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len().hash(state);
        self.iter().for_each(|entry| entry.hash(state));
    }
}

#[cfg(all(test, feature = "testing"))]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::owner::tables::parking::fixed_hash;

    proptest! {
        #[test]
        fn map_behaves_like_a_b_tree(steps in prop::collection::vec((0..12_u8, 0..16_u64), 0..80)) {
            let (mut map, mut tree) = (PeerMap::<usize, 2>::new(), BTreeMap::new());
            for (value, (action, peer)) in steps.into_iter().enumerate() {
                let peer = PeerId(peer);
                match action {
                    0 => prop_assert_eq!(map.remove(peer), tree.remove(&peer)),
                    1 => {
                        map.retain(|key| key < peer);
                        tree.retain(|&key, _| key < peer);
                    }
                    _ => prop_assert_eq!(
                        map.get_or_insert_with(peer, || value),
                        tree.entry(peer).or_insert(value)
                    ),
                }
                prop_assert_eq!(map.get(peer), tree.get(&peer));
                let many = PeerMap::Many(tree.clone());
                prop_assert_eq!((&map, fixed_hash(&map)), (&many, fixed_hash(&many)));
            }
        }
    }
}
