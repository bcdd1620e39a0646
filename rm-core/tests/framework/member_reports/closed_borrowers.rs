//! Tests that a new root stops waiting for a process that has closed or has finished claiming. The
//! clock never advances, so no lease expires.

use std::sync::Arc;
use std::time::Duration;

use rm_core::cluster::{Adopted, Frozen, Lender, Route};
use rm_core::credit::Opaque;
use rm_core::id::{Boot, Incarnation, NodeId, PeerId, ResourceKey, Version};
use rm_core::message::{Message, Want};
use rm_core::runtime::Domain;
use rm_core::session::packet::Item;
use rm_core::time::Time;
use rm_core::view::{Member, MemberState, View};

use crate::single_node;

const LEASE: Duration = Duration::from_secs(15);
const NOW: Time = Time::ZERO;
const CLIENT: Incarnation = Incarnation {
    node: NodeId(7),
    boot: Boot(7),
};

/// Three lenders, of which those in `running` form the view.
struct Cluster {
    lenders: [(Lender, Domain); 3],
    running: Vec<usize>,
    epoch: u32,
}

fn member(index: usize) -> Member {
    Member {
        name: format!("n{index}").into(),
        reg: index as u64 + 1,
        address: format!("n{index}:1"),
        state: MemberState::Full,
        weight: 1,
    }
}

impl Cluster {
    fn new() -> Self {
        let lenders = [0, 1, 2].map(|index| {
            let (domain, _) = single_node::domain(single_node::ROOT);
            let mut lender = Lender::new(member(index).id(), &domain);
            lender.on_good_until(NOW, Time::MAX);
            (lender, domain)
        });
        Self {
            lenders,
            running: Vec::new(),
            epoch: 0,
        }
    }

    fn lender(&mut self, index: usize) -> &mut Lender {
        &mut self.lenders[index].0
    }

    fn change_to(&mut self, running: &[usize]) {
        self.epoch += 1;
        self.running = running.to_vec();
        let members = running.iter().copied().map(member).collect();
        let view = View::new(self.epoch, LEASE, members).expect("a view");
        let view = Arc::new(view.founded_in(1));
        let frozen = Frozen {
            party: CLIENT,
            until: NOW.after(LEASE),
        };
        for &index in running {
            let adopted = self.lender(index).adopt(NOW, &view, &|_| Some(frozen));
            assert_eq!(adopted, Adopted::Present);
        }
        self.exchange();
    }

    /// Delivers all messages and runs all work that is due.
    fn exchange(&mut self) {
        for from in self.running.repeat(4) {
            self.lender(from).on_tick(NOW);
            self.lenders[from].1.on_deadline(NOW);
            for to in self.running.clone() {
                let (sender, receiver) = (member(from).id(), member(to).id());
                while let Some(body) = self.lender(from).say(NOW, receiver) {
                    let ack = self.lender(to).on_message(NOW, sender, Route::Direct, body);
                    let ack = ack.expect("every request is answered");
                    let _ = self
                        .lender(from)
                        .on_message(NOW, receiver, Route::Direct, ack);
                }
            }
        }
    }

    /// Forms a view of all members, and gives the client a session with member 0.
    fn with_session(mut self) -> Self {
        self.change_to(&[0, 1, 2]);
        self.lender(0).on_borrower(NOW, CLIENT);
        self.exchange();
        self.lender(0).on_session(CLIENT);
        self
    }

    /// Lets the client borrow from member 0, and hands some of the loans over to member 1.
    fn with_inherited_loans(mut self) -> Self {
        self.change_to(&[0]);
        for number in 0..20 {
            let want = Message::Want(Want {
                order: single_node::order(),
                version: Version(1),
                level: Opaque::of(&single_node::READ),
                try_only: false,
                deadline: None,
                note: None,
            });
            let key = ResourceKey::new(format!("lock/{number}").as_bytes()).expect("a name");
            let item = Item {
                key,
                ..single_node::item(want)
            };
            self.lenders[0]
                .1
                .deliver(PeerId(1), item)
                .expect("a valid want");
        }
        self.change_to(&[0, 1]);
        assert!(self.has_inherited_loans());
        self
    }

    fn has_inherited_loans(&mut self) -> bool {
        self.exchange();
        self.lenders[1].1.totals().loans > 0
    }

    fn is_waiting(&mut self) -> bool {
        self.exchange();
        // A wait of a few milliseconds only signals that values may have been lost.
        self.lender(1).grace(NOW) > LEASE / 100
    }
}

#[test]
fn close_at_another_member_before_a_failover_prevents_the_wait() {
    let mut cluster = Cluster::new().with_session();
    cluster.lender(2).on_closed(NOW, [CLIENT]);
    cluster.change_to(&[1, 2]);
    assert!(!cluster.is_waiting());
}

#[test]
fn close_at_another_member_after_a_failover_ends_the_wait() {
    let mut cluster = Cluster::new().with_session();
    cluster.change_to(&[1, 2]);
    assert!(cluster.is_waiting());
    cluster.lender(2).on_closed(NOW, [CLIENT]);
    assert!(!cluster.is_waiting());
}

#[test]
fn end_of_a_session_does_not_end_the_wait() {
    let mut cluster = Cluster::new().with_session();
    cluster.lender(1).on_session(CLIENT);
    cluster.lender(1).on_session_over(CLIENT);
    cluster.change_to(&[1, 2]);
    assert!(cluster.is_waiting());
}

#[test]
fn second_failover_does_not_wait_for_the_process_of_the_first_dead_member() {
    let mut cluster = Cluster::new();
    cluster.lender(2).never_borrow(CLIENT);
    let mut cluster = cluster.with_session();
    cluster.change_to(&[0, 1]);
    cluster.change_to(&[1]);
    assert!(!cluster.is_waiting());
}

#[test]
fn close_at_the_former_root_frees_inherited_loans() {
    let mut cluster = Cluster::new().with_inherited_loans();
    cluster.lender(0).on_closed(NOW, [CLIENT]);
    assert!(!cluster.has_inherited_loans());
}

#[test]
fn only_claims_of_the_current_view_free_inherited_loans() {
    let mut cluster = Cluster::new().with_inherited_loans();
    cluster.lender(1).on_claims_said(NOW, CLIENT, 1);
    assert!(cluster.has_inherited_loans());
    cluster.lender(1).on_claims_said(NOW, CLIENT, 2);
    assert!(!cluster.has_inherited_loans());
}
