//! The encoding and decoding of one resource's state for a relay's successor.

use super::Resource;
use crate::id::PeerId;
use crate::resource::ResourceType;
use crate::session::packet::Item;

impl<T: ResourceType> Resource<T> {
    /// Shuts the resource down and returns its state, or `None` if the state cannot be saved.
    pub(in crate::runtime) fn save(&self) -> Option<Vec<(PeerId, Item)>> {
        let mut saved = None;
        self.input(|inner, now| saved = inner.owner.save(now, &mut inner.fx));
        let encode = |(peer, message)| (peer, self.item_of(message, None));
        Some(saved?.into_iter().map(encode).collect())
    }

    /// Loads a saved state into this new resource. Returns `false` if the state is invalid.
    pub(in crate::runtime) fn load(&self, saved: &[(PeerId, Item)]) -> bool {
        let decode = |(peer, item): &(PeerId, Item)| {
            let message = item.message.clone().try_map(
                |credit| credit.read::<T::Credit>(),
                |level| level.read_level::<T::Credit, T::Level>(),
            );
            Some((*peer, message.ok()?))
        };
        let mut is_loaded = false;
        if let Some(saved) = saved.iter().map(decode).collect() {
            self.input(|inner, now| is_loaded = inner.owner.load(now, saved, &mut inner.fx));
        }
        is_loaded
    }
}
