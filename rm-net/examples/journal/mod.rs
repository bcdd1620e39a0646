//! A journal that many append to, or many read, or one cuts short.

use rm_core::credit::{Colour, InColour};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::resource::ResourceType;
use rm_types::Units;

/// Who appends shares the journal with others who do.
pub(crate) const APPEND: InColour<Units> = InColour::new(Units(1), Colour(1));
/// Who reads shares it with others who do.
pub(crate) const READ: InColour<Units> = InColour::new(Units(1), Colour(2));

/// Journals that so many may use at once.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Journal {
    pub(crate) users: u64,
}

impl Journal {
    /// The request to cut it short is alone: it takes every unit there is, whatever their colour.
    pub(crate) const fn cut(&self) -> InColour<Units> {
        InColour::any(Units(self.users))
    }
}

impl ResourceType for Journal {
    type Credit = Units;
    type Level = InColour<Units>;
    const ID: TypeId = TypeId(5_001);
    const NAME: &'static str = "journal";

    fn capital(&self, _journal: &ResourceKey) -> Units {
        Units(self.users)
    }

    fn coloured(capital: &Units) -> Units {
        *capital
    }

    fn colour_of(ask: &InColour<Units>) -> Option<Colour> {
        ask.colour
    }

    fn in_colour(ask: InColour<Units>, colour: Colour) -> InColour<Units> {
        InColour::new(ask.amount, colour)
    }

    fn mode_name(ask: &InColour<Units>, _capital: &Units) -> &'static str {
        match ask.colour {
            Some(Colour(1)) => "append",
            Some(_) => "read",
            None => "cut",
        }
    }
}
