//! Lock modes, each consisting of an amount of credit and a compatibility class.

use super::plan::Plan;
use super::store::CreditId;
use crate::credit::Classes;
use crate::resource::ResourceType;
use crate::testing::compatibility::level;

/// A held amount of credit and its compatibility class.
pub(super) type Mode = (CreditId, Classes);

/// Returns the human-readable name of the mode that requests this credit.
pub(super) fn mode<T: ResourceType>(
    ask: &T::Credit,
    classes: Classes,
    plan: &Plan<T>,
) -> &'static str {
    T::mode_name(&level::<T>(ask, classes), &plan.capital)
}
