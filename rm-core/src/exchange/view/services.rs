//! The rules by which a node stays with its own lock service when another service answers at a
//! known address.
//!
//! Addresses are reused, and the epochs of two services are unrelated. A node therefore compares
//! the [`Origin`] of a peer's view with its own before it compares the epochs.
//!
//! * A member changes its origin only through the cluster coordinator
//!   ([`member_accepts`](View::member_accepts)).
//! * A client or relay changes its origin only after a survey of its configured endpoints and of
//!   the members that it knows ([`client_accepts`](View::client_accepts),
//!   [`judge_survey`](View::judge_survey)). One address does not replace a cluster that is briefly
//!   silent, unless the server there names that cluster among its [ancestors](View::ancestors).
//! * A node does not replace the cluster in its data directory while a member of that cluster
//!   answers (`SeenView::is_of_same_service`).
//!
//! A server answers a request for its view only while its membership is valid.

use core::time::Duration;
use std::sync::Arc;

use super::{Origin, View};

/// What a client or relay does after it has met another lock service.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "a driver must handle each variant")]
pub enum SurveyVerdict {
    /// The client keeps its service and its loans.
    Stay,
    /// The service was replaced, and the client adopts this view.
    Follow(Arc<View>),
    /// The service was replaced by a cluster with a lower epoch. The client cannot follow, because
    /// its fencing tokens would decrease.
    LowerEpoch,
    /// The endpoints lead to several services, and the client may use none of them.
    Conflict,
}

/// How long and at how many endpoints a client's own service has failed to answer its surveys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(
    clippy::exhaustive_structs,
    reason = "a driver must measure each field"
)]
pub struct Silence {
    /// The time since the first survey that the service did not answer.
    pub duration: Duration,
    /// The number of distinct configured endpoints.
    pub endpoints: usize,
}

impl Origin {
    /// Returns the registration number of a standalone server that starts in `epoch`.
    ///
    /// Two directories can have the same epoch, and clients must tell their servers apart. With 20
    /// bits of the origin, the number is still exact in JSON.
    #[must_use]
    pub fn standalone_reg(&self, epoch: u32) -> u64 {
        (self.run >> 44) << 32 | u64::from(epoch)
    }
}

impl View {
    /// Returns `true` if this view and `other` belong to different lock services, provided that
    /// both views are in use at the same time.
    ///
    /// If a view has no origin, the services differ if the views have no member in common, because
    /// a cluster does not replace all of its members atomically.
    #[must_use]
    pub fn is_of_other_service(&self, other: &Self) -> bool {
        let is_shared = |name: &[u8]| other.members.iter().any(|member| member.name == name);
        match self.origin.zip(other.origin) {
            Some(_) => self.has_other_origin(other),
            None => !self.members.iter().any(|member| is_shared(&member.name)),
        }
    }

    /// Returns `true` if both views have an origin, and the origins differ.
    #[must_use]
    pub fn has_other_origin(&self, other: &Self) -> bool {
        (self.origin.zip(other.origin)).is_some_and(|(own, other)| own.run != other.run)
    }

    /// Returns `true` if `other` is known to belong to the same service. If a view has no origin,
    /// only a registration that both views list is evidence.
    fn is_of_same_service(&self, other: &Self) -> bool {
        match self.origin.zip(other.origin) {
            Some(_) => !self.has_other_origin(other),
            None => self.members.iter().any(|member| other.has(member.id())),
        }
    }

    /// Returns `true` if this is the view of a standalone server that sends its origin.
    #[must_use]
    pub fn is_standalone(&self) -> bool {
        let ([only], Some(origin)) = (self.members.as_slice(), self.origin) else {
            return false;
        };
        only.reg >> 32 == origin.standalone_reg(0) >> 32
    }

    /// Returns `true` if a member with this view may process the view `heard` from a peer.
    #[must_use]
    pub fn member_accepts(&self, heard: &Self) -> bool {
        // An old view without an origin has no effect, so it needs no evidence.
        let is_outdated = heard.epoch <= self.epoch && !self.has_other_origin(heard);
        self.is_of_same_service(heard) || is_outdated
    }

    /// Returns `true` if a client or relay with this view may process the view `heard` without a
    /// survey.
    #[must_use]
    pub fn client_accepts(&self, heard: &Self) -> bool {
        // The only member of a cluster has a new registration after each restart.
        let may_have_restarted = self.members.len() <= 1 && self.may_have_lost_origin(heard);
        self.member_accepts(heard) || may_have_restarted
    }

    /// Returns `true` if `other` may belong to this service for lack of an origin to compare. A
    /// cluster never loses its origin, so a server without one is a stray to its clients.
    fn may_have_lost_origin(&self, other: &Self) -> bool {
        let is_cluster_with_origin = self.origin.is_some() && !self.is_standalone();
        !self.has_other_origin(other) && !is_cluster_with_origin
    }

    /// Returns `true` if the service of `successor` may confirm the loans from this view's service,
    /// because it is the same service or has waited for the leases of a predecessor.
    #[must_use]
    pub fn loans_survive_in(&self, successor: &Self) -> bool {
        let has_waited = |origin: Origin| !origin.former_lease.is_zero();
        !self.has_other_origin(successor) || successor.origin.is_some_and(has_waited)
    }

    /// Decides what a client or relay with this view does about the view `met`, which it did not
    /// accept. `at_endpoints` has the answers of its configured endpoints, at most one for each
    /// endpoint and service. `at_members` has one answer for each distinct address in this view.
    #[must_use]
    pub fn judge_survey(
        &self,
        met: &Arc<Self>,
        at_endpoints: &[Arc<Self>],
        at_members: &[Arc<Self>],
        silence: Silence,
    ) -> SurveyVerdict {
        // Only the endpoints identify a standalone server, so its answer decides nothing.
        let mut answers = at_endpoints.iter().chain(at_members);
        if !self.is_standalone() && answers.any(|view| self.is_of_same_service(view)) {
            return SurveyVerdict::Stay;
        }

        // Without origins, a cluster whose members have all restarted looks like another service.
        if self.may_have_lost_origin(met) {
            return SurveyVerdict::Follow(Arc::clone(met));
        }

        // A stray server at one endpoint is neither a successor nor a rival of the successor.
        let may_be_successor =
            |view: &&Arc<Self>| self.may_be_replaced_by(view, at_endpoints, at_members, silence);
        let candidates: Vec<_> = at_endpoints.iter().filter(may_be_successor).collect();

        let Some(&newest) = candidates.iter().max_by_key(|view| view.epoch) else {
            return SurveyVerdict::Stay;
        };
        let is_rival = |view: &Arc<Self>| view.is_of_other_service(newest);
        if candidates.iter().copied().any(is_rival) {
            SurveyVerdict::Conflict
        } else if self.is_of_same_service(newest) {
            SurveyVerdict::Stay
        } else if newest.epoch > self.epoch || newest.is_standalone() {
            // A standalone server raises its epoch when the client asks for a session.
            SurveyVerdict::Follow(Arc::clone(newest))
        } else {
            SurveyVerdict::LowerEpoch
        }
    }

    /// Returns `true` if there is evidence that the service of `other` has replaced this one.
    ///
    /// The silence of a cluster is no such evidence. The cluster may be running behind a broken
    /// link, and a client that left it would lock the same names in two services.
    fn may_be_replaced_by(
        &self,
        other: &Self,
        at_endpoints: &[Arc<Self>],
        at_members: &[Arc<Self>],
        silence: Silence,
    ) -> bool {
        let count = |answers: &[Arc<Self>]| {
            let is_other = |view: &&Arc<Self>| !view.is_of_other_service(other);
            answers.iter().filter(is_other).count()
        };

        // The cluster was set up again on the same machines. One reused address is an accident.
        let addresses = count(at_members);
        let has_most_addresses = addresses >= 2 && 2 * addresses > self.members.len();

        // The endpoints were moved, and the client has no loan left to lose.
        let has_most_endpoints = 2 * count(at_endpoints) > silence.endpoints;
        let is_abandoned = has_most_endpoints && silence.duration >= self.lease().length();

        self.is_standalone() || self.is_continued_by(other) || has_most_addresses || is_abandoned
    }

    /// Returns `true` if `other` descends from this view. A member that resets its cluster, or
    /// restarts standalone, continues the cluster's epochs and waits for its leases.
    fn is_continued_by(&self, other: &Self) -> bool {
        let Some((own, origin)) = self.origin.zip(other.origin) else {
            return false;
        };

        let is_descendant = other.ancestors.runs().contains(&own.run);
        is_descendant && origin.epoch > self.epoch && self.loans_survive_in(other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::{Member, MemberState};

    const OWN: u64 = 1 << 60;
    const OTHER: u64 = 2 << 60;

    /// One lease without an answer, for a client whose only endpoint answers.
    const LONG_SILENCE: Silence = Silence {
        duration: Duration::from_secs(15),
        endpoints: 1,
    };

    /// The first survey of a client with two endpoints.
    const NO_SILENCE: Silence = Silence {
        duration: Duration::ZERO,
        endpoints: 2,
    };

    fn origin(run: u64) -> Origin {
        Origin {
            run,
            epoch: 1,
            former_lease: Duration::ZERO,
        }
    }

    fn view(run: Option<u64>, epoch: u32, regs: &[u64]) -> Arc<View> {
        let member = |(index, &reg): (usize, &u64)| Member {
            name: format!("n{index}").into_bytes(),
            reg,
            address: format!("10.0.0.{index}:7600"),
            state: MemberState::Full,
            weight: 1,
        };
        let members = regs.iter().enumerate().map(member).collect();
        let view = View::new(epoch, Duration::from_secs(15), members).unwrap();
        Arc::new(view.with_origin(run.map(origin)))
    }

    /// Returns the first view after a reset in `epoch`. Its member has a known name.
    fn reset(epoch: u32, ancestors: &[u64]) -> Arc<View> {
        let origin = Origin {
            run: 3 << 60,
            epoch,
            former_lease: Duration::from_secs(15),
        };
        let ancestors = ancestors.iter().copied().collect();
        let view = View::clone(&view(None, epoch, &[4])).with_origin(Some(origin));
        Arc::new(view.with_ancestors(ancestors))
    }

    /// Returns `true` if a client follows `other` as soon as it answers at one endpoint.
    fn follows_immediately(known: &View, other: &Arc<View>) -> bool {
        let answers = [Arc::clone(other)];
        known.client_accepts(other)
            || known.judge_survey(other, &answers, &answers, NO_SILENCE) != SurveyVerdict::Stay
    }

    fn cluster(run: u64, epoch: u32) -> Arc<View> {
        view(Some(run), epoch, &[2, 3])
    }

    fn standalone(run: u64, epoch: u32) -> Arc<View> {
        view(Some(run), epoch, &[origin(run).standalone_reg(epoch)])
    }

    #[test]
    fn equal_registrations_do_not_hide_another_origin() {
        assert!(!cluster(OWN, 5).member_accepts(&cluster(OTHER, 9)));
        assert!(!cluster(OWN, 5).client_accepts(&cluster(OTHER, 1)));
    }

    #[test]
    fn a_view_without_an_origin_needs_a_common_registration() {
        assert!(cluster(OWN, 5).member_accepts(&view(None, 6, &[2, 8])));
        assert!(!cluster(OWN, 5).member_accepts(&view(None, 6, &[6])));
    }

    #[test]
    fn a_client_follows_the_restart_of_servers_without_an_origin() {
        assert!(view(None, 5, &[5]).client_accepts(&view(None, 6, &[6])));

        let (known, met) = (view(None, 5, &[2, 3]), view(None, 6, &[7, 8]));
        let verdict = known.judge_survey(&met, &[], &[], LONG_SILENCE);
        assert_eq!(verdict, SurveyVerdict::Follow(met));
    }

    #[test]
    fn a_client_stays_while_a_known_member_answers() {
        let met = [cluster(OTHER, 9)];
        for known in [cluster(OWN, 5), view(Some(OWN), 5, &[2])] {
            let verdict = known.judge_survey(&met[0], &met, &[cluster(OWN, 6)], LONG_SILENCE);
            assert_eq!(verdict, SurveyVerdict::Stay);
        }
    }

    #[test]
    fn a_client_follows_only_the_service_at_its_endpoints() {
        let (known, met) = (cluster(OWN, 5), [cluster(OTHER, 9)]);
        assert_eq!(
            known.judge_survey(&met[0], &[], &met, LONG_SILENCE),
            SurveyVerdict::Stay
        );

        let verdict = known.judge_survey(&met[0], &met, &[], LONG_SILENCE);
        assert_eq!(verdict, SurveyVerdict::Follow(cluster(OTHER, 9)));
    }

    #[test]
    fn a_brief_silence_does_not_move_a_client_to_the_service_at_its_endpoint() {
        let brief = Silence {
            duration: Duration::from_secs(14),
            ..LONG_SILENCE
        };
        for met in [standalone(OTHER, 9), cluster(OTHER, 9), cluster(OTHER, 1)] {
            let answers = [Arc::clone(&met)];
            let verdict = cluster(OWN, 5).judge_survey(&met, &answers, &answers, brief);
            assert_eq!(verdict, SurveyVerdict::Stay);
        }
    }

    #[test]
    fn a_service_at_a_minority_of_the_endpoints_is_never_followed() {
        let met = [standalone(OTHER, 9), standalone(3 << 60, 9)];
        let silence = Silence {
            duration: Duration::MAX,
            endpoints: 2,
        };
        let verdict = cluster(OWN, 5).judge_survey(&met[0], &met, &met, silence);
        assert_eq!(verdict, SurveyVerdict::Stay);
    }

    #[test]
    fn a_service_at_most_addresses_of_the_members_is_followed_immediately() {
        let met = [cluster(OTHER, 9), cluster(OTHER, 9)];
        let verdict = cluster(OWN, 5).judge_survey(&met[0], &met, &met, NO_SILENCE);
        assert_eq!(verdict, SurveyVerdict::Follow(cluster(OTHER, 9)));
    }

    #[test]
    fn a_reset_cluster_is_followed_immediately_despite_a_stray_server() {
        let reset = reset(7, &[OTHER, OWN]);
        let met = [standalone(OTHER, 9), Arc::clone(&reset)];
        let verdict = cluster(OWN, 5).judge_survey(&met[0], &met, &met, NO_SILENCE);
        assert_eq!(verdict, SurveyVerdict::Follow(reset));
    }

    #[test]
    fn a_cluster_with_one_member_is_not_replaced_at_its_address() {
        for stray in [standalone(OTHER, 9), cluster(OTHER, 9), view(None, 9, &[9])] {
            assert!(!follows_immediately(&view(Some(OWN), 5, &[2]), &stray));
        }
    }

    #[test]
    fn a_known_name_and_a_higher_epoch_prove_no_descent() {
        for ancestors in [&[][..], &[OTHER]] {
            assert!(!follows_immediately(&cluster(OWN, 5), &reset(7, ancestors)));
        }
    }

    #[test]
    fn a_descendant_of_an_earlier_view_is_not_followed() {
        assert!(!follows_immediately(&cluster(OWN, 7), &reset(7, &[OWN])));
    }

    #[test]
    fn a_descendant_is_not_followed_while_its_ancestor_answers() {
        let met = [reset(7, &[OWN])];
        let verdict = cluster(OWN, 5).judge_survey(&met[0], &met, &[cluster(OWN, 5)], NO_SILENCE);
        assert_eq!(verdict, SurveyVerdict::Stay);
    }

    #[test]
    fn two_standalone_servers_at_the_endpoints_are_a_conflict() {
        let both = [standalone(OWN, 5), standalone(OTHER, 6)];
        let verdict = both[0].judge_survey(&both[1], &both, &[], LONG_SILENCE);
        assert_eq!(verdict, SurveyVerdict::Conflict);
    }

    #[test]
    fn a_cluster_with_a_lower_epoch_cannot_be_followed() {
        let met = [cluster(OTHER, 5)];
        let verdict = standalone(OWN, 5).judge_survey(&met[0], &met, &[], LONG_SILENCE);
        assert_eq!(verdict, SurveyVerdict::LowerEpoch);
    }
}
