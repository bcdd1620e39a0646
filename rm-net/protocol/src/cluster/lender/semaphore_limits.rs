//! The lender's part in giving each semaphore's name [one limit](rm_core::semaphore_limits).

use rm_core::driver::Driver;
use rm_core::handover::report::MemberNote;
use rm_core::semaphore_limits::{Announcement, AnnouncementAck, Limits};
use rm_core::time::Time;
use rm_core::view::RootId;

use super::Lender;

impl Lender {
    pub(super) fn with_limits<R>(&self, f: impl FnOnce(&mut Limits) -> R) -> Option<R> {
        let domain = self.domain.upgrade().filter(|_| !self.is_over)?;
        Some(Driver::of(&domain).with_limits(f))
    }

    /// Tells the limits once this active member knows all its loans in the current view.
    ///
    /// A member without the type cannot announce the semaphores that it stores, so it waits until
    /// their loans have expired. Another limit may open after that. The next root must therefore
    /// not take those loans as proof that their semaphore is open.
    pub(super) fn check_recovered(&mut self, now: Time) {
        let has_type = self.with_limits(|limits| limits.type_id().is_some()) == Some(true);
        if self.history.grace(now).is_zero() && (has_type || !self.stores_loans(now)) {
            if !has_type {
                self.unserved.revoke_semaphore_loans();
            }
            self.with_limits(Limits::on_recovered);
        }
    }

    pub(super) fn next_announcement(&self, now: Time, to: RootId) -> Option<MemberNote> {
        let interval = self.reporting.retry_interval();
        let announcement = self.with_limits(|limits| limits.next_announcement(now, to, interval));
        Some(MemberNote::Limits(Box::new(announcement??)))
    }

    pub(super) fn on_announcement(
        &self,
        from: RootId,
        announcement: &Announcement,
    ) -> Option<MemberNote> {
        let domain = self.domain.upgrade()?;
        let driver = Driver::of(&domain);
        let mut ack = driver.with_limits(|limits| limits.on_announcement(from, announcement))?;
        let verdict = |request| driver.on_close_request(request);
        ack.verdicts = announcement.requests.iter().map(verdict).collect();
        driver.run_due_limits();
        Some(MemberNote::LimitsAck(Box::new(ack)))
    }

    pub(super) fn on_announcement_ack(&self, now: Time, from: RootId, ack: &AnnouncementAck) {
        if let Some(domain) = self.domain.upgrade() {
            Driver::of(&domain).with_limits(|limits| limits.on_ack(now, from, ack));
            Driver::of(&domain).run_due_limits();
        }
    }
}
