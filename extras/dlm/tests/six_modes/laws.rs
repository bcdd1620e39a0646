//! Checks that six-mode shares obey the algebraic laws for credit and resource types, using a small
//! number of shares.

use proptest::prelude::{Strategy as _, any};
use rm_core::testing::laws::{BrokenLaw, LawSettings, check_credit, check_type};
use rm_dlm::{DlmType, Shares};

const CAPITAL: Shares = Shares { a: 3, b: 3 };

#[test]
fn credit_obeys_laws_within_small_capital() -> Result<(), BrokenLaw> {
    let shares = (0..=3_u64, 0..=3_u64).prop_map(|(a, b)| Shares { a, b });
    check_credit(shares, &CAPITAL, LawSettings::default())
}

#[test]
fn credit_obeys_laws_for_arbitrary_shares() -> Result<(), BrokenLaw> {
    let shares = any::<(u64, u64)>().prop_map(|(a, b)| Shares { a, b });
    check_credit(shares, &CAPITAL, LawSettings::default())
}

#[test]
fn resource_type_obeys_laws() -> Result<(), BrokenLaw> {
    let shares = (0..=3_u64, 0..=3_u64).prop_map(|(a, b)| Shares { a, b });
    let small = DlmType::with_shares(CAPITAL);
    check_type(&small, shares, LawSettings::default())
}
