//! Tests of the compact forms of a root that is taking a resource over.

use super::takeover::{
    DEBTOR, EPOCH, OTHER, again, answers, claim, claimed, hear, opening, recovering, successor,
};
use super::units::{ALL, Fx, NOW, Units, UnitsOwner, settings};
use crate::credit::Credit as _;
use crate::message::Unclaimed;
use crate::owner::Owner;
use crate::policy::Policy;
use crate::value::Value;

fn compacted_and_restored(owner: &UnitsOwner) -> UnitsOwner {
    let compact = owner.compact().expect("the owner can be compacted");
    Owner::restore(settings(Policy::Exact), Units(ALL), EPOCH, &compact)
}

#[test]
fn compact_recovering_root_answers_its_recorded_claims() {
    let mut owner = recovering();
    hear(&mut owner, DEBTOR, claim(3));
    hear(&mut owner, OTHER, claim(1));

    let mut woken = compacted_and_restored(&owner);
    assert_eq!(woken, owner);

    let mut fx = Fx::new();
    woken.activate(NOW, EPOCH, opening(3), &mut fx);
    let refused = Some(Unclaimed::Refused);
    assert_eq!(answers(&fx), [(DEBTOR, None), (OTHER, refused)]);
}

#[test]
fn compact_root_reserves_an_inherited_loan_for_its_holder() {
    let mut woken = compacted_and_restored(&successor(3));

    let refused = Some(Unclaimed::Refused);
    assert_eq!(
        answers(&hear(&mut woken, OTHER, claim(3))),
        [(OTHER, refused)]
    );
    assert_eq!(
        answers(&hear(&mut woken, DEBTOR, claim(3))),
        [(DEBTOR, None)]
    );
}

#[test]
fn compact_root_remembers_that_its_value_is_unknown() {
    let mut owner = successor(3);
    hear(&mut owner, DEBTOR, claim(3));
    owner.doubt_value();

    let woken = compacted_and_restored(&owner);
    assert_eq!(woken.value(), Some(&Value::unknown().into()));
}

#[test]
fn compact_root_accepts_a_repeated_claim_with_the_old_id() {
    let mut owner = successor(3);
    let name = claimed(&hear(&mut owner, DEBTOR, claim(3))).loan;

    let mut woken = compacted_and_restored(&owner);
    assert_eq!(woken.loan_id(DEBTOR), Some(name));

    let fx = hear(&mut woken, DEBTOR, again(EPOCH + 2, 0));
    assert_eq!(answers(&fx), [(DEBTOR, None)]);
    assert!(
        woken.lent().is_empty(),
        "the loan should still match its old ID"
    );
}
