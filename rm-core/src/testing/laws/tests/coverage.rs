//! Tests of the laws on scattered amounts, and of the report of unchecked laws.

use std::collections::BTreeSet;

use crate::credit::{Credit, Malformed};
use crate::id::{ResourceKey, TypeId};
use crate::resource::ResourceType;
use crate::testing::laws::{BrokenLaw, LawSettings, check_derived_cases};

/// A set of keys, as the positions at which its ranges start and end. The encoding starts with the
/// number of positions in `LENGTH` bytes. The credit is also its resource type.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Keys<const LENGTH: usize>(Vec<u64>);

impl<const LENGTH: usize> Keys<LENGTH> {
    fn combine(&self, other: &Self, rule: fn(bool, bool) -> bool) -> Self {
        let has = |keys: &Self, key| keys.0.partition_point(|&end| end <= key) % 2 == 1;
        let positions: BTreeSet<u64> = self.0.iter().chain(&other.0).copied().collect();
        let mut is_inside = false;
        let changes = positions.into_iter().filter(|&key| {
            let was_inside = is_inside;
            is_inside = rule(has(self, key), has(other, key));
            is_inside != was_inside
        });
        Self(changes.collect())
    }
}

impl<const LENGTH: usize> Credit for Keys<LENGTH> {
    fn empty() -> Self {
        Self(Vec::new())
    }

    fn join(&self, other: &Self) -> Option<Self> {
        self.restrict(other).is_empty().then(|| self.sup(other))
    }

    fn sup(&self, other: &Self) -> Self {
        self.combine(other, |one, other| one || other)
    }

    fn less(&self, other: &Self) -> Self {
        self.combine(other, |one, other| one && !other)
    }

    fn restrict(&self, to: &Self) -> Self {
        self.combine(to, |one, other| one && other)
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend(&self.0.len().to_le_bytes()[..LENGTH]);
        out.extend(self.0.iter().flat_map(|key| key.to_be_bytes()));
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let (length, rest) = bytes.split_at_checked(LENGTH).ok_or(Malformed)?;
        let count = length
            .iter()
            .rfold(0, |count, &byte| count << 8 | usize::from(byte));
        let keys = rest.as_chunks().0.iter().copied().map(u64::from_be_bytes);
        let keys: Vec<_> = keys.collect();
        let is_valid = rest.len() == count * 8 && count % 2 == 0 && keys.is_sorted_by(|a, b| a < b);
        is_valid.then_some(Self(keys)).ok_or(Malformed)
    }
}

impl<const LENGTH: usize> ResourceType for Keys<LENGTH> {
    type Credit = Self;
    type Level = Self;
    const ID: TypeId = TypeId(2_100);
    const NAME: &'static str = "keys";

    fn capital(&self, _: &ResourceKey) -> Self {
        self.clone()
    }
}

/// Returns the report for a resource with `keys` keys, whose only sample is the first key.
fn report<const LENGTH: usize>(keys: u64) -> Result<String, BrokenLaw> {
    let (all, first) = (Keys::<LENGTH>(vec![0, keys]), Keys(vec![0, 1]));
    let settings = LawSettings::default().with_cases(8);
    check_derived_cases(&all, &[first], settings).map(|coverage| coverage.to_string())
}

#[test]
fn one_byte_length_breaks_the_law_on_scattered_amounts() {
    let broken = report::<1>(u64::MAX).expect_err("the length overflows");
    assert!(broken.law.contains("however scattered"), "{broken}");
}

#[test]
fn enough_pieces_give_a_figure() -> Result<(), BrokenLaw> {
    let report = report::<4>(1 << 24)?;
    assert!(
        report.contains("each piece takes about 16 bytes"),
        "{report}"
    );
    assert!(!report.contains("scattered"), "{report}");
    Ok(())
}

#[test]
fn too_few_pieces_are_reported_without_a_figure() -> Result<(), BrokenLaw> {
    let report = report::<1>(100)?;
    assert!(
        report.contains("not checked: the encoding of scattered"),
        "{report}"
    );
    assert!(!report.contains("limit:"), "{report}");
    Ok(())
}

#[test]
fn deployed_instance_gets_no_advice_to_grow() -> Result<(), BrokenLaw> {
    let (all, first) = (Keys::<1>(vec![0, 100]), [Keys(vec![0, 1])]);
    let small = check_derived_cases(&all, &first, LawSettings::default().with_cases(8))?;
    assert!(small.to_string().contains("deployed_as"), "{small}");

    let deployed = small.clone().and_deployed(small);
    assert!(!deployed.to_string().contains("deployed_as"), "{deployed}");
    Ok(())
}

#[test]
fn samples_without_a_conflict_are_reported() -> Result<(), BrokenLaw> {
    use crate::credit::Units;

    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Quota;

    impl ResourceType for Quota {
        type Credit = Units;
        type Level = Units;
        const ID: TypeId = TypeId(2_101);
        const NAME: &'static str = "quota";

        fn capital(&self, _: &ResourceKey) -> Units {
            Units(4)
        }
    }

    for (units, is_reported) in [(2, true), (3, false)] {
        let report = check_derived_cases(&Quota, &[Units(units)], LawSettings::default())?;
        assert_eq!(report.to_string().contains("no two samples"), is_reported);
    }
    Ok(())
}
