//! Tests of the reports between two members whose connection comes late: no timer runs, so only the connection can repeat them.

use std::sync::Arc;
use std::time::Duration;

use rm_core::cluster::{Adopted, Lender};
use rm_core::id::{Boot, NodeId, Party};
use rm_core::runtime::Domain;
use rm_core::session::packet::Body;
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, RootId, View};

use crate::single_node;

const LEASE: Duration = Duration::from_secs(15);
const NOW: Time = Time::ZERO;
const CLIENT: Party = Party {
    node: NodeId(7),
    boot: Boot(7),
};

/// A member, and what it has said that is still on its way.
struct Side {
    lender: Lender,
    said: Vec<Body>,
    _domain: Domain,
}

impl Side {
    /// Collects what is due for the other member.
    fn speak(&mut self, to: RootId) {
        let due = std::iter::from_fn(|| self.lender.say(NOW, to));
        self.said.extend(due);
    }

    /// Delivers all that this member has to say.
    fn tell(&mut self, to: &mut Self) {
        self.speak(to.lender.id());
        let from = self.lender.id();
        for body in self.said.drain(..) {
            match body {
                Body::Report(report) => to.said.extend(to.lender.on_report(NOW, from, report)),
                Body::ReportAck {
                    epoch,
                    part,
                    is_active,
                    borrowers,
                    ..
                } => {
                    to.lender.on_report_ack(from, epoch, part, is_active);
                    if let Some(next) = borrowers {
                        to.lender.on_borrowers_ack(from, epoch, next);
                    }
                }
                other => panic!("{other:?}"),
            }
        }
    }

    /// Loses all that this member has to say, and gives it a new connection.
    fn reconnect(&mut self, to: &Self) {
        self.speak(to.lender.id());
        self.said.clear();
        self.lender.on_connected(to.lender.id());
    }
}

/// Two members that have adopted the first view of their cluster, and have said nothing yet.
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
        let (domain, _) = single_node::domain(single_node::ROOT);
        let mut lender = Lender::new(member.id(), &domain);
        lender.on_good_until(NOW, NOW.after(LEASE));
        assert_eq!(lender.adopt(NOW, &view, &|_| None), Adopted::Present);
        Side {
            lender,
            said: Vec::new(),
            _domain: domain,
        }
    })
}

/// Lets both speak until neither has anything to say.
fn converse(one: &mut Side, two: &mut Side) {
    for _ in 0..8 {
        one.tell(two);
        two.tell(one);
    }
    one.speak(two.lender.id());
    assert_eq!(one.said, []);
}

/// Two members, of which the first waits for the second to know of a client.
fn with_new_client() -> [Side; 2] {
    let [mut one, mut two] = founders();
    converse(&mut one, &mut two);
    assert!(!one.lender.on_borrower(NOW, CLIENT));
    [one, two]
}

#[test]
fn a_member_whose_report_came_before_it_could_be_answered_tells_its_borrowers() {
    let [mut one, mut two] = founders();
    one.tell(&mut two);
    two.reconnect(&one);
    converse(&mut one, &mut two);
    assert!(one.lender.is_active());
    let is_lent_to_unannounced = one.lender.on_borrower(NOW, CLIENT);
    assert!(!is_lent_to_unannounced);
}

#[test]
fn a_change_of_the_list_that_was_lost_is_said_over_the_next_connection() {
    let [mut one, mut two] = with_new_client();
    one.reconnect(&two);
    converse(&mut one, &mut two);
    assert!(one.lender.is_listed(CLIENT));
}

#[test]
fn a_change_of_the_list_whose_answer_was_lost_is_answered_over_the_next_connection() {
    let [mut one, mut two] = with_new_client();
    one.tell(&mut two);
    two.reconnect(&one);
    converse(&mut one, &mut two);
    assert!(one.lender.is_listed(CLIENT));
}

#[test]
fn a_new_connection_acknowledges_no_change_that_did_not_come() {
    let [mut one, mut two] = with_new_client();
    one.speak(two.lender.id());
    one.said.clear();
    two.reconnect(&one);
    two.tell(&mut one);
    assert!(!one.lender.is_listed(CLIENT));
}

#[test]
fn a_new_connection_acknowledges_no_report_that_did_not_come() {
    let [one, mut two] = founders();
    two.reconnect(&one);
    two.speak(one.lender.id());
    assert!(matches!(two.said[..], [Body::Report(_)]), "{:?}", two.said);
}
