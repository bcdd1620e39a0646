//! The level of types whose modes have colours.

use super::{Colour, Credit, Level, Malformed};

/// An amount of credit in a colour, or in any: the level of a type whose modes share with their own kind and not with each
/// other.
///
/// Such a type takes it as its [`Level`](crate::resource::ResourceType::Level), and answers
/// [`coloured`](crate::resource::ResourceType::coloured), [`colour_of`](crate::resource::ResourceType::colour_of) and
/// [`in_colour`](crate::resource::ResourceType::in_colour).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[expect(
    clippy::exhaustive_structs,
    reason = "an amount and its colour, and nothing else"
)]
pub struct InColour<C> {
    /// The amount.
    pub amount: C,
    /// Its colour: holders of another one are excluded. `None`: any will do.
    pub colour: Option<Colour>,
}

impl<C> InColour<C> {
    /// So much, in that colour.
    #[must_use]
    pub const fn new(amount: C, colour: Colour) -> Self {
        Self {
            amount,
            colour: Some(colour),
        }
    }

    /// So much, in whatever colour it is.
    #[must_use]
    pub const fn any(amount: C) -> Self {
        Self {
            amount,
            colour: None,
        }
    }

    const fn with(&self, amount: C) -> Self {
        Self {
            amount,
            colour: self.colour,
        }
    }
}

/// The last byte of a level that has a colour, which stands before it.
const TINTED: u8 = 1;
/// The last byte of one that has none.
const PLAIN: u8 = 0;

impl<C: Credit> Level<C> for InColour<C> {
    fn of(credit: &C) -> Self {
        Self::any(credit.clone())
    }

    fn is_zero(&self) -> bool {
        self.amount.is_empty()
    }

    fn reaches(&self, other: &Self) -> bool {
        self.amount.covers(&other.amount)
    }

    fn at_least(&self, other: &Self) -> Self {
        self.with(self.amount.sup(&other.amount))
    }

    fn beyond(&self, other: &Self) -> Self {
        self.with(self.amount.less(&other.amount))
    }

    fn plus(&self, other: &Self, capital: &C) -> Self {
        self.with(self.amount.raise(&other.amount, capital))
    }

    fn only_where(&self, to: &Self) -> Self {
        self.with(self.amount.restrict(&to.amount))
    }

    fn draw(&self, credit: &C) -> C {
        credit.meet(&self.amount)
    }

    fn write(&self, out: &mut Vec<u8>) {
        self.amount.encode(out);
        match self.colour {
            Some(colour) => out.extend([colour.0, TINTED]),
            None => out.push(PLAIN),
        }
    }

    fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        match bytes {
            [amount @ .., colour, TINTED] => Ok(Self::new(C::decode(amount)?, Colour(*colour))),
            [amount @ .., PLAIN] => Ok(Self::any(C::decode(amount)?)),
            _ => Err(Malformed),
        }
    }
}
