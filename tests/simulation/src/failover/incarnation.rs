//! The in-memory state of a simulated process, which is lost when the process dies.

use core::time::Duration;
use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::handover::report::Report;
use rm_core::id::{Boot, LoanId};
use rm_core::owner::Owner;
use rm_core::resource::ResourceType;
use rm_core::runtime::{Handle, Host};
use rm_core::time::Time;
use rm_core::view::View;
use rm_protocol::cluster::Route;
use rm_protocol::coordination::{Answer, Beat, Coordination};
use rm_protocol::session::Window;
use rm_protocol::session::packet::{Body, Packet};

use super::callers::{Caller, Local, Stage};
use super::driver::{Borrowing, Fault, Lending, Outbox};
use super::network::{Arrival, ConnectionEvent, ConnectionId, Side};
use super::plan::LEASE;
use crate::coordinator::Delivery;

/// The interval at which a borrower that cannot reach all members queries other nodes for the view.
const ASK_AGAIN: Duration = Duration::from_millis(700);

/// The identifier of a request to the coordinator.
#[derive(Clone, Debug)]
pub(super) enum Ticket {
    Register(u32),
    Beat(u32, Beat),
    Propose(u32),
}

/// The source of the registration number that identifies a process as a lender. Clients have none.
pub(super) enum RegistrationSource {
    Client,
    /// A standalone server, which uses its epoch as its registration number.
    Exclusive,
    Coordinated(Box<Coordination>),
}

/// The state of a process from its start until it dies.
pub(super) struct Live<T: ResourceType> {
    pub(super) borrower: Borrowing,
    pub(super) seat: RegistrationSource,
    pub(super) lending: Option<Lending>,
    pub(super) callers: Vec<Caller<T>>,
    /// Handles that keep the resources from being evicted.
    pub(super) handles: Vec<Handle<T>>,
    pub(super) boot: Boot,
    /// The registration number of this process's most recent cluster membership that has ended
    /// permanently.
    pub(super) over: Option<u64>,
    pub(super) view_epoch: u32,
    /// The view of another service, until a client has surveyed its endpoints.
    pub(super) met: Option<Arc<View>>,
    pub(super) ask_at: Time,
    pub(super) sweep_at: Time,
    pub(super) good_until: Time,
    pub(super) is_draining: bool,
    /// The local time by which holders that await notifications must be told that their lock is
    /// lost. Extending the lease postpones this time.
    pub(super) notify_by: Time,
}

impl<T: ResourceType> Live<T> {
    pub(super) fn on_delivery(
        &mut self,
        local: Time,
        incarnation: u32,
        delivery: Delivery<Ticket>,
    ) {
        let RegistrationSource::Coordinated(machine) = &mut self.seat else {
            return;
        };
        match delivery {
            Delivery::Answer(Ticket::Register(of), it) if of == incarnation => {
                machine.on_registered(local, it);
            }
            Delivery::Answer(Ticket::Beat(of, beat), it) if of == incarnation => {
                machine.on_heartbeat(local, beat, it);
            }
            Delivery::Answer(Ticket::Propose(of), it) if of == incarnation => {
                machine.on_proposed(local, it);
            }
            Delivery::Answer(_, Answer::Done { .. } | Answer::Refused | Answer::Unknown) => {}
            Delivery::Connected => machine.on_connected(local),
            Delivery::Disconnected => machine.on_disconnected(local),
            Delivery::Store(snapshot) => machine.on_store(local, &snapshot),
        }
    }

    pub(super) fn on_arrival(
        &mut self,
        local: Time,
        arrival: Arrival,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        match arrival {
            // Queries for the current view are answered by `World`, not here.
            Arrival::Ask { .. } => Ok(()),
            Arrival::Detour(from, to, body) => match &mut self.lending {
                Some(lending) if lending.lender.id() == to => {
                    lending.on_message(local, (from, Route::Detour), *body, out)
                }
                _ => Ok(()),
            },
            // A first session is bound to its member by the view that the session receives.
            Arrival::ViewReply(_) if self.borrower.first_server.is_some() => Ok(()),
            Arrival::ViewReply(view) if self.accepts(&view) => self.learn(local, &view, out),
            Arrival::ViewReply(_) => Ok(()),
            Arrival::At(_, _, ConnectionEvent::Packet(packet))
                if matches!(packet.body, Body::View(_)) =>
            {
                match packet.body {
                    Body::View(view) if self.accepts(&view) => self.learn(local, &view, out),
                    _ => Ok(()),
                }
            }
            Arrival::At(side, id, ConnectionEvent::Packet(packet)) => {
                self.check_head(side, id, &packet)?;
                match side {
                    Side::Debtor => {
                        if let Body::Report(Report { reg, .. }) | Body::ReportAck { reg, .. } =
                            packet.body
                        {
                            return match (self.borrower.whose(id), &mut self.lending) {
                                (Some(root), Some(lending)) if root.reg == reg => lending
                                    .on_message(local, (root, Route::Direct), packet.body, out),
                                _ => Ok(()),
                            };
                        }
                        self.borrower.on_packet(local, id, *packet, out)
                    }
                    Side::Creditor => match &mut self.lending {
                        Some(lending) => lending.on_packet(local, id, *packet, out),
                        None => Ok(()),
                    },
                }
            }
            Arrival::At(Side::Debtor, id, ConnectionEvent::Broken) => {
                self.borrower.on_broken(local, id, out)
            }
            Arrival::At(Side::Creditor, id, ConnectionEvent::Broken) => match &mut self.lending {
                Some(lending) => lending.on_broken(id, out),
                None => Ok(()),
            },
            Arrival::At(_, id, ConnectionEvent::Connect) => {
                match &mut self.lending {
                    Some(lending) => lending.on_connect(id, out),
                    None => out.list.push(super::driver::Out::Close(Side::Creditor, id)),
                }
                Ok(())
            }
        }
    }

    /// Checks that the receiver of a packet already knows the view in which the packet was sent.
    fn check_head(&self, side: Side, id: ConnectionId, packet: &Packet) -> Result<(), Fault> {
        let lending = self.lending.as_ref().filter(|it| it.has(id));
        let view = match side {
            Side::Debtor => self.borrower.domain.view(),
            Side::Creditor => lending.and_then(|lending| lending.view().cloned()),
        };
        let is_known = match side {
            Side::Debtor => self.borrower.whose(id).is_some(),
            Side::Creditor => lending.is_some(),
        };
        let own = view.map_or(0, |view| view.epoch());
        // Skip the epoch check if the connection has since been closed, because the packet will be
        // ignored.
        let own = if is_known { own } else { u32::MAX };
        if packet.epoch > own {
            return Err(Fault(format!(
                "a packet of view {} reached a member in view {own}",
                packet.epoch
            )));
        }
        Ok(())
    }

    /// Passes a new view to both the creditor side and the debtor side of the process.
    pub(super) fn learn(
        &mut self,
        local: Time,
        view: &Arc<View>,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        if let Some(lending) = &mut self.lending {
            let is_over = lending.adopt(local, view, out);
            lending.hand_over(out)?;
            if is_over {
                self.end_lending(out);
            }
        }
        self.borrower.adopt(view, out);
        self.borrower.hand_over(local, out)
    }

    pub(super) fn end_lending(&mut self, out: &mut Outbox) {
        if let Some(mut lending) = self.lending.take() {
            self.over = Some(lending.lender.id().reg);
            lending.hang_up(out);
        }
    }

    pub(super) fn on_time(&mut self, local: Time, out: &mut Outbox) -> Result<(), Fault> {
        if let Some(lending) = &mut self.lending {
            lending.on_time(local, out)?;
        }
        self.borrower.on_time(local, out)
    }

    pub(super) fn call(&mut self, index: usize, stage: &mut Stage<'_, T>) -> Result<(), Fault> {
        let now = self.borrower.fake_host.now();
        let relayed = self.borrower.relayed.as_ref().map(|client| &client.domain);
        let domain = relayed.unwrap_or(&self.borrower.domain).clone();
        let local = Local {
            domain: &domain,
            handles: &self.handles,
            loans_before_cut: self.loans_before_cut().map(<[_]>::to_vec),
        };

        let mut is_any_woken = true;
        while is_any_woken {
            for (number, caller) in self.callers.iter_mut().enumerate() {
                if caller.is_due(stage) {
                    caller.step((index, number), &local, stage)?;
                    self.borrower.hand_over(now, stage.out)?;
                }
            }
            is_any_woken = self.callers.iter().any(Caller::is_woken);
        }
        Ok(())
    }

    fn loans_before_cut(&self) -> Option<&[Option<LoanId>]> {
        self.borrower.relayed.as_ref()?.loans_before_cut()
    }

    /// Returns the process's loan from which the credit of its callers stems.
    pub(super) fn loan_of_callers(&self, resource: usize) -> Option<LoanId> {
        match self.loans_before_cut() {
            Some(loans) => loans[resource],
            None => self.handles[resource].with_owner(Owner::borrowed_loan),
        }
    }

    pub(super) fn listen(&mut self, out: &mut Outbox) -> Result<(), Fault> {
        self.notify_by = Time::MAX;
        for caller in &mut self.callers {
            let deadline = caller.listen(&mut out.counts)?;
            self.notify_by = self.notify_by.min(deadline.unwrap_or(Time::MAX));
        }
        Ok(())
    }

    /// Counts the holds that survived a change of root because the new root confirmed their claim.
    pub(super) fn count_carried(&self, stage: &mut Stage<'_, T>) {
        for key in core::mem::take(&mut stage.out.carried) {
            let holds = self.callers.iter().filter_map(Caller::hold);
            let carried = holds.filter(|hold| stage.keys[hold.record.resource] == key);
            stage.out.counts.carried += carried.count() as u64;
        }
    }

    pub(super) fn sweep(&mut self, local: Time, out: &mut Outbox) -> Result<(), Fault> {
        self.sweep_at = local.after(LEASE / 4);
        Driver::of(&self.borrower.domain).sweep();
        self.borrower.hand_over(local, out)?;
        if let Some(lending) = &mut self.lending {
            if lending.sweep::<T>(local)? {
                out.count("eviction in a grace period");
            }
            lending.hand_over(out)?;
        }
        Ok(())
    }

    pub(super) fn transmit(&mut self, local: Time, out: &mut Outbox) -> Result<(), Fault> {
        if let Some(lending) = &mut self.lending {
            lending.transmit(local, out);
            lending.check_answered()?;
        }
        self.borrower.transmit(local, out);
        Ok(())
    }

    /// Ends the faults that are injected inside the process.
    pub(super) fn end_faults(&mut self, local: Time) {
        self.borrower.is_next_renewal_late = false;
        self.borrower.backlog.end();
        self.borrower.windows.window = Window::default();
        if let Some(client) = &mut self.borrower.relayed {
            client.repair(local);
        }
        if let Some(lending) = &mut self.lending {
            lending.backlog.end();
            lending.widen_window();
        }
    }

    /// Returns `true` if the process has left the cluster gracefully.
    pub(super) fn has_left(&self) -> bool {
        matches!(&self.seat, RegistrationSource::Coordinated(machine) if machine.has_left())
    }

    /// Returns `true` if the process should query another node for the view now, and schedules the
    /// next query.
    pub(super) fn asks(&mut self, local: Time) -> bool {
        let is_due = !self.borrower.is_settled() && local >= self.ask_at;
        if is_due {
            self.ask_at = local.after(ASK_AGAIN);
        }
        is_due
    }
}
