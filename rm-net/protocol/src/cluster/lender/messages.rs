//! The lender's exchange of messages with the other members.

use rm_core::handover::report::{MemberNote, Report};
use rm_core::time::Time;
use rm_core::view::RootId;

use super::Lender;
use crate::cluster::detours::Route;
use crate::session::packet::Body;

impl Lender {
    /// Handles a message that arrived from member `from` by `route`. Returns the response, which
    /// the driver must send by the same route.
    #[must_use = "the other member waits for the response"]
    pub fn on_message(
        &mut self,
        now: Time,
        from: RootId,
        route: Route,
        body: Body,
    ) -> Option<Body> {
        match body {
            Body::Report(report) => match report.note {
                Some(note) => self
                    .on_note(now, from, route, note)
                    .map(|response| self.wrap(response)),
                None => self.on_report(now, from, report),
            },
            Body::ReportAck {
                epoch,
                part,
                is_active,
                borrowers,
                ..
            } => {
                self.detours.on_response(from, route);
                self.on_report_ack(from, epoch, part, is_active);
                if let Some(next) = borrowers {
                    self.on_borrowers_ack(from, epoch, next);
                }
                None
            }
            _ => None,
        }
    }

    fn on_note(
        &mut self,
        now: Time,
        from: RootId,
        route: Route,
        note: MemberNote,
    ) -> Option<MemberNote> {
        let current = self.view().filter(|_| !self.is_over)?.epoch();
        match note {
            MemberNote::Closed { next, incarnations } => {
                self.on_closed(now, incarnations);
                return Some(MemberNote::ClosedAck { next });
            }
            MemberNote::ClosedAck { next } => {
                self.detours.on_response(from, route);
                self.closed.on_ack(from, next);
            }
            MemberNote::Limits(announcement) => return self.on_announcement(from, &announcement),
            MemberNote::LimitsAck(ack) => {
                self.detours.on_response(from, route);
                self.on_announcement_ack(now, from, &ack);
            }
            MemberNote::Ping { epoch } => return (epoch == current).then_some(MemberNote::Pong),
            MemberNote::Pong => {
                let interval = self.reporting.retry_interval();
                if self.detours.on_pong(now, from, interval) {
                    self.reporting.resend(from);
                    self.resend_updates(from);
                }
            }
            MemberNote::Promise(_) => {}
        }
        None
    }

    fn wrap(&self, note: MemberNote) -> Body {
        Body::Report(Report::of_note(self.me.reg, note))
    }

    /// Makes the log entries and announcements that `to` has not acknowledged due immediately.
    fn resend_updates(&mut self, to: RootId) {
        self.resend_list(to);
        self.closed.resend(to);
        self.with_limits(|limits| limits.resend(to));
    }

    /// Handles a new connection to member `to`, for either a new or a resumed session. All messages
    /// that the member may have missed become due immediately.
    pub fn on_connected(&mut self, to: RootId) {
        self.reporting.on_connected(to);
        self.resend_updates(to);
        self.detours.on_response(to, Route::Direct);
    }

    /// Returns the next message to send to member `to`. Call this repeatedly until it returns
    /// `None`, after each input and at [`next_tick`](Self::next_tick).
    #[must_use]
    pub fn say(&mut self, now: Time, to: RootId) -> Option<Body> {
        if let Some((epoch, part)) = self.reporting.take_due_ack(to).filter(|_| !self.is_over) {
            return Some(self.ack(epoch, part, self.lists.next_of(to)));
        }

        let interval = self.reporting.retry_interval();

        // Changes to the borrower list follow the report, attached to a copy of its last part.
        let report = self.next_part(now, to).or_else(|| {
            let mut report = self.reporting.last_part(to)?;
            let mut list = self.own_list.lock();
            report.borrowers = Some(list.log()?.next_to_send(now, to, interval)?);
            Some(report)
        });

        report.map(Body::Report).or_else(|| {
            let closed = self.closed.next_to_send(now, to, interval);
            let note = closed.or_else(|| self.next_announcement(now, to))?;
            Some(self.wrap(note))
        })
    }

    /// Returns the message to send to member `to` through the cluster coordinator, if any. Call
    /// this for each `body` that [`say`](Self::say) returns, and also send `body` directly.
    #[must_use]
    pub fn detour(&mut self, now: Time, to: RootId, body: &Body) -> Option<Body> {
        if !matches!(body, Body::Report(_)) {
            return None;
        }

        let interval = self.reporting.retry_interval();
        if self.detours.on_request(now, to, interval) {
            let epoch = self.view()?.epoch();
            return Some(self.wrap(MemberNote::Ping { epoch }));
        }
        self.has_detour_to(to).then(|| body.clone())
    }

    /// Returns `true` if `member` responds only through the cluster coordinator.
    #[must_use]
    pub fn has_detour_to(&self, member: RootId) -> bool {
        self.detours.in_use.contains(&member)
    }
}
