//! Another lock service, which answers at the addresses of crashed members.
//!
//! Its view always has a higher epoch than the cluster's. A node that adopts that view never gets
//! a session again, so the simulation fails.

use core::time::Duration;
use std::sync::Arc;

use super::driver::Fault;
use super::incarnation::{Live, RegistrationSource};
use super::network::Arrival;
use super::plan::LEASE;
use super::world::World;
use crate::resource::ResourceType;
use crate::view::{Member, MemberState, Origin, Silence, SurveyVerdict, View};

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
        if !self.plan.reuses_addresses || process.live.is_some() {
            return None;
        }

        let epoch = self.last_view.as_ref()?.epoch() + 100;
        let origin = Origin {
            run: u64::MAX,
            epoch,
            former_lease: Duration::ZERO,
        };
        let member = Member {
            name: process.name.clone(),
            reg: origin.standalone_reg(epoch),
            address: format!("10.0.0.{index}:7600"),
            state: MemberState::Full,
            weight: 1,
        };
        let view = View::new(epoch, LEASE, vec![member]).ok()?;
        Some(Arc::new(view.with_origin(Some(origin))))
    }

    /// Returns the view of member `index`, if its membership is valid.
    fn own_view_at(&self, index: usize) -> Option<Arc<View>> {
        let process = &self.processes[index];
        let lending = process.live.as_ref()?.lending.as_ref()?;
        let is_valid = process.clock.read(self.now) < lending.lender.good_until();
        lending.view().filter(|_| is_valid).cloned()
    }

    /// Runs the survey of client `index`, if the client has met another service. The client's only
    /// endpoint is the address of one member.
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
        let at_members: Vec<_> = members.filter_map(|to| self.own_view_at(to)).collect();

        // If its only member is silent, a client is right to follow its endpoint. The simulation
        // has no second service to follow, so the endpoint is then silent too.
        let endpoint = index % self.plan.members;
        let must_stay = !at_members.is_empty() || known.members().len() > 1;
        let other = if must_stay {
            self.other_view_at(endpoint)
        } else {
            None
        };
        let at_endpoint = self.own_view_at(endpoint).or(other);

        let verdict = known.judge_survey(
            &met,
            at_endpoint.as_slice(),
            &at_members,
            Silence::default(),
        );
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
