//! The consequences of waiting requests for a held lock: blocking notices and conversion deadlocks.

use rm_core::id::Order;
use rm_core::owner::effect::Conflict;

use super::position::is_conversion;
use crate::label::LabelKind;
use crate::mode::Mode;

fn label(waiter: &Conflict) -> &str {
    waiter.note.as_ref().map_or("", |note| &note.label)
}

/// Returns the mode that a waiter asks for, or `None` if it does not follow the Linux rules.
pub(super) fn requested_mode(waiter: &Conflict) -> Option<Mode> {
    if !LabelKind::of(label(waiter)).follows_linux_rules() {
        return None;
    }
    waiter.note.as_ref()?.mode.parse().ok()
}

/// Returns `true` if the waiter is a refused `NOQUEUEBAST` request.
pub(super) fn only_notifies(waiter: &Conflict) -> bool {
    LabelKind::of(label(waiter)) == LabelKind::Transient
}

/// Returns the orders of the queued conversions that a lock in the mode `held` blocks.
pub(super) fn blocked_conversions(waiters: &[Conflict], held: Mode) -> impl Iterator<Item = Order> {
    let conversions = waiters
        .iter()
        .filter(|it| is_conversion(it.order, label(it)));
    conversions
        .filter(move |it| !held.is_compatible_with(requested_mode(it).unwrap_or(Mode::Ex)))
        .map(|it| it.order)
}

/// The strongest mode about which a lock's owner has been notified since the last grant.
#[derive(Debug, Default)]
pub(super) struct NotifiedMode(Mode);

impl NotifiedMode {
    /// Returns the mode for a new blocking notice if one is due, and records the notice.
    pub(super) fn raise(
        &mut self,
        held: Mode,
        requested: impl Iterator<Item = Mode>,
    ) -> Option<Mode> {
        let strongest = requested
            .filter(|mode| !held.is_compatible_with(*mode))
            .max()?;
        // All modes below EX need the same credit from a holder in CW or PR. The holder's node
        // learns of only one such request at a time, so these modes count as one.
        let rank = match held.compatibility_class() {
            Some(_) => strongest.max(Mode::Pw),
            None => strongest,
        };
        (self.0 < rank).then(|| {
            self.0 = rank;
            strongest
        })
    }

    /// Returns `true` if a lock in the mode `held` can get another notice.
    pub(super) fn can_rise(&self, held: Mode) -> bool {
        held != Mode::Nl && self.0 != Mode::Ex
    }
}
