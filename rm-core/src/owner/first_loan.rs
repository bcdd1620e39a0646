//! The first loan of an idle root: a short cut from a want to a grant and a compact book.
//!
//! Most resources are asked for by one debtor and stay with it. There is nothing to decide then but the policy's extra, so
//! no request is queued and no walk is made.
//!
//! **Invariant.** The grant and the book are exactly those of [`Owner::on_message`] and [`Owner::compact`]. Builds with debug
//! assertions go both ways each time, and compare.

use super::compact::CompactLoan;
use super::{CompactOwner, LoanName, Origin, Owner, sum};
use crate::access::Access;
use crate::credit::{Credit, Level, Opaque};
use crate::effect::{Effect, Effects};
use crate::id::PeerId;
use crate::message::{Grant, Message, Steps, Want};
use crate::resource::{Lending, ResourceType};
use crate::time::Time;

/// The first loan of a resource.
pub(crate) struct FirstLoan<C> {
    pub(crate) grant: Grant<Opaque>,
    /// The policy has added to what was asked.
    pub(crate) has_extra: bool,
    /// The root's book with that loan.
    pub(crate) book: CompactOwner<C>,
}

impl<T: ResourceType> Owner<T> {
    /// Answers a want, if this is an idle root and no more is to be decided. Otherwise nothing is said. Either way the owner is
    /// of no use afterwards.
    pub(crate) fn first_loan(
        &mut self,
        peer: PeerId,
        may_have: Access,
        want: &Want<T::Level>,
    ) -> Option<FirstLoan<T::Credit>> {
        let lends = self.is_root()
            && T::LENDING == Lending::Loaned
            && self.settings.wants_per_debtor_max > 0;
        let has_colour = self.colour.is_some() || T::colour_of(&want.level).is_some();
        if !lends
            || has_colour
            || !self.is_idle()
            || !self.is_quiet()
            || !self.is_possible(&want.level)
        {
            return None;
        }
        let twin = cfg!(debug_assertions).then(|| self.clone());
        let need = want.level.beyond(&T::Level::of(&T::Credit::empty()));
        let taken = need
            .draw_all(&self.cached)
            .filter(|taken| !taken.is_empty())?;
        self.lent = taken.clone();
        let extra = self.extra_beside(&taken, may_have, &self.cached.less(&taken));
        let fence = self.fence.now();
        let room = fence.saturating_add(2 * self.settings.fence_room.max(1));
        let loan = CompactLoan {
            peer,
            credit: sum(&taken, &extra),
            id: self.open_loan(),
            limit: room.min(self.fence.limit()),
            silent: false,
            name: LoanName::Granted,
        };
        if self.needs_epoch() {
            return None;
        }
        let first = FirstLoan {
            grant: Grant {
                loan: loan.id,
                order: want.order,
                version: want.version,
                delta: Opaque::of(&loan.credit),
                steps: Steps::new(),
                fence,
                limit: loan.limit,
                value: self.known.value.clone(),
                colour: None,
            },
            has_extra: !extra.is_empty(),
            book: self.compact_root([loan].into()),
        };
        if let Some(twin) = twin {
            twin.check_first_loan(
                Origin {
                    may_have,
                    ..peer.into()
                },
                want,
                &first,
            );
        }
        Some(first)
    }

    /// Asserts that `balance` comes to the same.
    fn check_first_loan(
        mut self,
        from: Origin,
        want: &Want<T::Level>,
        first: &FirstLoan<T::Credit>,
    ) {
        let mut fx = Effects::new();
        let taken = self.on_message(Time::ZERO, from, Message::Want(want.clone()), &mut fx);
        let said = Message::<Opaque>::Grant(first.grant.clone());
        let said = said.try_map(|credit| credit.read(), |level| level.read_level());
        let is_same = matches!(
            fx.as_slice(),
            [Effect::Send { message, .. }] if said.as_ref() == Ok(message)
        );
        assert!(taken.is_ok() && is_same, "{fx:?} is {:?}", first.grant);
        assert_eq!(fx.take_counts().is_some(), first.has_extra);
        assert_eq!(self.compact().as_ref(), Some(&first.book));
    }
}
