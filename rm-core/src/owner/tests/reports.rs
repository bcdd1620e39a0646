//! Tests of the reports that name a debtor's holders.

use core::time::Duration;
use std::sync::Arc;

use super::units::*;
use crate::error::Denied;
use crate::id::{LoanId, Note, PeerId};
use crate::owner::effect::Effect;
use crate::owner::{Owner, Request, Settings};
use crate::policy::Policy;

const DEBTOR: PeerId = PeerId(1);
const TIMEOUT: Duration = Duration::from_secs(9);

/// Returns a root whose request waits for the holders "1" and "2" at a debtor, and that debtor.
fn blocked() -> (UnitsOwner, UnitsOwner) {
    let settings = Settings::default().with_answer_limit(TIMEOUT);
    let mut leaf = Owner::debtor(Arc::new(settings), Units(ALL), 0, LoanId::default());
    let mut top = root(Policy::Exact);
    let (mut up, mut down) = (Fx::new(), Fx::new());
    leaf.on_creditor_up(NOW, CREDITOR, 0, &mut up);
    for number in [1, 2] {
        let note = Some(Note::new("", &number.to_string(), "leaf"));
        leaf.acquire(
            NOW,
            Request {
                note,
                ..request(number, 1)
            },
            &mut up,
        );
    }
    run((&mut top, DEBTOR), &mut leaf, up, Fx::new());

    let deadline = Some(NOW.after(TIMEOUT));
    top.acquire(
        NOW,
        Request {
            deadline,
            ..request(3, ALL)
        },
        &mut down,
    );
    run((&mut top, DEBTOR), &mut leaf, Fx::new(), down);
    (top, leaf)
}

/// Runs the debtor's timer, and returns the number of messages that follow.
fn report(top: &mut UnitsOwner, leaf: &mut UnitsOwner) -> usize {
    let mut up = Fx::new();
    leaf.on_deadline(leaf.next_deadline().expect("a report is due"), &mut up);
    run((top, DEBTOR), leaf, up, Fx::new()).0
}

fn labels_in_timeout(top: &mut UnitsOwner) -> Vec<String> {
    let mut fx = Fx::new();
    top.on_deadline(NOW.after(TIMEOUT), &mut fx);
    let Effect::Deny {
        why: Denied::Timeout { blockers, .. },
        ..
    } = &fx.as_slice()[0]
    else {
        panic!("no timeout: {fx:?}");
    };
    let notes = blockers.iter().filter_map(|blocker| blocker.note.as_ref());
    notes.map(|note| note.label.to_string()).collect()
}

#[test]
fn long_wait_causes_one_report() {
    let (mut top, mut leaf) = blocked();
    assert_eq!(report(&mut top, &mut leaf), 1);
    assert_eq!(leaf.next_deadline(), None);

    leaf.return_spare(NOW, &mut Fx::new());
    assert_eq!(report(&mut top, &mut leaf), 0);
    assert_eq!(labels_in_timeout(&mut top), ["1", "2"]);
}

#[test]
fn short_wait_causes_no_report() {
    let (_, mut leaf) = blocked();
    let mut fx = Fx::new();
    leaf.on_deadline(NOW.after(Duration::from_millis(49)), &mut fx);
    assert_eq!(sent(&fx), []);
}

#[test]
fn timeout_omits_a_reported_holder_that_has_released() {
    let (mut top, mut leaf) = blocked();
    report(&mut top, &mut leaf);

    let mut up = Fx::new();
    leaf.release(NOW, token(1), &mut up);
    run((&mut top, DEBTOR), &mut leaf, up, Fx::new());
    assert_eq!(labels_in_timeout(&mut top), ["2"]);
}

#[test]
fn timeout_omits_the_report_of_an_unresponsive_debtor() {
    let (mut top, mut leaf) = blocked();
    report(&mut top, &mut leaf);
    top.on_debtor_unresponsive(NOW, DEBTOR, &mut Fx::new());
    assert!(labels_in_timeout(&mut top).is_empty());
}
