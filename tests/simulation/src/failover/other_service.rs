//! Another lock service, which answers at the addresses of crashed members.
//!
//! Each address has its own service, which imitates a reset of the cluster. Its view has a higher
//! epoch and the member's name, and may lack an origin or ancestors. A node that adopts that view
//! never gets a session again, so the simulation fails.

use core::time::Duration;
use std::sync::Arc;

use rm_core::resource::ResourceType;
use rm_core::view::{Ancestors, Member, MemberState, Origin, Silence, SurveyVerdict, View};

use super::Extra;
use super::driver::Fault;
use super::incarnation::{Live, RegistrationSource};
use super::network::Arrival;
use super::plan::LEASE;
use super::world::World;

impl<T: ResourceType> World<T> {
    /// Lets the other service answer process `from`, if it has the address of member `to`.
    pub(super) fn answer_as_other_service(&mut self, from: usize, to: usize) {
        // A process without a view cannot know which service is the right one.
        let live = self.processes[from].live.as_ref();
        let has_view = live.is_some_and(|live| live.borrower.domain.view().is_some());
        if has_view && let Some(view) = self.other_view_at(to) {
            *self.out.counts.faults.entry("other service").or_default() += 1;
            self.network
                .post(self.now, to, from, Arrival::ViewReply(view));
        }
    }

    fn other_view_at(&self, index: usize) -> Option<Arc<View>> {
        let process = &self.processes[index];
        if !self.plan.has(Extra::ReusedAddresses) || process.live.is_some() {
            return None;
        }

        let epoch = self.last_view.as_ref()?.epoch() + 100;
        let origin = Origin {
            run: u64::MAX - index as u64,
            epoch,
            former_lease: LEASE,
        };
        let member = Member {
            name: process.name.clone(),
            reg: origin.standalone_reg(epoch),
            address: format!("10.0.0.{index}:7600"),
            state: MemberState::Full,
            weight: 1,
        };
        let view = View::new(epoch, LEASE, vec![member]).ok()?;
        let (origin, ancestors) = match (index as u32 + process.incarnation) % 3 {
            0 => (Some(origin), Ancestors::from_iter([0])),
            1 => (Some(origin), Ancestors::default()),
            _ => (None, Ancestors::default()),
        };
        Some(Arc::new(view.with_origin(origin).with_ancestors(ancestors)))
    }

    /// Returns the view of member `index`, if its membership is valid.
    fn own_view_at(&self, index: usize) -> Option<Arc<View>> {
        let process = &self.processes[index];
        let lending = process.live.as_ref()?.lending.as_ref()?;
        let is_valid = process.clock.read(self.now) < lending.lender.good_until();
        lending.view().filter(|_| is_valid).cloned()
    }

    /// Runs the survey of client `index`, if the client has met another service. One client has the
    /// address of one member as its endpoint, and the other client has all addresses.
    pub(super) fn survey(&mut self, index: usize) -> Result<(), Fault> {
        let live = self.processes[index].live.as_mut();
        let met = live.and_then(|live| live.met.take().zip(live.borrower.domain.view()));
        let Some((met, known)) = met else {
            return Ok(());
        };

        let is_known = |member: &usize| {
            let name = &self.processes[*member].name;
            known.members().iter().any(|listed| listed.name == *name)
        };
        let members = (0..self.plan.members).filter(is_known);
        let view_at = |to| self.own_view_at(to).or_else(|| self.other_view_at(to));
        let at_members: Vec<_> = members.filter_map(view_at).collect();

        // After a long silence, a client is right to follow its only endpoint. The simulation has
        // no second service to follow, so only the client with all addresses waits that long.
        let (endpoints, duration) = match index - self.plan.members {
            0 => (0..1, Duration::ZERO),
            _ => (0..self.plan.members, Duration::MAX),
        };
        let at_endpoints: Vec<_> = endpoints.clone().filter_map(view_at).collect();
        let silence = Silence {
            duration,
            endpoints: endpoints.len(),
        };

        let verdict = known.judge_survey(&met, &at_endpoints, &at_members, silence);
        let process = &mut self.processes[index];
        match (verdict, &mut process.live) {
            (SurveyVerdict::Stay, _) | (_, None) => Ok(()),
            (SurveyVerdict::Follow(view), Some(live)) => {
                live.learn(process.clock.read(self.now), &view, &mut self.out)
            }
            (verdict @ (SurveyVerdict::LowerEpoch | SurveyVerdict::Conflict), _) => {
                Err(Fault(format!("{index} gives up its loans: {verdict:?}")))
            }
        }
    }
}

impl<T: ResourceType> Live<T> {
    /// Returns `true` if the process may adopt a peer's view. Otherwise a client plans a survey.
    pub(super) fn accepts(&mut self, heard: &Arc<View>) -> bool {
        let Some(known) = self.borrower.domain.view() else {
            return true;
        };
        match self.seat {
            RegistrationSource::Exclusive | RegistrationSource::Coordinated(_) => {
                known.member_accepts(heard)
            }
            RegistrationSource::Client => {
                let accepts = known.client_accepts(heard);
                if !accepts {
                    self.met = Some(Arc::clone(heard));
                }
                accepts
            }
        }
    }
}
