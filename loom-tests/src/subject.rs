//! The subject of a model: a resource type, and what the models ask of it.

use core::fmt;

use rm_core::resource::ResourceType;
use rm_core::runtime::FastPath;

/// A resource type with a few things that can be asked of it: all that the models need.
///
/// Choose a small capital and two or three modes, the least of those that behave differently: what goes wrong with
/// many goes wrong with few, and each mode multiplies the models.
pub trait Subject: Clone + fmt::Debug + Send + Sync + 'static {
    /// The type.
    type Type: ResourceType;

    /// The name of what is asked for.
    type Mode: Copy + fmt::Debug + PartialEq + Send + Sync + 'static;

    /// The modes that the models are made from.
    const MODES: &'static [Self::Mode];

    /// The name of the one resource in the models.
    const KEY: &'static str = "x";

    /// The type, as each node registers it.
    fn resource_type() -> Self::Type;

    /// The level of a request in this mode, for a resource with that capital.
    fn level(mode: Self::Mode, capital: &CreditOf<Self>) -> LevelOf<Self>;

    /// The fast path of such a request; none, unless said otherwise.
    fn fast_path(mode: Self::Mode) -> Option<FastPath> {
        Self::door(mode)
    }

    /// The former name of [`fast_path`](Self::fast_path), for subjects that implement it.
    #[doc(hidden)]
    fn door(mode: Self::Mode) -> Option<FastPath> {
        let _ = mode;
        None
    }

    /// Returns whether a holder in the mode `from` may convert to `to`: to any other mode, unless said otherwise. Who shares its
    /// hold with others at its node does not convert.
    fn has_conversion(from: Self::Mode, to: Self::Mode) -> bool {
        from != to && Self::fast_path(from) != Some(FastPath::Shared)
    }
}

/// The credit of a subject.
pub type CreditOf<S> = <<S as Subject>::Type as ResourceType>::Credit;

/// The level that requests for a subject ask for.
pub type LevelOf<S> = <<S as Subject>::Type as ResourceType>::Level;
