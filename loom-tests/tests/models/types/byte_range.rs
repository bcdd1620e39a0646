//! Runs the standard suite on a byte-range lock, with overlapping and disjoint ranges in both
//! modes.

use rm_loom::subject::Subject;
use rm_types::byte_range::{ByteRangeType, RangeCredit};

rm_loom::models! { mod regions for resource Regions }

/// A file with a byte-range lock, as the resource under test.
#[derive(Clone, Copy, Debug)]
struct Regions;

/// A byte range and lock mode that the models request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Region {
    ReadFront,
    WriteAll,
    WriteBack,
}

impl Subject for Regions {
    type Type = ByteRangeType;
    type Mode = Region;

    // `WriteBack` is compatible with `ReadFront`. `WriteAll` conflicts with both.
    const MODES: &'static [Region] = &[Region::ReadFront, Region::WriteAll, Region::WriteBack];

    fn resource_type() -> ByteRangeType {
        ByteRangeType::default()
    }

    fn level(region: Region, capital: &RangeCredit) -> RangeCredit {
        let (_, all) = capital
            .pieces()
            .next()
            .expect("the capital should not be empty");
        match region {
            Region::ReadFront => RangeCredit::new(0..10, 1),
            Region::WriteAll => RangeCredit::new(0..20, all),
            Region::WriteBack => RangeCredit::new(10..20, all),
        }
    }
}
