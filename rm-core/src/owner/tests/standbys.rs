//! Tests of the standby mark of a want.

use std::sync::Arc;

use super::units::*;
use crate::id::{Note, PeerId, Version};
use crate::message::{Message, Want};
use crate::owner::Request;
use crate::policy::Policy;

const DEBTOR: PeerId = PeerId(1);

/// Delivers the messages in `fx` to `top`. Returns whether each of its requests is a standby.
fn marks_after(top: &mut UnitsOwner, fx: &Fx) -> Vec<bool> {
    for message in sent(fx) {
        assert!(matches!(message, Message::Want(_)), "{message:?}");
        top.on_message(NOW, DEBTOR, message, &mut Fx::new())
            .expect("a valid message");
    }
    top.waiting().map(|request| request.is_standby()).collect()
}

#[test]
fn relay_forwards_a_mark_that_arrives_later() {
    let (mut top, mut relay) = (root(Policy::Exact), debtor(Policy::Exact));
    top.acquire(NOW, request(1, ALL), &mut Fx::new());

    let unmarked = Arc::new(Note::default());
    for (version, note) in [(1, Arc::clone(&unmarked)), (2, unmarked.into_standby())] {
        let Message::Want(plain) = want(2, ALL) else {
            unreachable!("this is a want");
        };
        let is_standby = note.is_standby();
        let want = Want {
            version: Version(version),
            note: Some(note),
            ..plain
        };

        let mut fx = Fx::new();
        relay
            .on_message(NOW, PeerId(7), Message::Want(want), &mut fx)
            .expect("a valid message");
        assert_eq!(marks_after(&mut top, &fx), [is_standby]);
    }
}

#[test]
fn want_has_the_mark_only_while_all_requests_are_standbys() {
    let (mut top, mut leaf) = (root(Policy::Exact), debtor(Policy::Exact));
    top.acquire(NOW, request(1, ALL), &mut Fx::new());

    let standby = Request {
        note: Some(Arc::new(Note::default()).into_standby()),
        ..request(2, ALL)
    };
    let mut fx = Fx::new();
    leaf.acquire(NOW, standby, &mut fx);
    assert_eq!(marks_after(&mut top, &fx), [true]);

    let mut fx = Fx::new();
    leaf.acquire(NOW, request(3, ALL), &mut fx);
    assert_eq!(marks_after(&mut top, &fx), [false]);

    let mut fx = Fx::new();
    leaf.cancel(NOW, token(3), &mut fx);
    assert_eq!(marks_after(&mut top, &fx), [true]);
}
