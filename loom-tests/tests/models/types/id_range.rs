//! Runs the standard suite on identifiers, whose credit is consumable.

use rm_loom::subject::Subject;
use rm_types::id_range::{Count, IdRangeType, Ids};

rm_loom::models! { mod numbers for resource Numbers }

#[derive(Clone, Copy, Debug)]
struct Numbers;

impl Subject for Numbers {
    type Type = IdRangeType;
    /// The number of identifiers to take.
    type Mode = u64;

    const MODES: &'static [u64] = &[1, 2];

    fn resource_type() -> IdRangeType {
        IdRangeType::default()
    }

    fn level(count: u64, _: &Ids) -> Count {
        Count(count)
    }
}
