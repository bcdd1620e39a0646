//! The conditions under which a resource type can be registered.

use core::iter::once;
use core::ops::RangeInclusive;

use super::{FIRST_CUSTOM_ID, Lending, ResourceType};
use crate::credit::Credit as _;
use crate::id::ResourceKey;

/// The first epochs of servers that are set up between 2026 and 2050.
const REAL_EPOCHS: RangeInclusive<u32> = 3_600_000..=16_000_000;

/// Checks that a resource type can be registered.
///
/// # Panics
///
/// Panics if a custom type has a reserved ID, or if two epochs share consumable credit.
#[track_caller]
pub fn assert_registrable<T: ResourceType>(resource_type: &T) {
    if T::IS_BUILT_IN {
        return;
    }

    let key = ResourceKey::new(b"any").expect("the name is valid");
    let capital = resource_type.capital(&key);
    if let Err(problem) = check_id::<T>(&capital).and_then(|()| check_epochs::<T>(&capital)) {
        let (_, name) = T::identity(&capital);
        panic!("cannot register the resource type {name}: {problem}");
    }
}

/// Fails if a custom type has an ID that is reserved for built-in types.
pub(crate) fn check_id<T: ResourceType>(capital: &T::Credit) -> Result<(), String> {
    let (id, _) = T::identity(capital);
    if T::IS_BUILT_IN || id >= FIRST_CUSTOM_ID {
        return Ok(());
    }
    Err(format!(
        "its ID is {}, but IDs below {} are reserved for built-in types",
        id.0, FIRST_CUSTOM_ID.0
    ))
}

/// Fails if an epoch would lend the consumable credit of an earlier epoch again.
fn check_epochs<T: ResourceType>(capital: &T::Credit) -> Result<(), String> {
    if T::LENDING == Lending::Loaned {
        return Ok(());
    }

    let mut used = T::Credit::empty();
    for epoch in [1, 2].into_iter().chain(real_epochs()) {
        let opening = T::opening(capital, epoch);
        if !opening.meet(&used).is_empty() {
            return Err(format!(
                "epoch {epoch} repeats the consumable credit of an earlier epoch; give each epoch \
                 its own part of the capital in `ResourceType::opening`"
            ));
        }
        used = used.sup(&opening);
    }
    Ok(())
}

/// Returns a sample of the epochs of real servers, in ascending order.
pub(crate) fn real_epochs() -> impl Iterator<Item = u32> {
    let (first, last) = REAL_EPOCHS.into_inner();
    // Distances that are powers of two reveal an epoch number that is truncated.
    let later = (0..u32::BITS).map(move |bit| first + (1 << bit));
    let between = later.take_while(move |&epoch| epoch < last);
    once(first).chain(between).chain(once(last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credit::Bits;
    use crate::id::TypeId;

    /// A consumable type whose epochs open with the tickets that `OPENING` selects.
    #[derive(Clone, Debug, PartialEq, Eq, Hash)]
    struct Tickets<const ID: u32, const OPENING: u8>;

    const SEPARATE: u8 = 0;
    const EVERYTHING: u8 = 1;
    const WRAPPING: u8 = 2;

    impl<const ID: u32, const OPENING: u8> ResourceType for Tickets<ID, OPENING> {
        type Credit = Bits;
        type Level = Bits;
        const ID: TypeId = TypeId(ID);
        const NAME: &'static str = "tickets";
        const LENDING: Lending = Lending::Consumable;

        fn capital(&self, _: &ResourceKey) -> Bits {
            Bits(u64::MAX)
        }

        fn opening(capital: &Bits, epoch: u32) -> Bits {
            match OPENING {
                SEPARATE => Bits(1_u64.checked_shl(epoch).unwrap_or(0)),
                WRAPPING => Bits(1_u64.wrapping_shl(epoch)),
                _ => *capital,
            }
        }
    }

    #[test]
    fn type_with_separate_epochs_is_registered() {
        let domain = crate::doc::domain().with_type(Tickets::<1_024, SEPARATE>);
        let key = ResourceKey::new(b"orders").unwrap();
        assert!(domain.resource::<Tickets<1_024, SEPARATE>>(&key).is_ok());
    }

    #[test]
    #[should_panic = "tickets: epoch 2 repeats the consumable credit"]
    fn type_that_opens_every_epoch_with_its_capital_is_rejected() {
        drop(crate::doc::domain().with_type(Tickets::<1_024, EVERYTHING>));
    }

    #[test]
    #[should_panic = "tickets: epoch 3600001 repeats the consumable credit"]
    fn type_that_repeats_only_in_real_epochs_is_rejected() {
        drop(crate::doc::domain().with_type(Tickets::<1_024, WRAPPING>));
    }

    #[test]
    #[should_panic = "its ID is 1023, but IDs below 1024 are reserved"]
    fn type_with_a_reserved_id_is_rejected() {
        drop(crate::doc::domain().with_type(Tickets::<1_023, SEPARATE>));
    }
}
