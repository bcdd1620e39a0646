//! Tests that a resource type can implement either the current or the former method names.

use rm_core::credit::{CompatibilityClass, InClass, Units};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::{Lending, ResourceType};
use rm_core::runtime::FastPath;

const CAPITAL: Units = Units(8);
const CLASS: CompatibilityClass = CompatibilityClass(1);

/// Defines a type that overrides six methods under the given names, each unlike its default.
macro_rules! resource_type {
    ($name:ident: $advances:ident, $may_advance:ident, $exclusive:ident, $classified:ident,
     $class_of:ident, $in_class:ident) => {
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        struct $name;

        impl ResourceType for $name {
            type Credit = Units;
            type Level = InClass<Units>;
            const ID: TypeId = TypeId(2_001);
            const NAME: &'static str = stringify!($name);

            fn capital(&self, _: &ResourceKey) -> Units {
                CAPITAL
            }
            fn shared(_: &Units) -> Option<Self::Level> {
                Some(InClass::any(Units(1)))
            }
            fn $advances(_: &Units, _: &Units) -> bool {
                true
            }
            fn $may_advance(_: &Units, _: &Units) -> bool {
                true
            }
            fn $exclusive(capital: &Units) -> Option<Self::Level> {
                Some(InClass::any(*capital))
            }
            fn $classified(capital: &Units) -> Units {
                *capital
            }
            fn $class_of(ask: &Self::Level) -> Option<CompatibilityClass> {
                ask.class()
            }
            fn $in_class(level: Self::Level, class: CompatibilityClass) -> Self::Level {
                InClass::new(level.amount, class)
            }
        }
    };
}

resource_type!(Former: ticks, may_tick, sole, coloured, colour_of, in_colour);
resource_type!(
    Current: advances_fence, may_advance_fence, exclusive, classified_credit, class_of, in_class
);

fn assert_overridden<T: ResourceType<Credit = Units, Level = InClass<Units>>>() {
    let all = InClass::any(CAPITAL);
    assert!(T::advances_fence(&Units(1), &CAPITAL));
    assert!(T::may_advance_fence(&Units(0), &CAPITAL));
    assert_eq!(T::fast_path_for(&all, &CAPITAL), Some(FastPath::Exclusive));
    assert_eq!(T::classified_credit(&CAPITAL), CAPITAL);
    assert_eq!(T::class_of(&T::in_class(all, CLASS)), Some(CLASS));
}

#[test]
fn the_framework_sees_overrides_under_either_name() {
    assert_overridden::<Former>();
    assert_overridden::<Current>();
}

#[test]
fn built_in_types_answer_under_both_names() {
    use rm_dlm::DlmType;
    let capital = DlmType::default().capital(&ResourceKey::new(b"any").expect("a name"));
    let classified = DlmType::classified_credit(&capital);
    assert_eq!(DlmType::coloured(&capital), classified);
    assert_eq!(DlmType::sole(&capital), DlmType::exclusive(&capital));
}

#[test]
fn standard_variant_names_work_in_patterns() {
    assert!(matches!(Lending::UsedUp, Lending::Consumable));
    assert!(matches!(FastPath::Sole, FastPath::Exclusive));
}
