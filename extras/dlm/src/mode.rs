//! The six lock modes and their compatibility.

use core::fmt;
use core::str::FromStr;

use rm_core::credit::CompatibilityClass;
use thiserror::Error;

use crate::credit::{Level, Shares};

/// The compatibility class of protected reads.
pub(crate) const PROTECTED_READ: CompatibilityClass = CompatibilityClass(0);
/// The compatibility class of concurrent writes.
pub(crate) const CONCURRENT_WRITE: CompatibilityClass = CompatibilityClass(1);

/// A lock mode. See the [crate documentation](crate) for the compatibility table.
///
/// Modes are ordered as in the C interface. This is not strictly an order of strength, because
/// neither CW nor PR includes the other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[expect(clippy::exhaustive_enums, reason = "there are exactly six modes")]
pub enum Mode {
    /// Null. Grants no access, and serves as a placeholder for later conversion.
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
    /// All six modes.
    pub const ALL: [Self; 6] = [Self::Nl, Self::Cr, Self::Cw, Self::Pr, Self::Pw, Self::Ex];

    /// Returns the two-letter abbreviation, such as `PW`.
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

    /// Returns `true` if both modes can be held simultaneously.
    ///
    /// ```
    /// use rm_net::dlm::Mode;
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

    /// Returns `true` if this mode grants every right of `other`, so that a holder can convert to
    /// `other` without waiting for other holders.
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

    /// Returns `true` if this mode excludes writers of the value block, so that its holder can rely
    /// on the value.
    #[must_use]
    pub const fn reads_value(self) -> bool {
        !matches!(self, Self::Nl | Self::Cr)
    }

    /// Returns the shares that this mode takes from each of the lock's two credit pools. `capital`
    /// is the lock's total credit.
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

    /// Returns this mode's compatibility class, if it has one. CW and PR have different classes,
    /// which makes them conflict with each other but not with themselves.
    #[must_use]
    pub const fn compatibility_class(self) -> Option<CompatibilityClass> {
        match self {
            Self::Cw => Some(CONCURRENT_WRITE),
            Self::Pr => Some(PROTECTED_READ),
            Self::Nl | Self::Cr | Self::Pw | Self::Ex => None,
        }
    }

    /// Returns the mode that requests exactly the credit in `level`, if there is one.
    pub(crate) fn of(level: &Level, capital: &Shares) -> Option<Self> {
        let mut all = Self::ALL.into_iter();
        all.find(|mode| mode.level(capital) == *level)
    }

    /// Returns the amount of credit that this mode requests. `capital` is the lock's total credit.
    #[must_use]
    pub const fn level(self, capital: &Shares) -> Level {
        Level::new(self.shares(capital), self.compatibility_class())
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// An error from parsing an invalid mode name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("invalid lock mode; expected nl, cr, cw, pr, pw or ex")]
#[non_exhaustive]
pub struct UnknownMode;

/// Parses a two-letter abbreviation, ignoring case.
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

    /// Two modes are compatible if the lock has enough credit for both, and they are not in
    /// different compatibility classes.
    #[test]
    fn share_arithmetic_matches_classic_compatibility_table() {
        let capital = DlmType::default().shares();
        for one in Mode::ALL {
            for other in Mode::ALL {
                let both = one.shares(&capital).join(&other.shares(&capital));
                let fits = both.is_some_and(|both| capital.covers(&both));
                let same = match (one.compatibility_class(), other.compatibility_class()) {
                    (Some(one), Some(other)) => one == other,
                    _ => true,
                };
                let together = fits && same;
                assert_eq!(one.is_compatible_with(other), together, "{one} and {other}");
            }
        }
    }

    #[test]
    fn includes_agrees_with_compatibility() {
        for one in Mode::ALL {
            for other in Mode::ALL {
                let mut compatible = Mode::ALL
                    .into_iter()
                    .filter(|it| one.is_compatible_with(*it));
                let is_weaker = compatible.all(|it| other.is_compatible_with(it));
                assert_eq!(one.includes(other), is_weaker, "{one} and {other}");
            }
        }
    }

    #[test]
    fn mode_parsing_ignores_case() {
        assert_eq!("pw".parse(), Ok(Mode::Pw));
        assert_eq!("Ex".parse(), Ok(Mode::Ex));
        assert_eq!("write".parse::<Mode>(), Err(UnknownMode));
    }
}
