//! Lock types that are defined by a conflict table. See [`lock_type!`](crate::lock_type).

mod declared;
mod derived;
#[cfg(all(test, feature = "testing"))]
mod tests;

use core::fmt::Debug;

#[doc(hidden)]
pub use self::declared::{Components, DeclaredType};
#[doc(hidden)]
pub use self::derived::{Derivation, Derived};
pub use crate::conflict_table::COMPONENTS_MAX;
#[doc(hidden)]
pub use crate::conflict_table::Layout;
pub use crate::conflict_table::MODES_MAX;
#[doc(hidden)]
pub use crate::conflict_table::ModeRow;
#[doc(hidden)]
pub use crate::conflict_table::TableError;
#[doc(hidden)]
pub use crate::conflict_table::{ModeDescription, ModeTable, TYPES_MAX, TypeDescription};
#[doc(hidden)]
pub use crate::primitives::FastPath;
use crate::resource::ResourceType;

/// A value that describes what to acquire from a resource of type `T`.
///
/// This trait is implemented for the type's [`Level`](ResourceType::Level), and for the enum from
/// [`lock_type!`](crate::lock_type). You can also implement it for your own names of amounts.
#[diagnostic::on_unimplemented(message = "`{Self}` is not a mode or an amount of `{T}`")]
pub trait ModeOf<T: ResourceType>: Clone + Debug {
    /// Returns the amount to request.
    fn into_level(self) -> T::Level;

    /// Returns the index of the mode in the type's conflict table, or `usize::MAX` if it has none.
    /// The fast path uses this index, because copying and comparing amounts would double its cost.
    #[doc(hidden)]
    fn mode_index(&self) -> usize {
        mode_index::<T>(&self.clone().into_level())
    }

    /// Returns the fast path that may grant the request.
    #[doc(hidden)]
    fn mode_fast_path(&self, capital: &T::Credit) -> Option<FastPath> {
        T::fast_path_for(&self.clone().into_level(), capital)
    }
}

impl<T: ResourceType<Level = L>, L: Clone + Debug> ModeOf<T> for L {
    fn into_level(self) -> L {
        self
    }

    fn mode_index(&self) -> usize {
        mode_index::<T>(self)
    }

    fn mode_fast_path(&self, capital: &T::Credit) -> Option<FastPath> {
        T::fast_path_for(self, capital)
    }
}

#[inline]
pub(crate) fn mode_index<T: ResourceType>(ask: &T::Level) -> usize {
    T::MODE_LEVELS
        .iter()
        .position(|level| level == ask)
        .unwrap_or(usize::MAX)
}

/// A resource type that was defined with [`lock_type!`](crate::lock_type).
pub trait ConflictTable: ResourceType + Default {
    /// The enum of the lock's modes.
    type Mode: ModeOf<Self> + Copy + Eq + Into<Self::Level> + Send + Sync + 'static;

    /// All modes, in the order of the table.
    const MODES: &'static [Self::Mode];

    /// Returns `true` if the table states that the two modes conflict.
    fn conflict(one: Self::Mode, other: Self::Mode) -> bool;

    /// Returns `true` if the table declares `mode` as `read`.
    fn is_read_only(mode: Self::Mode) -> bool;
}

/// Defines a lock type from a table of modes and their conflicts.
///
/// The macro declares a unit struct, which is the [resource type](crate::resource::ResourceType),
/// and an enum of its modes. It derives the credit, the fast path and the mode names.
///
/// - `id` identifies the type on every node. IDs below 1024 are reserved for built-in types.
/// - `name` identifies the type in `rmctl`, metrics and access rules.
/// - Each mode is `read` or `write`. An identity with read-only permission can use only the `read`
///   modes.
/// - `conflicts` lists every mode that cannot be held at the same time. To allow only one holder of
///   a mode, list the mode itself.
///
/// Register the type when you create a client, as in `Client::from_env().register(Journal)`. Then
/// take a lock with `client.resource::<Journal>("orders").acquire(Mode::Append)`.
///
/// The standard `rmd` serves the type if its `--lock-types` file has the same table.
///
/// All nodes must use the same table. If a client's table differs from the server's, its requests
/// fail with [`Mismatch`](crate::runtime::AcquireError::Mismatch).
///
/// # Examples
///
/// ```
/// # mod rm_net { pub use rm_core::lock_type; }
/// rm_net::lock_type! {
///     /// A journal that has many readers or many appenders, but never both.
///     pub struct Journal { id: 5_001, name: "journal" }
///     pub enum Mode {
///         Read: read, conflicts [Append, Truncate];
///         Append: write, conflicts [Read, Truncate];
///         Truncate: write, conflicts [Read, Append, Truncate];
///     }
/// }
/// ```
///
/// # Invalid tables
///
/// A table that breaks one of these rules does not compile, and the error names the modes at fault:
///
/// - Each conflict is listed in the rows of both modes.
/// - At least one mode is `write`.
/// - The table has at most [`MODES_MAX`] modes.
///
/// ```compile_fail,E0080
/// # mod rm_net { pub use rm_core::lock_type; }
/// rm_net::lock_type! {
///     struct Document { id: 5_002, name: "document" }
///     enum Mode {
///         View: read, conflicts [];
///         Edit: write, conflicts [View, Edit];
///     }
/// }
/// ```
#[macro_export]
macro_rules! lock_type {
    (
        $(#[$type_meta:meta])*
        $type_vis:vis struct $type:ident { id: $id:expr, name: $name:expr $(,)? }
        $(#[$enum_meta:meta])*
        $enum_vis:vis enum $enum:ident {
            $($(#[$meta:meta])* $mode:ident: $access:ident, conflicts [$($other:ident),* $(,)?];)+
        }
        $(@internal $item:item)*
    ) => {
        $(#[$type_meta])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
        $type_vis struct $type;

        $(#[$enum_meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(clippy::upper_case_acronyms)]
        $enum_vis enum $enum {
            $($(#[$meta])* $mode,)+
        }

        const _: () = {
            const ROWS: &[$crate::modes::ModeRow<'static>] = &[$(
                $crate::modes::ModeRow::$access(stringify!($mode), &[$($enum::$other as usize),*]),
            )+];
            const LAYOUT: &$crate::modes::Layout<'static> = &match $crate::modes::Layout::new(ROWS) {
                Ok(layout) => layout,
                Err(error) => error.panic(),
            };
            type DerivedCredit = [$crate::credit::Units; LAYOUT.components()];
            type DerivedTypes = $crate::modes::Derived<{ LAYOUT.components() }, { LAYOUT.is_general() }>;
            type DerivedLevel =
                $crate::credit::InClass<DerivedCredit, <DerivedTypes as $crate::modes::Derivation>::Tag>;
            const GROUPS: $crate::credit::ClassMask =
                LAYOUT.class_groups(&[$crate::credit::Units(1); LAYOUT.components()]);
            // The methods for a single class describe only the compact layout.
            const ONLY_GROUP: $crate::credit::ClassMask = if LAYOUT.is_general() { 0 } else { GROUPS };

            impl $crate::modes::ConflictTable for $type {
                type Mode = $enum;
                const MODES: &'static [$enum] = &[$($enum::$mode),+];

                fn conflict(one: $enum, other: $enum) -> bool {
                    ROWS[one as usize].conflicts_with(other as usize)
                }

                fn is_read_only(mode: $enum) -> bool {
                    ROWS[mode as usize].is_read_only()
                }
            }

            impl $crate::modes::ModeOf<$type> for $enum {
                fn into_level(self) -> DerivedLevel {
                    self.into()
                }

                #[inline]
                fn mode_index(&self) -> usize {
                    *self as usize
                }

                #[inline]
                fn mode_fast_path(&self, _: &DerivedCredit) -> Option<$crate::modes::FastPath> {
                    const PATHS: &[Option<$crate::modes::FastPath>] = &[$({
                        LAYOUT.fast_path(&DerivedTypes::level(LAYOUT, $enum::$mode as usize).amount)
                    }),+];
                    PATHS[*self as usize]
                }
            }

            impl From<$enum> for DerivedLevel {
                #[inline]
                fn from(mode: $enum) -> Self {
                    <$type as $crate::resource::ResourceType>::MODE_LEVELS[mode as usize]
                }
            }

            impl $crate::resource::ResourceType for $type {
                type Credit = DerivedCredit;
                type Level = DerivedLevel;
                const ID: $crate::id::TypeId = $crate::id::TypeId($id);
                const NAME: &'static str = $name;
                const HAS_MODES: bool = true;
                const MODE_LEVELS: &'static [DerivedLevel] =
                    &[$(DerivedTypes::level(LAYOUT, $enum::$mode as usize)),+];

                fn capital(&self, _: &$crate::id::ResourceKey) -> DerivedCredit {
                    [$crate::credit::Units(LAYOUT.size()); LAYOUT.components()]
                }

                fn written_with(_: &DerivedCredit) -> DerivedCredit {
                    const { LAYOUT.write_credit() }
                }

                fn classified_credit(_: &DerivedCredit) -> DerivedCredit {
                    const { LAYOUT.group_credit(ONLY_GROUP) }
                }

                fn class_of(ask: &DerivedLevel) -> Option<$crate::credit::CompatibilityClass> {
                    Self::classes_of(ask).within(ONLY_GROUP).only()
                }

                fn in_class(
                    ask: DerivedLevel,
                    class: $crate::credit::CompatibilityClass,
                ) -> DerivedLevel {
                    if ONLY_GROUP == 0 { ask } else { Self::in_classes(ask, class.into()) }
                }

                #[inline]
                fn classes_of(ask: &DerivedLevel) -> $crate::credit::Classes {
                    ask.classes().within(GROUPS)
                }

                #[inline]
                fn in_classes(ask: DerivedLevel, classes: $crate::credit::Classes) -> DerivedLevel {
                    DerivedLevel::tagged(ask.amount, $crate::credit::ClassTag::store(classes))
                }

                #[inline]
                fn class_groups(credit: &DerivedCredit, _: &DerivedCredit) -> $crate::credit::ClassMask {
                    LAYOUT.class_groups(credit)
                }

                #[inline]
                fn group_credit(groups: $crate::credit::ClassMask, _: &DerivedCredit) -> DerivedCredit {
                    LAYOUT.group_credit(groups)
                }

                fn layout(_: &DerivedCredit) -> Option<&'static $crate::modes::Layout<'static>> {
                    Some(LAYOUT)
                }

                #[inline]
                fn fast_path_for(
                    ask: &DerivedLevel,
                    _: &DerivedCredit,
                ) -> Option<$crate::modes::FastPath> {
                    LAYOUT.fast_path(&ask.amount)
                }

                fn access(ask: &DerivedLevel, _: &DerivedCredit) -> $crate::access::Access {
                    LAYOUT.access(&ask.amount, Self::classes_of(ask))
                }

                fn mode_name(ask: &DerivedLevel, _: &DerivedCredit) -> &'static str {
                    // Each waiting request needs its name, and nearly all ask for exactly one mode.
                    match Self::MODE_LEVELS.iter().position(|level| level == ask) {
                        Some(mode) => LAYOUT.name(mode),
                        None => LAYOUT.mode_name(&ask.amount, Self::classes_of(ask)).unwrap_or($name),
                    }
                }

                $($item)*
            }
        };
    };
}
