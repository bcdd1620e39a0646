//! Lock modes, each consisting of an amount of credit and a compatibility class.

use super::plan::Plan;
use super::store::CreditId;
use crate::credit::CompatibilityClass;
use crate::resource::ResourceType;
use crate::testing::compatibility::level;

/// A held amount of credit and its compatibility class.
pub(super) type Mode = (CreditId, Option<CompatibilityClass>);

/// Returns the human-readable name of the mode that requests this credit.
pub(super) fn mode<T: ResourceType>(
    ask: &T::Credit,
    class: Option<CompatibilityClass>,
    plan: &Plan<T>,
) -> &'static str {
    T::mode_name(&level::<T>(ask, class), &plan.capital)
}
