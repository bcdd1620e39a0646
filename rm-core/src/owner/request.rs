//! Requests as data: what local callers ask for, and what waits.

use core::time::Duration;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::id::{GroupId, Note, Order, PeerId, Token, Version};
use crate::message::Blockers;
use crate::time::Time;

/// A local request: who asks for what, and how long it will wait.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "made by the caller")]
pub struct Request<L> {
    /// The caller's name for it. It names no other request or hold of this owner.
    pub token: Token,
    /// Its place among all requests, unique in the cluster whatever its class.
    pub order: Order,
    /// The level that it asks for.
    pub ask: L,
    /// Do not wait for holders or older requests.
    pub try_only: bool,
    /// The time at which it gives up.
    pub deadline: Option<Time>,
    /// For people.
    pub note: Option<Arc<Note>>,
    /// Its group: the members at this owner share one hold.
    pub group: Option<GroupId>,
    /// It gives up what it holds within this time after somebody waits for it; else the hold is lost. `None`: it keeps
    /// it as long as it likes.
    pub gives_way: Option<Duration>,
}

impl<L> Request<L> {
    /// Asks for `ask`, and waits as long as it takes.
    pub const fn new(token: Token, order: Order, ask: L) -> Self {
        Self {
            token,
            order,
            ask,
            try_only: false,
            deadline: None,
            note: None,
            group: None,
            gives_way: None,
        }
    }
}

/// A holder that wants to hold something else, without a gap.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "made by the caller")]
pub struct Conversion<L> {
    /// The hold.
    pub token: Token,
    /// Its place, of class `Convert`. If the hold has nothing, it waits in class `New`.
    pub order: Order,
    /// The level that it wants to hold.
    pub to: L,
    /// Do not wait for other holders or older conversions.
    pub try_only: bool,
    /// The time at which it gives up. The hold is then as it was.
    pub deadline: Option<Time>,
}

impl<L> Conversion<L> {
    /// Asks that the hold of `token` become `to`, and waits as long as it takes.
    pub const fn new(token: Token, order: Order, to: L) -> Self {
        Self {
            token,
            order,
            to,
            try_only: false,
            deadline: None,
        }
    }
}

/// A request that waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Waiting<L> {
    pub(super) order: Order,
    /// When it came here, for people.
    pub(super) since: Time,
    pub(super) asker: Asker,
    /// A debtor's: the level its loan must reach. A local one's: what it wants to hold in the end.
    pub(super) level: L,
    /// It asks for nothing, so no credit is in its way.
    pub(super) is_empty: bool,
    pub(super) try_only: bool,
    /// When it gives up.
    pub(super) deadline: Option<Time>,
    /// A `try`: when the silent count as busy. Another one whose time is over: until when the creditor may say who was in
    /// the way.
    pub(super) try_until: Option<Time>,
    pub(super) note: Option<Arc<Note>>,
    /// The creditor has refused it.
    pub(super) denied_above: bool,
    /// Debtors that said they cannot give way to it at once.
    pub(super) busy: SmallVec<[PeerId; 1]>,
    /// Who they said is in the way.
    pub(super) blockers: Blockers,
    /// A local one's group.
    pub(super) group: Option<GroupId>,
    /// A local one's promise for when it holds.
    pub(super) gives_way: Option<Duration>,
}

impl<L> Waiting<L> {
    /// A request that has just come and waits for ever; with a `try_limit`, a `try` that waits so long for answers.
    pub(super) fn new(
        now: Time,
        order: Order,
        asker: Asker,
        level: L,
        try_limit: Option<Duration>,
    ) -> Self {
        Self {
            order,
            since: now,
            asker,
            level,
            is_empty: false,
            try_only: try_limit.is_some(),
            deadline: None,
            try_until: try_limit.map(|limit| now.after(limit)),
            note: None,
            denied_above: false,
            busy: SmallVec::new(),
            blockers: Blockers::new(),
            group: None,
            gives_way: None,
        }
    }
}

/// The party on whose behalf a request waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Asker {
    /// A local holder that wants to hold something else.
    Convert(Token),
    /// A debtor, with that version of its want.
    Debtor(PeerId, Version),
    /// A local request.
    Local(Token),
}

impl Asker {
    pub(super) const fn debtor(self) -> Option<PeerId> {
        match self {
            Self::Debtor(peer, _) => Some(peer),
            Self::Convert(_) | Self::Local(_) => None,
        }
    }

    pub(super) const fn token(self) -> Option<Token> {
        match self {
            Self::Convert(token) | Self::Local(token) => Some(token),
            Self::Debtor(..) => None,
        }
    }
}

impl<L> Waiting<L> {
    pub(super) fn view(&self) -> WaitingView<'_, L> {
        WaitingView {
            since: self.since,
            order: self.order,
            token: self.asker.token(),
            debtor: self.asker.debtor(),
            level: &self.level,
            try_only: self.try_only,
            note: self.note.as_ref(),
        }
    }

    pub(super) fn due(&self) -> Option<Time> {
        match (self.deadline, self.try_until) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        }
    }
}

/// A look at a request that waits.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct WaitingView<'a, L> {
    /// Its place.
    pub order: Order,
    /// The time at which it came to this owner.
    pub since: Time,
    /// A local one's token.
    pub token: Option<Token>,
    /// The debtor it came from.
    pub debtor: Option<PeerId>,
    /// A debtor's: the level its loan must reach. A local one's: what it wants to hold.
    pub level: &'a L,
    /// It does not wait for holders or older requests.
    pub try_only: bool,
    /// For people.
    pub note: Option<&'a Arc<Note>>,
}
