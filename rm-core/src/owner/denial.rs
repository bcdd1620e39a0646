//! Denying requests and reporting what blocked them.

use std::sync::Arc;

use super::Owner;
use super::hold_index::extent_of;
use super::outage::CreditSource;
use super::request::{Requester, Waiting};
use crate::credit::{Credit as _, Level as _};
use crate::effect::{Effect, Effects, Undecided};
use crate::error::Denied;
use crate::id::{Order, PeerId, Token};
use crate::message::{BLOCKERS_MAX, Blocker, BlockerKind, Blockers, Message, Refusal};
use crate::resource::ResourceType;

impl<T: ResourceType> Owner<T> {
    /// Denies a request that has already been removed from the queue.
    pub(super) fn deny(&self, item: &Waiting<T::Level>, why: Refusal, fx: &mut Effects<T>) {
        self.deny_with(item, why, Undecided::Unasked, fx);
    }

    /// Denies a request whose time is up. It has already been removed from the queue.
    pub(super) fn deny_expired(&self, item: &Waiting<T::Level>, why: Refusal, fx: &mut Effects<T>) {
        let upstream = if item.try_only || item.overtime.is_some() {
            Undecided::Unanswered
        } else {
            Undecided::Unasked
        };
        self.deny_with(item, why, upstream, fx);
    }

    /// Denies a request. `upstream` is the cause to report if only the creditor could have decided.
    fn deny_with(
        &self,
        item: &Waiting<T::Level>,
        why: Refusal,
        upstream: Undecided,
        fx: &mut Effects<T>,
    ) {
        let mut known = item.blockers.clone();
        let is_conflict = matches!(why, Refusal::Busy | Refusal::Deadline);
        if is_conflict {
            let source = self.source_for(item);
            if source == CreditSource::Holders {
                // The creditor has reported an outage, but the request would have failed anyway.
                known.retain(|one| one.kind != BlockerKind::Rule);
            }
            match self.why_undecided(item, source) {
                Some(Undecided::Unasked) => fx.undecided(upstream),
                Some(cause) => fx.undecided(cause),
                None => {}
            }
        }
        let wide = self.widened(&item.level);
        let level = wide.as_ref().unwrap_or(&item.level);
        let miss = level.beyond(&T::Level::of(&self.cached));
        let asks = (item.order, level);
        let blockers = self.blockers(known, asks, &miss, item.requester.token());
        if is_conflict {
            self.report_borrowers(&blockers, &miss, item.requester.debtor(), fx);
        }
        let token = match item.requester {
            Requester::Debtor(to, version) => {
                fx.send(
                    to,
                    Message::Deny {
                        order: item.order,
                        version,
                        why,
                        blockers,
                    },
                );
                return;
            }
            Requester::Convert(token) | Requester::Local(token) => token,
        };
        let ahead = self.waiting.ahead_of(item.order);
        let why = match why {
            Refusal::Busy => Denied::Busy { blockers },
            Refusal::Deadline => Denied::Timeout {
                blockers,
                ahead: ahead as u32,
            },
            Refusal::Deadlock => Denied::WouldDeadlock { blockers },
            Refusal::NotAllowed => Denied::NotAllowed { blockers },
            Refusal::Refused if blockers.iter().any(|one| one.kind == BlockerKind::Rule) => {
                Denied::Unlike { blockers }
            }
            Refusal::Refused => Denied::Refused,
            Refusal::ShuttingDown => Denied::ShuttingDown,
        };
        fx.push(Effect::Deny { token, why });
    }

    /// Reports which debtors have the credit that the denied request needed, unless a specific
    /// holder is already known. These debtors received a recall but have not returned the credit.
    fn report_borrowers(
        &self,
        known: &Blockers,
        miss: &T::Level,
        requester: Option<PeerId>,
        fx: &mut Effects<T>,
    ) {
        if known.iter().any(|one| one.kind == BlockerKind::Holder) {
            return;
        }
        let others = self
            .debtors
            .loan_holders()
            .filter(|(peer, debtor)| Some(*peer) != requester && debtor.absent.is_none());
        let blocking = others.filter(|(_, debtor)| !miss.draw(&debtor.loan).is_empty());
        for (peer, _) in blocking.take(BLOCKERS_MAX) {
            fx.borrowed_by(peer);
        }
    }

    /// Returns the blockers of a request. These are the blockers that peers have already reported,
    /// the local holders of the missing credit, and older queued requests for overlapping credit.
    pub(super) fn blockers(
        &self,
        known: Blockers,
        (order, asked): (Order, &T::Level),
        miss: &T::Level,
        own: Option<Token>,
    ) -> Blockers {
        let mut blockers = known;
        let holders = self
            .holds
            .near(extent_of(&miss.draw(&self.capital)))
            .filter(|(token, hold)| Some(*token) != own && !miss.draw(&hold.credit).is_empty())
            .take(BLOCKERS_MAX);
        blockers.extend(holders.map(|(_, hold)| Blocker {
            party: self.settings.party,
            kind: BlockerKind::Holder,
            note: Some(Arc::clone(
                hold.note.as_ref().unwrap_or(&self.settings.unlabelled),
            )),
            value: self.value_for_blocked(hold.asked()),
        }));
        blockers.extend(
            self.waiting
                .iter()
                .take_while(|w| w.order < order)
                .filter(|w| !w.level.only_where(asked).is_zero())
                .take(BLOCKERS_MAX)
                .map(|w| Blocker {
                    party: w.order.party,
                    kind: BlockerKind::Older,
                    note: w.note.clone(),
                    value: None,
                }),
        );
        blockers.truncate(BLOCKERS_MAX);
        blockers
    }
}
