//! The standby mark of a want.
//!
//! A creditor counts a want with this mark as no contention. One want can stand for many waiting
//! requests, so the want of a standby has the mark only while no ordinary request waits here.

use std::sync::Arc;

use crate::id::Note;
use crate::owner::effect::Effects;
use crate::owner::{Owner, Waiting};
use crate::resource::ResourceType;
use crate::time::Time;

/// Whether a want was sent with the standby mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(in crate::owner) enum StandbyMark {
    /// The want's request is no standby.
    Absent,
    Sent,
    /// The request is a standby, but an ordinary request waits too.
    Withheld,
}

impl StandbyMark {
    /// Returns the note of a want with this mark, whose request has `note`.
    #[inline]
    pub(in crate::owner) fn applied_to(self, note: Option<Arc<Note>>) -> Option<Arc<Note>> {
        match self {
            Self::Absent | Self::Sent => note,
            Self::Withheld => note.map(Note::without_standby),
        }
    }
}

impl<L> Waiting<L> {
    #[inline]
    fn is_standby(&self) -> bool {
        self.note.as_ref().is_some_and(|note| note.is_standby())
    }

    /// Adopts the mark of a new version of the debtor's want. Returns `true` if the mark has changed.
    /// The wait then counts from `now`.
    pub(in crate::owner) fn adopt_standby_mark(
        &mut self,
        now: Time,
        note: Option<Arc<Note>>,
    ) -> bool {
        let Some(note) = note.filter(|note| note.is_standby() != self.is_standby()) else {
            return false;
        };

        self.note = Some(note);
        self.since = now;
        true
    }
}

impl<T: ResourceType> Owner<T> {
    /// Returns the mark for the want of `request`.
    #[inline]
    pub(in crate::owner) fn standby_mark(&self, request: &Waiting<T::Level>) -> StandbyMark {
        match request.is_standby() {
            true => self.mark_of_standbys(),
            false => StandbyMark::Absent,
        }
    }

    #[cold]
    fn mark_of_standbys(&self) -> StandbyMark {
        let is_ordinary = |request: &Waiting<T::Level>| !request.is_standby() && !request.try_only;
        match self.waiting.iter().any(is_ordinary) {
            true => StandbyMark::Withheld,
            false => StandbyMark::Sent,
        }
    }

    /// Repeats the wants whose mark has become wrong.
    #[inline]
    pub(in crate::owner) fn update_standby_marks(&mut self, now: Time, fx: &mut Effects<T>) {
        if self.wants.has_standby() {
            self.repeat_mismarked_wants(now, fx);
        }
    }

    #[cold]
    fn repeat_mismarked_wants(&mut self, now: Time, fx: &mut Effects<T>) {
        let Some(creditor) = self.creditor() else {
            return;
        };

        // A try or an expired request is about to end.
        let keeps_waiting = |request: &Waiting<T::Level>| {
            !request.try_only && request.overtime.is_none() && request.inquiry.is_none()
        };
        let mark = self.mark_of_standbys();
        let mismarked: Vec<_> = self
            .wants
            .iter()
            .filter(|want| want.mark != StandbyMark::Absent && want.mark != mark)
            .filter(|want| self.waiting.get(want.order).is_some_and(keeps_waiting))
            .cloned()
            .collect();

        for want in mismarked {
            let level = (want.level, want.is_increment);
            self.send_level(now, creditor, want.order, level, fx);
        }
    }
}
