//! Modes: what clients ask for and hold, as an amount and a colour.

use super::plan::Plan;
use super::store::CreditId;
use crate::credit::Colour;
use crate::resource::ResourceType;
use crate::testing::compatibility::level;

/// An amount that is held, and its colour.
pub(super) type Mode = (CreditId, Option<Colour>);

/// Returns what people call the mode that asks for this.
pub(super) fn mode<T: ResourceType>(
    ask: &T::Credit,
    colour: Option<Colour>,
    plan: &Plan<T>,
) -> &'static str {
    T::mode_name(&level::<T>(ask, colour), &plan.capital)
}
