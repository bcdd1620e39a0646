//! Tests of a custom consumable type, as in docs/tutorial/resource-type.md.

use rm_core::credit::Credit as _;
use rm_core::driver::Driver;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::{Lending, ResourceType};
use rm_core::testing::verify::Specification;
use rm_types::doc::{block_on, domain};
use rm_types::id_range::Count;
use rm_types::{Ids, Lock};

const PER_EPOCH: u64 = 1 << 16;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Inodes(Ids);

impl ResourceType for Inodes {
    type Credit = Ids;
    type Level = Count;
    const ID: TypeId = TypeId(6_000);
    const NAME: &'static str = "inodes";
    const LENDING: Lending = Lending::Consumable;

    fn capital(&self, _key: &ResourceKey) -> Ids {
        self.0.clone()
    }

    fn opening(capital: &Ids, epoch: u32) -> Ids {
        let lowest = capital.iter().next().unwrap_or(0);
        let first = lowest + u64::from(epoch) * PER_EPOCH;
        Ids::range(first, first + PER_EPOCH).meet(capital)
    }
}

#[test]
fn deployed_capital_must_suffice_for_real_epochs() {
    let inodes = |bits: u32| Inodes(Ids::range(0, 1 << bits));
    // The unknown mode ends the verification before its expensive search.
    let failure = |bits| {
        let specification = Specification::new(inodes(32)).write("one", Count(1), &["unknown"]);
        let failure = specification.deployed_as(inodes(bits)).verify();
        failure.expect_err("an unknown mode").to_string()
    };

    let too_small = failure(32);
    assert!(
        too_small.contains("epoch 3600000 opens with {}"),
        "{too_small}"
    );
    let sufficient = failure(40);
    assert!(sufficient.contains("not a mode"), "{sufficient}");
}

#[test]
fn successor_with_a_separate_capital_grants_other_numbers() {
    let [old, new] = [Ids::range(0, 1 << 48), Ids::range(1 << 48, 1 << 56)].map(|capital| {
        let domain = domain().with_type(Inodes(capital));
        Driver::of(&domain).on_epoch(3_700_000);
        let inodes = Lock::<Inodes>::new(&domain, "fs");
        block_on(inodes.try_acquire(Count(100)))
            .expect("granted")
            .credit()
    });
    assert_eq!(old.sup(&new).len(), 200);
}
