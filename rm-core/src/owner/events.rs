//! Inputs as data, for the explorer and the simulator.

use super::Owner;
use crate::effect::Effects;
use crate::error::{LostReason, PeerMisbehaved};
use crate::event::Event;
use crate::resource::ResourceType;
use crate::time::Time;

impl<T: ResourceType> Owner<T> {
    /// Applies an input that is represented as an event.
    ///
    /// # Errors
    ///
    /// Returns an error, and leaves the owner unchanged, if the event is a message that violates
    /// the protocol.
    pub fn apply(
        &mut self,
        now: Time,
        event: Event<T>,
        fx: &mut Effects<T>,
    ) -> Result<(), PeerMisbehaved> {
        match event {
            Event::Acquire(request) => self.acquire(now, request, fx),
            Event::Activate { epoch, opening } => self.activate(now, epoch, opening, fx),
            Event::Cancel { token } => {
                self.cancel(now, token, fx);
            }
            Event::CloseLoans { peer, reason } => self.close_loans(now, peer, &reason, fx),
            Event::Convert(conversion) => self.convert(now, conversion, fx),
            Event::CreditorDown => {
                self.on_creditor_down(now, LostReason::SessionEnded, fx);
            }
            Event::CreditorUp { peer, epoch } => self.on_creditor_up(now, peer, epoch, fx),
            Event::Deadline => self.on_deadline(now, fx),
            Event::DebtorDown { peer } => self.on_debtor_down(now, peer, fx),
            Event::DebtorHeard { peer } => self.on_debtor_heard(now, peer, fx),
            Event::DebtorSilent { peer } => self.on_debtor_unresponsive(now, peer, fx),
            Event::Epoch { epoch } => self.on_epoch(now, epoch, fx),
            Event::MergeHolds { into, from } => {
                self.merge_holds(now, into, from, fx);
            }
            Event::Message { from, message } => return self.on_message(now, from, message, fx),
            Event::OrphanLost { why } => self.on_orphan_lost(now, why, fx),
            Event::Reduce { token, keep } => {
                self.reduce(now, token, &keep, fx);
            }
            Event::Release { token } => self.release(now, token, fx),
            Event::Resume => self.resume(now, fx),
            Event::ReturnSpare => self.return_spare(now, fx),
            Event::Revoke { peer, reason } => self.revoke(peer, &reason, fx),
            Event::RootMoved => self.on_root_moved(now, fx),
            Event::ShutDown => self.shut_down(fx),
            Event::SplitHold { token, part, new } => {
                self.split_hold(token, &part, new);
                self.notify_split(now, token, new, fx);
            }
            Event::Suspend => self.suspend(),
            Event::View { epoch } => self.on_view(epoch),
            Event::WriteValue { token, bytes } => {
                // Events have no result. A rejected write changes nothing, so the error can be
                // ignored.
                let _ = self.write_value(token, &bytes);
            }
            Event::WindUp { order } => self.shut_down_gracefully(now, order, fx),
        }
        Ok(())
    }
}
