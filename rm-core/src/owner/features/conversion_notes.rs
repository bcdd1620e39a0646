//! The description of a conversion, from which other nodes decide whether it waits for their holds.
//!
//! A description has one of two formats. It is extended if it exceeds [`CONVERSION_BYTES_MAX`].
//!
//! ```text
//! short      length of the target (one byte), target, chain
//! extended   kind of increase (one byte), lengths of target and chain, target, chain, padding
//! ```
//!
//! The short format implies an [exact](Increase::Exact) increase, and is used whenever it fits. An
//! extended description travels in a separate field.

use std::sync::Arc;

use crate::credit::Level as _;
use crate::id::{CONVERSION_BYTES_MAX, Note};
use crate::message::EXTENDED_CONVERSION_BYTES_MAX;
use crate::number;
use crate::owner::Owner;
use crate::resource::{Lending, ResourceType, has_growing_credit};

/// A share is small if its component is larger even after this many doublings. Only 65,536
/// concurrent holders could then use the component up.
const SMALL_SHARE_DOUBLINGS: usize = 16;

/// Maximum length of a description if the size of the credit is fixed, in bytes.
const FIXED_CREDIT_BYTES_MAX: usize = 4 << 10;

/// What a conversion adds to its hold. A *share* is a part of a component of the capital.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Increase {
    /// A lock mode, or only whole components. Each holder either excludes the conversion or does
    /// not delay it.
    Exact = 0,
    /// Small shares of further components, and possibly whole components.
    SmallShares = 1,
    /// Shares of further components, which several holders together may have used up.
    LargeShares = 2,
}

impl Increase {
    /// Returns the increase that a description states, or `None` if its kind is unknown.
    pub(super) fn stated_in(description: &[u8]) -> Option<Self> {
        let kinds = [Self::Exact, Self::SmallShares, Self::LargeShares];
        match description.len() {
            ..=CONVERSION_BYTES_MAX => Some(Self::Exact),
            _ => kinds.get(usize::from(description[0])).copied(),
        }
    }
}

/// The amounts in the description of a conversion.
pub(super) struct Description<L> {
    /// The requested amount, possibly without the components that do not grow.
    pub(super) target: L,
    /// The smallest amount that covers the holds of the chain.
    pub(super) chain: L,
}

impl<T: ResourceType> Owner<T> {
    /// Maximum length of an extended description of this type, in bytes.
    pub(in crate::owner) const DESCRIPTION_BYTES_MAX: usize = match has_growing_credit::<T>() {
        true => EXTENDED_CONVERSION_BYTES_MAX,
        false => FIXED_CREDIT_BYTES_MAX,
    };

    /// Classifies the conversion from `held` to `target`. Returns `None` if the conversion adds
    /// interchangeable units, that is, if it enlarges a share that it holds.
    pub(crate) fn increase(
        held: &T::Level,
        target: &T::Level,
        capital: &T::Credit,
    ) -> Option<Increase> {
        if T::HAS_MODES {
            return Some(Increase::Exact);
        }

        let shares = Self::shares_in(&Self::growing_part(held, target), capital);
        if T::LENDING == Lending::Consumable || !held.only_where(&shares).is_zero() {
            None
        } else if shares.is_zero() {
            Some(Increase::Exact)
        } else if Self::has_large_share(&shares, capital) {
            Some(Increase::LargeShares)
        } else {
            Some(Increase::SmallShares)
        }
    }

    /// Returns the components of `target` that exceed `held`. A lock mode stays whole.
    fn growing_part(held: &T::Level, target: &T::Level) -> T::Level {
        match T::HAS_MODES {
            true => target.clone(),
            false => target.only_where(&target.beyond(held)),
        }
    }

    /// Returns `level` without the components that it takes whole.
    fn shares_in(level: &T::Level, capital: &T::Credit) -> T::Level {
        let whole = T::Level::of(capital).only_where(level);
        level.only_where(&whole.beyond(level))
    }

    /// Returns `true` if `level` has a share that is not [small](SMALL_SHARE_DOUBLINGS).
    pub(in crate::owner) fn has_large_share(level: &T::Level, capital: &T::Credit) -> bool {
        let double = |amount: T::Level, _| amount.plus(&amount, capital);
        let multiple = (0..SMALL_SHARE_DOUBLINGS).fold(Self::shares_in(level, capital), double);
        !Self::shares_in(&multiple, capital).reaches(&multiple)
    }

    /// Returns `note` with the description of the conversion from `held` to `target`, or `None` if
    /// the conversion cannot have one.
    pub(super) fn describe_conversion(
        &self,
        note: Option<&Arc<Note>>,
        held: &T::Level,
        target: &T::Level,
        chain: &T::Level,
    ) -> Option<Arc<Note>> {
        let increase = Self::increase(held, target, &self.capital)?;
        let target = T::encode_level(&Self::growing_part(held, target), &self.capital).0;
        let chain = T::encode_level(chain, &self.capital).0;
        let note = Arc::clone(note.unwrap_or(&self.settings.unlabelled));

        let is_short = target.len() + chain.len() < CONVERSION_BYTES_MAX;
        if increase == Increase::Exact && is_short {
            let bytes = [&[target.len() as u8], &target[..], &chain[..]].concat();
            return Some(note.with_conversion(&bytes));
        }

        let mut bytes = vec![increase as u8];
        number::encode(target.len() as u64, &mut bytes);
        number::encode(chain.len() as u64, &mut bytes);
        bytes.extend_from_slice(&target);
        bytes.extend_from_slice(&chain);
        bytes.resize(bytes.len().max(CONVERSION_BYTES_MAX + 1), 0);

        // Other nodes would ignore a description that the type's decoder rejects.
        let is_readable = || T::Level::read(&target).is_ok() && T::Level::read(&chain).is_ok();
        let is_usable = bytes.len() <= Self::DESCRIPTION_BYTES_MAX && is_readable();
        is_usable.then(|| note.with_conversion(&bytes))
    }

    /// Decodes a description. Returns `None` if it is malformed.
    pub(super) fn read_description(description: &[u8]) -> Option<Description<T::Level>> {
        let (&first, rest) = description.split_first()?;
        let (target, chain) = if description.len() <= CONVERSION_BYTES_MAX {
            rest.split_at_checked(usize::from(first))?
        } else {
            let (target_length, rest) = number::decode(rest).ok()?;
            let (chain_length, rest) = number::decode(rest).ok()?;
            let (target, rest) = rest.split_at_checked(usize::try_from(target_length).ok()?)?;
            (target, rest.get(..usize::try_from(chain_length).ok()?)?)
        };

        Some(Description {
            target: T::Level::read(target).ok()?,
            chain: T::Level::read(chain).ok()?,
        })
    }
}
