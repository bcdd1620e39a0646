//! The six modes, and which go together.

use core::fmt;
use core::str::FromStr;

use rm_core::credit::Colour;
use thiserror::Error;

use crate::credit::{Level, Shares};

/// The colour of protected reads.
pub(crate) const PROTECTED_READ: Colour = Colour(0);
/// The colour of concurrent writes.
pub(crate) const CONCURRENT_WRITE: Colour = Colour(1);

/// A mode of a lock. The [crate](crate) has them in a table.
///
/// Their order is that of the C interface, not of strength: CW and PR exclude each other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_enums, reason = "there are six")]
pub enum Mode {
    /// Null: a place to convert from.
    #[default]
    Nl,
    /// Concurrent read.
    Cr,
    /// Concurrent write.
    Cw,
    /// Protected read.
    Pr,
    /// Protected write.
    Pw,
    /// Exclusive.
    Ex,
}

impl Mode {
    /// All of them.
    pub const ALL: [Self; 6] = [Self::Nl, Self::Cr, Self::Cw, Self::Pr, Self::Pw, Self::Ex];

    /// The usual two letters, such as `PW`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Nl => "NL",
            Self::Cr => "CR",
            Self::Cw => "CW",
            Self::Pr => "PR",
            Self::Pw => "PW",
            Self::Ex => "EX",
        }
    }

    /// Returns whether holders of both may be there at once.
    ///
    /// ```
    /// use rm_dlm::Mode;
    ///
    /// assert!(Mode::Pw.is_compatible_with(Mode::Cr));
    /// assert!(!Mode::Pr.is_compatible_with(Mode::Cw));
    /// ```
    #[must_use]
    pub const fn is_compatible_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Nl, _) | (_, Self::Nl) => true,
            (Self::Ex, _) | (_, Self::Ex) => false,
            (Self::Cr, _) | (_, Self::Cr) | (Self::Cw, Self::Cw) | (Self::Pr, Self::Pr) => true,
            (Self::Cw | Self::Pr | Self::Pw, _) => false,
        }
    }

    /// Returns whether this mode has every right of `other`: a holder may go from it to `other` without asking anybody.
    #[must_use]
    pub const fn includes(self, other: Self) -> bool {
        match (self, other) {
            (_, Self::Nl) | (Self::Ex, _) => true,
            (Self::Nl, _) => false,
            (_, Self::Cr) => true,
            (Self::Pw, Self::Cw | Self::Pr | Self::Pw) => true,
            (Self::Cw, Self::Cw) | (Self::Pr, Self::Pr) => true,
            (Self::Cr | Self::Cw | Self::Pr | Self::Pw, _) => false,
        }
    }

    /// Returns whether its holder keeps others from writing, and so can rely on the value block.
    #[must_use]
    pub const fn reads_value(self) -> bool {
        !matches!(self, Self::Nl | Self::Cr)
    }

    /// The shares it takes of that capital.
    #[must_use]
    pub const fn shares(self, capital: &Shares) -> Shares {
        match self {
            Self::Nl => Shares { a: 0, b: 0 },
            Self::Cr => Shares { a: 1, b: 0 },
            Self::Cw | Self::Pr => Shares { a: 1, b: 1 },
            Self::Pw => Shares { a: 1, b: capital.b },
            Self::Ex => *capital,
        }
    }

    /// The colour in which it takes B.
    #[must_use]
    pub const fn colour(self) -> Option<Colour> {
        match self {
            Self::Cw => Some(CONCURRENT_WRITE),
            Self::Pr => Some(PROTECTED_READ),
            Self::Nl | Self::Cr | Self::Pw | Self::Ex => None,
        }
    }

    /// The mode that asks for that, of that capital; `None`: none does.
    pub(crate) fn of(level: &Level, capital: &Shares) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|mode| mode.level(capital) == *level)
    }

    /// The request for it, of that capital.
    #[must_use]
    pub const fn level(self, capital: &Shares) -> Level {
        Level::new(self.shares(capital), self.colour())
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// A text that names no mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("not a lock mode: there are nl, cr, cw, pr, pw and ex")]
#[non_exhaustive]
pub struct UnknownMode;

/// The two letters, large or small.
impl FromStr for Mode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        let mut all = Self::ALL.into_iter();
        let mode = all.find(|mode| mode.name().eq_ignore_ascii_case(text));
        mode.ok_or(UnknownMode)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::credit::DlmType;
    use rm_core::credit::Credit as _;

    /// Two go together if the shares suffice and their colours do not differ.
    #[test]
    fn the_arithmetic_is_the_classic_table() {
        let capital = DlmType::default().shares();
        for one in Mode::ALL {
            for other in Mode::ALL {
                let both = one.shares(&capital).join(&other.shares(&capital));
                let fits = both.is_some_and(|both| capital.covers(&both));
                let same = match (one.colour(), other.colour()) {
                    (Some(one), Some(other)) => one == other,
                    _ => true,
                };
                let together = fits && same;
                assert_eq!(one.is_compatible_with(other), together, "{one} and {other}");
            }
        }
    }

    #[test]
    fn a_mode_includes_what_is_compatible_with_all_that_it_is_compatible_with() {
        for one in Mode::ALL {
            for other in Mode::ALL {
                let mut beside = Mode::ALL
                    .into_iter()
                    .filter(|it| one.is_compatible_with(*it));
                let is_weaker = beside.all(|it| other.is_compatible_with(it));
                assert_eq!(one.includes(other), is_weaker, "{one} and {other}");
            }
        }
    }

    #[test]
    fn a_mode_is_read_in_large_and_small_letters() {
        assert_eq!("pw".parse(), Ok(Mode::Pw));
        assert_eq!("Ex".parse(), Ok(Mode::Ex));
        assert_eq!("write".parse::<Mode>(), Err(UnknownMode));
    }
}
