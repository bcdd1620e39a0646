//! The credit of a six-mode lock, which consists of shares from two pools, A and B.
//!
//! The lock's credit is split into two pools of shares, A and B. Every mode except NL takes a share
//! of A, and EX takes all of A. CW and PR also take a share of B, and PW and EX take all of B.
//!
//! The modes CW and PR conflict with each other, but neither conflicts with itself. Share counts
//! alone cannot express that. Shares of pool B are therefore also tagged with a compatibility
//! class. The two modes request different classes, which cannot be held simultaneously.

use core::fmt;

use rm_core::access::Access;
use rm_core::credit::{self, CompatibilityClass, Credit, Malformed};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::number;
use rm_core::resource::ResourceType;
use rm_core::runtime::{Domain, FastPath};

use crate::label;
use crate::mode::{Mode, PROTECTED_READ};

/// An amount of a six-mode lock's credit, as a number of shares from each of its two pools.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[expect(clippy::exhaustive_structs, reason = "always exactly two numbers")]
pub struct Shares {
    /// Shares of pool A. Every mode except NL takes at least one.
    pub a: u64,
    /// Shares of pool B, whose holders must all be in the same compatibility class. CW and PR take
    /// one share, and PW and EX take all of them.
    pub b: u64,
}

impl fmt::Debug for Shares {
    /// Uses a compact format, because shares appear frequently in traces.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (self.a, self.b).fmt(f)
    }
}

impl Credit for Shares {
    fn empty() -> Self {
        Self { a: 0, b: 0 }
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

/// Decodes shares from the start of `bytes`, and returns them with the remaining bytes.
fn read(bytes: &[u8]) -> Result<(Shares, &[u8]), Malformed> {
    let (a, rest) = number::decode(bytes)?;
    let (b, rest) = number::decode(rest)?;
    Ok((Shares { a, b }, rest))
}

/// The credit that a request asks for. It consists of shares from the lock's two pools, A and B,
/// and an optional compatibility class. All concurrent holders of pool B must be in the same class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Level {
    shares: Shares,
    class: Option<CompatibilityClass>,
}

impl Level {
    pub(crate) const fn new(shares: Shares, class: Option<CompatibilityClass>) -> Self {
        Self { shares, class }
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

    /// Encodes the shares, followed by the compatibility class if there is one.
    fn write(&self, out: &mut Vec<u8>) {
        self.shares.encode(out);
        out.extend(self.class.map(|class| class.0));
    }

    fn read(bytes: &[u8]) -> Result<Self, Malformed> {
        let (shares, rest) = read(bytes)?;
        let class = match *rest {
            [] => None,
            [class] => Some(CompatibilityClass(class)),
            _ => return Err(Malformed),
        };
        Ok(Self { shares, class })
    }
}

/// The resource type for six-mode locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct DlmType {
    capital: Shares,
}

impl DlmType {
    /// Creates the resource type with the given number of shares in each of a lock's two credit
    /// pools. These numbers limit the number of concurrent holders, and must be the same on all
    /// nodes.
    ///
    /// This constructor is intended for tests, where a small number of shares reduces the state
    /// space.
    #[must_use]
    pub const fn with_shares(capital: Shares) -> Self {
        Self { capital }
    }

    /// Returns a lock's total credit, as the number of shares in each of its two pools.
    #[must_use]
    pub const fn shares(&self) -> Shares {
        self.capital
    }

    /// Registers this resource type with `domain`, using the default settings.
    ///
    /// This function is not generic, so the generic runtime code for counters is compiled once in
    /// this crate instead of in every crate that registers the type.
    #[must_use]
    pub fn register(domain: Domain) -> Domain {
        domain.with_type(Self::default())
    }
}

impl Default for DlmType {
    /// Allows 4,294,967,296 concurrent holders.
    fn default() -> Self {
        let most = 1 << 32;
        Self::with_shares(Shares { a: most, b: most })
    }
}

impl ResourceType for DlmType {
    type Credit = Shares;
    type Level = Level;

    const ID: TypeId = TypeId(6);
    const IS_BUILT_IN: bool = true;

    const NAME: &'static str = "dlm";

    const HAS_MODES: bool = true;

    fn capital(&self, _: &ResourceKey) -> Shares {
        self.capital
    }

    fn reserves_label(key: &ResourceKey, text: &str) -> bool {
        label::is_reserved(key.as_bytes(), text)
    }

    /// Returns `true` if `loan` is large enough for its debtor to advance the fencing counter. The
    /// loan must cover PW or EX, the only lock modes that conflict with themselves. A switch
    /// between CW and PR also passes this test, because it requires all shares of the second credit
    /// pool (B).
    fn may_advance_fence(loan: &Shares, capital: &Shares) -> bool {
        loan.conflicts(loan, capital)
    }

    fn written_with(capital: &Shares) -> Shares {
        Shares { a: 0, b: capital.b }
    }

    fn shared(capital: &Shares) -> Option<Level> {
        Some(Mode::Cr.level(capital))
    }

    fn exclusive(capital: &Shares) -> Option<Level> {
        Some(Mode::Ex.level(capital))
    }

    /// Returns the fast path that a request may take. Only exclusive (EX) requests have one. The
    /// fast path for shared access does not track individual holders, so they could not convert to
    /// another mode.
    fn fast_path_for(ask: &Level, capital: &Shares) -> Option<FastPath> {
        let is_exclusive = Self::exclusive(capital).as_ref() == Some(ask);
        is_exclusive.then_some(FastPath::Exclusive)
    }

    fn classified_credit(capital: &Shares) -> Shares {
        Shares { a: 0, b: capital.b }
    }

    fn class_of(ask: &Level) -> Option<CompatibilityClass> {
        ask.class
    }

    fn in_class(level: Level, class: CompatibilityClass) -> Level {
        Level::new(level.shares, Some(class))
    }

    /// Classifies NL, CR and PR as shared access, and the other modes as exclusive access.
    fn access(ask: &Level, capital: &Shares) -> Access {
        let Shares { a, b } = ask.shares;
        let is_all = a >= capital.a || b >= capital.b;
        let is_protected = ask.class == Some(PROTECTED_READ);
        if !is_all && (b == 0 || is_protected) {
            Access::Share
        } else {
            Access::Exclusive
        }
    }

    /// Returns the name of the strongest mode that the credit in `ask` allows. The match need not
    /// be exact, because a loan may contain more credit than that mode needs.
    fn mode_name(ask: &Level, capital: &Shares) -> &'static str {
        let Shares { a, b } = ask.shares;
        let mode = if a >= capital.a && b >= capital.b {
            Mode::Ex
        } else if b >= capital.b {
            Mode::Pw
        } else if b > 0 && ask.class == Mode::Cw.compatibility_class() {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nl_cr_and_pr_count_as_shared_access() {
        let capital = DlmType::default().shares();
        for mode in Mode::ALL {
            let access = DlmType::access(&mode.level(&capital), &capital);
            let is_reading = matches!(mode, Mode::Nl | Mode::Cr | Mode::Pr);
            assert_eq!(access == Access::Share, is_reading, "{mode}");
        }
    }

    #[test]
    fn request_is_named_after_its_mode() {
        let capital = DlmType::default().shares();
        for mode in Mode::ALL {
            assert_eq!(
                DlmType::mode_name(&mode.level(&capital), &capital),
                mode.name()
            );
        }
    }
}
