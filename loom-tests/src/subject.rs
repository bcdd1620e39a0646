//! The subject of a model: a resource type and the requests to test it with.

use core::fmt;

use rm_core::resource::ResourceType;
use rm_core::runtime::FastPath;

/// A resource type together with the request modes to test it with.
///
/// Choose a small capital and the smallest set of modes that behave differently, usually two or
/// three. Bugs that occur with many modes also occur with few, and each extra mode multiplies the
/// number of cases.
pub trait Subject: Clone + fmt::Debug + Send + Sync + 'static {
    /// The resource type under test.
    type Type: ResourceType;

    /// An identifier for a kind of request.
    type Mode: Copy + fmt::Debug + PartialEq + Send + Sync + 'static;

    /// The modes to test.
    const MODES: &'static [Self::Mode];

    /// The name of the single resource that the models use.
    const KEY: &'static str = "x";

    /// Returns the resource type to register on each node.
    fn resource_type() -> Self::Type;

    /// Returns the level to request for `mode` on a resource with the given capital.
    fn level(mode: Self::Mode, capital: &CreditOf<Self>) -> LevelOf<Self>;

    /// Returns the fast path for requests in `mode`. The default is `None`.
    fn fast_path(mode: Self::Mode) -> Option<FastPath> {
        Self::door(mode)
    }

    /// The former name of [`fast_path`](Self::fast_path), for subjects that implement it.
    #[doc(hidden)]
    fn door(mode: Self::Mode) -> Option<FastPath> {
        let _ = mode;
        None
    }

    /// Returns `true` if a hold can convert from `from` to `to`. By default, any two distinct modes
    /// are convertible, unless `from` uses the shared fast path, where local holders share one
    /// hold.
    fn has_conversion(from: Self::Mode, to: Self::Mode) -> bool {
        from != to && Self::fast_path(from) != Some(FastPath::Shared)
    }
}

/// The credit type of a subject.
pub type CreditOf<S> = <<S as Subject>::Type as ResourceType>::Credit;

/// The request level type of a subject.
pub type LevelOf<S> = <<S as Subject>::Type as ResourceType>::Level;
