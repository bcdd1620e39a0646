//! The credit of a lock of six modes: shares of two pools, A and B.
//!
//! Whoever is there at all takes a share of A, and EX takes all of it. Whoever keeps others from writing or from reading
//! undisturbed takes a share of B, and PW takes all of that. CW excludes PR, and neither excludes its own kind. Counts alone
//! cannot say that, since what excludes by its count excludes its like too; so B has a colour, and the two take it in different
//! ones.

use core::fmt;

use rm_core::access::Access;
use rm_core::credit::{self, Colour, Credit, Malformed};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::number;
use rm_core::resource::ResourceType;
use rm_core::runtime::{Domain, FastPath};
use rm_types::request::{Kind, sealed::Sealed};

use crate::mode::{Mode, PROTECTED_READ};

/// An amount of credit: shares of the two pools.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "two numbers, and nothing else")]
pub struct Shares {
    /// Of pool A: one for whoever is there at all.
    pub a: u64,
    /// Of pool B, which is coloured: one for whoever keeps others from writing, or from reading undisturbed.
    pub b: u64,
}

impl fmt::Debug for Shares {
    /// Traces are full of them.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.a, self.b).fmt(f)
    }
}

impl Credit for Shares {
    fn empty() -> Self {
        Self { a: 0, b: 0 }
    }

    fn is_empty(&self) -> bool {
        *self == Self::empty()
    }

    fn join(&self, other: &Self) -> Option<Self> {
        Some(Self {
            a: self.a.checked_add(other.a)?,
            b: self.b.checked_add(other.b)?,
        })
    }

    fn covers(&self, part: &Self) -> bool {
        self.a >= part.a && self.b >= part.b
    }

    fn meet(&self, other: &Self) -> Self {
        Self {
            a: self.a.min(other.a),
            b: self.b.min(other.b),
        }
    }

    fn sup(&self, other: &Self) -> Self {
        Self {
            a: self.a.max(other.a),
            b: self.b.max(other.b),
        }
    }

    fn less(&self, other: &Self) -> Self {
        Self {
            a: self.a.saturating_sub(other.a),
            b: self.b.saturating_sub(other.b),
        }
    }

    fn raise(&self, other: &Self, capital: &Self) -> Self {
        Self {
            a: self.a.saturating_add(other.a).min(capital.a),
            b: self.b.saturating_add(other.b).min(capital.b),
        }
    }

    fn restrict(&self, to: &Self) -> Self {
        Self {
            a: if to.a > 0 { self.a } else { 0 },
            b: if to.b > 0 { self.b } else { 0 },
        }
    }

    /// Two that together want more than there is. What colours exclude is not for counts to say.
    fn conflicts(&self, other: &Self, capital: &Self) -> bool {
        let fits = self.join(other).is_some_and(|both| capital.covers(&both));
        !self.is_empty() && !other.is_empty() && !fits
    }

    fn slice(&self, parts: u32) -> Self {
        let parts = u64::from(parts.max(1));
        Self {
            a: self.a / parts,
            b: self.b / parts,
        }
    }

    fn encode(&self, out: &mut Vec<u8>) {
        number::encode(self.a, out);
        number::encode(self.b, out);
    }

    fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        match read(bytes)? {
            (shares, []) => Ok(shares),
            _ => Err(Malformed),
        }
    }
}

/// The shares at the start of some bytes, and the rest.
fn read(bytes: &[u8]) -> Result<(Shares, &[u8]), Malformed> {
    let (a, rest) = number::decode(bytes)?;
    let (b, rest) = number::decode(rest)?;
    Ok((Shares { a, b }, rest))
}

/// A request: shares, and perhaps the colour in which it needs those of B.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Level {
    shares: Shares,
    colour: Option<Colour>,
}

impl Level {
    pub(crate) const fn new(shares: Shares, colour: Option<Colour>) -> Self {
        Self { shares, colour }
    }

    const fn with(self, shares: Shares) -> Self {
        Self { shares, ..self }
    }
}

impl credit::Level<Shares> for Level {
    fn of(credit: &Shares) -> Self {
        Self::new(*credit, None)
    }

    fn is_zero(&self) -> bool {
        self.shares.is_empty()
    }

    fn reaches(&self, other: &Self) -> bool {
        self.shares.covers(&other.shares)
    }

    fn at_least(&self, other: &Self) -> Self {
        self.with(self.shares.sup(&other.shares))
    }

    fn beyond(&self, other: &Self) -> Self {
        self.with(self.shares.less(&other.shares))
    }

    fn plus(&self, other: &Self, capital: &Shares) -> Self {
        self.with(self.shares.raise(&other.shares, capital))
    }

    fn only_where(&self, to: &Self) -> Self {
        self.with(self.shares.restrict(&to.shares))
    }

    fn draw(&self, credit: &Shares) -> Shares {
        self.shares.meet(credit)
    }

    /// The shares, and the colour if there is one.
    fn write(&self, out: &mut Vec<u8>) {
        self.shares.encode(out);
        out.extend(self.colour.map(|colour| colour.0));
    }

    fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        let (shares, rest) = read(bytes)?;
        let colour = match *rest {
            [] => None,
            [colour] => Some(Colour(colour)),
            _ => return Err(Malformed),
        };
        Ok(Self { shares, colour })
    }
}

/// The resource type of locks of six modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DlmType {
    capital: Shares,
}

impl DlmType {
    /// Locks with so many shares of each pool: as many holders at once. Every node must say the same.
    ///
    /// It is for tests, in which a small capital keeps the states few.
    #[must_use]
    pub const fn with_shares(capital: Shares) -> Self {
        Self { capital }
    }

    /// All the shares that there are.
    #[must_use]
    pub const fn shares(&self) -> Shares {
        self.capital
    }

    /// Registers the default of this type with a domain.
    ///
    /// Not generic, so that the whole engine for this type is compiled once, here, and not again by each crate that
    /// registers it.
    #[must_use]
    pub fn register(domain: Domain) -> Domain {
        domain.with_type(Self::default())
    }
}

impl Default for DlmType {
    /// For 4,294,967,296 holders.
    fn default() -> Self {
        let most = 1 << 32;
        Self::with_shares(Shares { a: most, b: most })
    }
}

impl ResourceType for DlmType {
    type Credit = Shares;
    type Level = Level;

    const ID: TypeId = TypeId(6);

    const NAME: &'static str = "dlm";

    fn capital(&self, _: &ResourceKey) -> Shares {
        self.capital
    }

    /// Only PW and EX shut out their own kind, and only who has all of B changes its colour.
    fn may_tick(loan: &Shares, capital: &Shares) -> bool {
        loan.conflicts(loan, capital)
    }

    fn written_with(capital: &Shares) -> Shares {
        Shares { a: 0, b: capital.b }
    }

    fn shared(capital: &Shares) -> Option<Level> {
        Some(Mode::Cr.level(capital))
    }

    fn sole(capital: &Shares) -> Option<Level> {
        Some(Mode::Ex.level(capital))
    }

    fn coloured(capital: &Shares) -> Shares {
        Shares { a: 0, b: capital.b }
    }

    fn colour_of(ask: &Level) -> Option<Colour> {
        ask.colour
    }

    fn in_colour(level: Level, colour: Colour) -> Level {
        Level::new(level.shares, Some(colour))
    }

    /// NL, CR and PR read.
    fn access(ask: &Level, capital: &Shares) -> Access {
        let Shares { a, b } = ask.shares;
        let is_all = a >= capital.a || b >= capital.b;
        let is_protected = ask.colour == Some(PROTECTED_READ);
        if !is_all && (b == 0 || is_protected) {
            Access::Share
        } else {
            Access::Exclusive
        }
    }

    /// The mode whose shares it reaches: what is lent may be more than one mode takes.
    fn mode_name(ask: &Level, capital: &Shares) -> &'static str {
        let Shares { a, b } = ask.shares;
        let mode = if a >= capital.a && b >= capital.b {
            Mode::Ex
        } else if b >= capital.b {
            Mode::Pw
        } else if b > 0 && ask.colour == Mode::Cw.colour() {
            Mode::Cw
        } else if b > 0 {
            Mode::Pr
        } else if a > 0 {
            Mode::Cr
        } else {
            Mode::Nl
        };
        mode.name()
    }
}

impl Sealed for DlmType {}

impl Kind for DlmType {
    /// EX alone: what passes beside others has no hold of its own, and so could not convert.
    fn fast_path(ask: &Level, capital: &Shares) -> Option<FastPath> {
        let is_sole = Self::sole(capital).as_ref() == Some(ask);
        is_sole.then_some(FastPath::Sole)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reading_is_what_shuts_out_no_reader() {
        let capital = DlmType::default().shares();
        for mode in Mode::ALL {
            let access = DlmType::access(&mode.level(&capital), &capital);
            let is_reading = matches!(mode, Mode::Nl | Mode::Cr | Mode::Pr);
            assert_eq!(access == Access::Share, is_reading, "{mode}");
        }
    }

    #[test]
    fn a_request_is_called_as_its_mode() {
        let capital = DlmType::default().shares();
        for mode in Mode::ALL {
            assert_eq!(
                DlmType::mode_name(&mode.level(&capital), &capital),
                mode.name()
            );
        }
    }
}
