//! The record of the laws that had too few cases for a pass to mean anything.

use core::fmt;
use core::mem::discriminant;

use super::pieces::EncodingGrowth;

/// What the law checks of one instance could and could not show.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::testing) struct Coverage {
    pub(super) growth: Option<EncodingGrowth>,
    pub(super) unchecked: Vec<Unchecked>,
    /// Whether the instance is known to have the real capital.
    is_deployed: bool,
}

/// A law without enough cases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unchecked {
    /// The platform does not report the peak size of the address space.
    Allocation,
    /// No two samples exceed the capital together.
    Conflicts,
    /// No sample can be doubled, and no changed encoding is valid.
    LargeAmounts,
    /// Only this number of separate pieces could be built.
    Pieces(usize),
}

impl Coverage {
    /// Adds the coverage of the deployed instance. A law stays unchecked only if it is so in both.
    pub(in crate::testing) fn and_deployed(self, mut deployed: Self) -> Self {
        let is_unchecked = |law: &Unchecked| {
            let mut own = self.unchecked.iter();
            own.any(|other| discriminant(other) == discriminant(law))
        };
        deployed.unchecked.retain(is_unchecked);
        deployed.is_deployed = true;
        deployed
    }
}

/// Writes one line for the size limit, if it is known, and one for each unchecked law.
impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(growth) = self.growth {
            writeln!(f, "limit: {growth}")?;
        }
        self.unchecked.iter().try_for_each(|law| {
            let alternative = match law {
                Unchecked::Pieces(_) if !self.is_deployed => {
                    ", or pass your real capital to `deployed_as` if it is larger"
                }
                _ => "",
            };
            writeln!(f, "not checked: {law}{alternative}")
        })
    }
}

impl fmt::Display for Unchecked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Allocation => f.write_str(
                "that `decode` allocates no memory for a false length; run the check on Linux",
            ),
            Self::Conflicts => f.write_str(
                "that requests conflict if they exceed the capital, because no two samples do; add \
                 a larger sample",
            ),
            Self::LargeAmounts => f.write_str(
                "the laws on amounts beyond the samples, because none could be built; pass your own \
                 strategy to `laws::check_credit`",
            ),
            Self::Pieces(count) => write!(
                f,
                "the encoding of scattered amounts, because at most {count} separate pieces could be \
                 built; test thousands of pieces yourself"
            ),
        }
    }
}
