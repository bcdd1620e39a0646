//! Runs the standard suite on a three-unit semaphore, with requests for one, two or three units.

use rm_loom::subject::Subject;
use rm_types::semaphore::{SemaphoreType, Units};

rm_loom::models! { mod slots for resource Slots }

/// A semaphore of three units.
#[derive(Clone, Copy, Debug)]
struct Slots;

impl Subject for Slots {
    type Type = SemaphoreType;
    /// The number of units to acquire.
    type Mode = u64;

    // Two requests for two units conflict. Three requests for one unit are compatible.
    const MODES: &'static [u64] = &[1, 2, 3];

    fn resource_type() -> SemaphoreType {
        SemaphoreType::with_units(3)
    }

    fn level(units: u64, _: &Units) -> Units {
        Units(units)
    }
}
