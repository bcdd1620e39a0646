//! The encoding and decoding of one resource's state for a relay's successor.

use super::slots::SlotState;
use super::transition::ClockPrecision;
use super::{HoldKey, Resource};
use crate::error::LostReason;
use crate::id::PeerId;
use crate::item::Item;
use crate::resource::ResourceType;
use crate::runtime::routing::fragments::{Reassembly, escape_of};
use crate::runtime::trace::DeferredEvent;
use crate::time::Time;

impl<T: ResourceType> Resource<T> {
    /// Shuts the resource down and returns its state, or `None` if the state cannot be saved.
    pub(in crate::runtime) fn save(&self) -> Option<Vec<(PeerId, Item)>> {
        let mut transition = self.enter(ClockPrecision::Exact);
        let inner = &mut *transition.inner;
        let saved = inner.owner.save(transition.now, &mut inner.fx);

        // The holds end only in this process, so the log must not report them as lost.
        self.apply(&mut transition);
        let is_handed_over =
            |event: &_| matches!(event, DeferredEvent::Lost(LostReason::ShutDown, _));
        let events = &mut transition.after.events;
        events.retain(|event| !is_handed_over(event));
        self.leave(transition);

        let mut items = Vec::new();
        for (peer, message) in saved? {
            let item = Item {
                capital: self.stated_capital(),
                ..self.item_of(message, None)
            };
            Self::in_fragments(item, |item| items.push((peer, item)));
        }
        Some(items)
    }

    /// Loads a saved state into this new resource. Returns `false` if the state is invalid.
    pub(in crate::runtime) fn load(&self, saved: &[(PeerId, Item)]) -> bool {
        let capital = self.stated_capital();
        let differs =
            |(_, item): &(PeerId, Item)| item.capital.is_some() && item.capital != capital;
        if saved.iter().any(differs) {
            return false;
        }

        // A fragment yields no item, and an invalid one yields `None` in place of its item.
        let mut fragments = Reassembly::default();
        let reassemble = |(peer, item): (PeerId, Item)| match escape_of::<T>() {
            Some(escape) => Some((
                peer,
                fragments.receive(peer, item, escape).transpose()?.ok(),
            )),
            None => Some((peer, Some(item))),
        };

        let decode = |(peer, item): (PeerId, Option<Item>)| {
            let message = item?.message.try_map(
                |credit| credit.read::<T::Credit>(),
                |level| level.read_level::<T::Credit, T::Level>(),
            );
            Some((peer, message.ok()?))
        };

        // One invalid message rejects the whole state.
        let items = saved.iter().cloned().filter_map(reassemble);
        let Some(messages) = items.map(decode).collect() else {
            return false;
        };
        self.lend(|owner, now, fx| owner.load(now, messages, fx))
    }

    /// Takes a hold of the previous process from the loaded credit, and returns its key and its
    /// fencing token. See [`Held::restore`](crate::runtime::Held::restore).
    pub(in crate::runtime) fn restore_hold(
        &self,
        level: &T::Level,
        label: &str,
        fence: Option<u64>,
        since: Time,
    ) -> Option<(HoldKey, u64)> {
        let note = self.note(level, label, None);

        self.input(|inner, _| {
            let token = inner.slots.vacant();
            let fence = inner.owner.load_hold(token, level, fence, since, note)?;
            let token = inner.slots.insert(SlotState::Held(fence));
            Some((HoldKey::Slot(token), fence))
        })
    }
}
