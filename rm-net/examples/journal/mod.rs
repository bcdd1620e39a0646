//! A journal that allows concurrent appends, concurrent reads, or one exclusive truncation.

use rm_core::credit::{CompatibilityClass, InClass};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_types::Units;

/// Append mode, which is compatible only with other appenders.
pub(crate) const APPEND: InClass<Units> = InClass::new(Units(1), CompatibilityClass(1));
/// Read mode, which is compatible only with other readers.
pub(crate) const READ: InClass<Units> = InClass::new(Units(1), CompatibilityClass(2));

/// A resource type for journals with a maximum number of concurrent users.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Journal {
    pub(crate) users: u64,
}

impl Journal {
    /// Returns the credit that a truncation requests. It takes all units, so it excludes appenders
    /// and readers.
    pub(crate) const fn cut(&self) -> InClass<Units> {
        InClass::any(Units(self.users))
    }
}

impl ResourceType for Journal {
    type Credit = Units;
    type Level = InClass<Units>;
    const ID: TypeId = TypeId(5_001);
    const NAME: &'static str = "journal";

    fn capital(&self, _journal: &ResourceKey) -> Units {
        Units(self.users)
    }

    fn classified_credit(capital: &Units) -> Units {
        *capital
    }

    fn class_of(ask: &InClass<Units>) -> Option<CompatibilityClass> {
        ask.class()
    }

    fn in_class(ask: InClass<Units>, class: CompatibilityClass) -> InClass<Units> {
        InClass::new(ask.amount, class)
    }

    fn mode_name(ask: &InClass<Units>, _capital: &Units) -> &'static str {
        match ask.class() {
            Some(CompatibilityClass(1)) => "append",
            Some(_) => "read",
            None => "cut",
        }
    }
}
