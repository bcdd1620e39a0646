//! Tests of the handover reports that two cluster members exchange after a view change, when their
//! connection is established late. No timer runs, so only a new connection can trigger a
//! retransmission.

use std::sync::Arc;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::fake::FakeHost;
use rm_core::runtime::Domain;
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, RootId, View};
use rm_protocol::cluster::{Adopted, Lender, Route};
use rm_protocol::session::packet::Body;

use self::cluster::{names_at, want};
use crate::single_node;

mod closed_borrowers;
mod cluster;
mod idle_locks;
mod inherited_waits;
mod other_types;
mod relay;
mod renewals;
mod stranded;
mod summaries;
mod view_sequences;

const LEASE: Duration = Duration::from_secs(15);
const NOW: Time = Time::ZERO;

/// A member and its undelivered outgoing messages.
struct Side {
    lender: Lender,
    said: Vec<Body>,
    domain: Domain,
    fake_host: Arc<FakeHost>,
}

impl Side {
    /// Lets a new client request a lock.
    fn request(&self) {
        let view = self.lender.view().expect("a view");
        let key = names_at(view, self.lender.id(), "lock/").next();
        let item = want(key.expect("a name"));
        let delivered = Driver::of(&self.domain).deliver(single_node::DEBTOR, item);
        delivered.expect("a valid want");
    }

    fn has_granted(&self) -> bool {
        self.fake_host.next_said_to(single_node::DEBTOR).is_some()
    }

    /// Queues the messages that are due for the other member.
    fn speak(&mut self, to: RootId) {
        let due = std::iter::from_fn(|| self.lender.say(NOW, to));
        self.said.extend(due);
    }

    /// Delivers all of this member's pending messages.
    fn tell(&mut self, to: &mut Self) {
        self.speak(to.lender.id());
        let from = self.lender.id();
        for body in self.said.drain(..) {
            to.said
                .extend(to.lender.on_message(NOW, from, Route::Direct, body));
        }
    }

    /// Drops all of this member's pending messages and gives it a new connection.
    fn reconnect(&mut self, to: &Self) {
        self.speak(to.lender.id());
        self.said.clear();
        self.lender.on_connected(to.lender.id());
    }
}

/// Creates two members that know their cluster's first view and have sent nothing yet.
fn founders() -> [Side; 2] {
    let members = [("one", 1), ("two", 2)].map(|(name, reg)| Member {
        name: name.into(),
        reg,
        address: format!("{name}:1"),
        state: MemberState::Full,
        weight: 1,
    });
    let view = View::new(1, LEASE, members.to_vec()).expect("two members");
    let view = Arc::new(view.founded_in(1));
    members.map(|member| {
        let (domain, fake_host) = single_node::domain(single_node::ROOT);
        let mut lender = Lender::new(member.id(), &domain);
        lender.on_good_until(NOW, NOW.after(LEASE));
        assert_eq!(lender.adopt(NOW, &view, &|_| None), Adopted::Present);
        Side {
            lender,
            said: Vec::new(),
            domain,
            fake_host,
        }
    })
}

/// Exchanges messages until neither member has any left to send.
fn converse(one: &mut Side, two: &mut Side) {
    for _ in 0..8 {
        one.tell(two);
        two.tell(one);
    }
    one.speak(two.lender.id());
    assert_eq!(one.said, []);
}

/// Creates two members. The first holds back a new client's grant until the second has recorded
/// the loan.
fn with_new_client() -> [Side; 2] {
    let [mut one, mut two] = founders();
    converse(&mut one, &mut two);
    one.request();
    assert!(!one.has_granted());
    [one, two]
}

#[test]
fn member_announces_its_borrowers_if_its_report_arrived_before_it_could_be_answered() {
    let [mut one, mut two] = founders();
    one.tell(&mut two);
    two.reconnect(&one);
    converse(&mut one, &mut two);
    assert!(one.lender.is_active());
    one.request();
    assert!(!one.has_granted());
}

#[test]
fn grant_does_not_wait_for_a_member_that_has_never_answered() {
    let [mut one, mut two] = founders();
    two.tell(&mut one);
    one.request();
    assert!(one.has_granted());
}

#[test]
fn lost_borrower_list_update_is_resent_on_the_next_connection() {
    let [mut one, mut two] = with_new_client();
    one.reconnect(&two);
    converse(&mut one, &mut two);
    assert!(one.has_granted());
}

#[test]
fn lost_acknowledgment_of_a_borrower_list_update_is_resent_on_the_next_connection() {
    let [mut one, mut two] = with_new_client();
    one.tell(&mut two);
    two.reconnect(&one);
    converse(&mut one, &mut two);
    assert!(one.has_granted());
}

#[test]
fn new_connection_does_not_acknowledge_an_undelivered_update() {
    let [mut one, mut two] = with_new_client();
    one.speak(two.lender.id());
    one.said.clear();
    two.reconnect(&one);
    two.tell(&mut one);
    assert!(!one.has_granted());
}

#[test]
fn new_connection_does_not_acknowledge_an_undelivered_report() {
    let [one, mut two] = founders();
    two.reconnect(&one);
    two.speak(one.lender.id());
    assert!(matches!(two.said[..], [Body::Report(_)]), "{:?}", two.said);
}
