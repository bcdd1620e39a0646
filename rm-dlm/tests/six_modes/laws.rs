//! The laws of credit and of types, on the shares of a small capital.

use proptest::prelude::{Strategy as _, any};
use rm_core::testing::laws::{BrokenLaw, LawSettings, check_credit, check_type};
use rm_dlm::{DlmType, Shares};

const CAPITAL: Shares = Shares { a: 3, b: 3 };

#[test]
fn the_credit_keeps_the_laws_within_a_small_capital() -> Result<(), BrokenLaw> {
    let shares = (0..=3_u64, 0..=3_u64).prop_map(|(a, b)| Shares { a, b });
    check_credit(shares, &CAPITAL, LawSettings::default())
}

#[test]
fn the_credit_keeps_the_laws_for_any_shares_even_where_they_overflow() -> Result<(), BrokenLaw> {
    let shares = any::<(u64, u64)>().prop_map(|(a, b)| Shares { a, b });
    check_credit(shares, &CAPITAL, LawSettings::default())
}

#[test]
fn the_type_keeps_the_laws() -> Result<(), BrokenLaw> {
    let shares = (0..=3_u64, 0..=3_u64).prop_map(|(a, b)| Shares { a, b });
    let small = DlmType::with_shares(CAPITAL);
    check_type(&small, shares, LawSettings::default())
}
