//! The [`ResourceType`] trait, which defines a kind of lockable resource.

pub(crate) mod registration;

use core::fmt::Debug;
use core::hash::Hash;
use std::borrow::Cow;

#[doc(hidden)]
pub use self::registration::assert_registrable;
use crate::access::{Access, NeededRights};
use crate::conflict_table::Layout;
use crate::credit::{ClassMask, Classes, CompatibilityClass, Credit, Level, Opaque};
use crate::id::{ResourceKey, TypeId};
use crate::policy::Policy;
use crate::primitives::FastPath;

/// A kind of resource, such as a read-write lock or a semaphore.
///
/// A new resource type implements this trait and chooses a [`Credit`] type. The framework derives
/// conflicts, queuing, recalls and caching from the credit's arithmetic, using the same code for
/// every type. For a lock with a fixed set of modes, [`lock_type!`](crate::lock_type) implements
/// this trait from a conflict table.
///
/// Only the two associated types, [`ID`](Self::ID), [`NAME`](Self::NAME) and
/// [`capital`](Self::capital) are required.
///
/// Register the type with each client, as in `Client::from_env().register(Document)`. Then take it
/// with `client.resource::<Document>("report").acquire(READ)`. The server must know the type too, so
/// build one with `rm_net::Daemon`.
///
/// # Examples
///
/// A read-write lock in which a reader needs one unit and a writer needs all of them:
///
/// ```
/// # mod rm_net { pub use rm_core as framework; }
/// use rm_net::framework::access::Access;
/// use rm_net::framework::credit::Units;
/// use rm_net::framework::id::{ResourceKey, TypeId};
/// use rm_net::framework::resource::ResourceType;
/// use rm_net::framework::runtime::{Acquire, Ask, Domain, WaitMode};
///
/// const READ: Units = Units(1);
/// const WRITE: Units = Units(1_000);
///
/// #[derive(Clone, Debug, PartialEq, Eq, Hash)]
/// struct Document;
///
/// impl ResourceType for Document {
///     type Credit = Units;
///     type Level = Units;
///     const ID: TypeId = TypeId(2_001);
///     const NAME: &'static str = "document";
///
///     fn capital(&self, _key: &ResourceKey) -> Units {
///         WRITE
///     }
///
///     // Optional: lets identities with read-only permission take read locks.
///     fn access(ask: &Units, capital: &Units) -> Access {
///         if ask.0 <= capital.0 / 2 { Access::Share } else { Access::Exclusive }
///     }
/// }
///
/// // Pass the `domain()` of a client that was built with `register(Document)`.
/// async fn run(domain: &Domain) -> Result<(), Box<dyn std::error::Error>> {
///     let report = domain.resource::<Document>(&ResourceKey::new(b"report")?)?;
///
///     // Readers share the document and exclude a writer.
///     let first = Acquire::new(&*report, Ask::new(READ)).await?;
///     let second = Acquire::new(&*report, Ask::new(READ)).await?;
///     let try_write = Ask::new(WRITE).wait_mode(WaitMode::Try);
///     assert!(Acquire::new(&*report, try_write).await.is_err());
///
///     drop((first, second));
///     let writer = Acquire::new(&*report, Ask::new(WRITE)).await?;
///     assert!(writer.is_valid());
///     Ok(())
/// }
/// # rm_core::runtime::block_on(run(&rm_core::doc::domain().with_type(Document))).unwrap();
/// ```
pub trait ResourceType: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// The type that represents an amount of this resource's credit.
    type Credit: Credit;

    /// The type that describes what a request needs. Use the credit type itself, unless a request
    /// can be satisfied by any part of a given size, such as any three slots of a pool.
    type Level: Level<Self::Credit>;

    /// The ID of the type, which must be the same on every node. IDs 0 to 1023 are reserved for
    /// built-in types, and registration rejects them.
    const ID: TypeId;

    /// The name of the type in diagnostics and metrics, such as `rw-lock`.
    const NAME: &'static str;

    /// Returns the total credit of the resource `key`, known as its capital. The result must be the
    /// same on every node and must never change.
    fn capital(&self, key: &ResourceKey) -> Self::Credit;

    // The remaining items are optional.

    /// Whether lent credit is returned or consumed. Defaults to [`Lending::Loaned`].
    const LENDING: Lending = Lending::Loaned;

    /// Whether the resource exists mainly to store its [value](crate::value), as a counter does.
    ///
    /// If this constant is `true`, nodes use extra memory to avoid having to mark the resource's
    /// value as possibly stale:
    ///
    /// * A node that returns its credit remembers the value, in case the return is lost in a change
    ///   of root.
    /// * The root does not evict a resource whose value is possibly stale, so that other resources
    ///   are not marked as possibly stale too.
    /// * A request with the label [`READ_ONLY_LABEL`](crate::value::READ_ONLY_LABEL) gets the value
    ///   without borrowing credit.
    const PROTECTS_VALUE: bool = false;

    /// Returns the credit that a root may lend when it enters `epoch`. The default is `capital`,
    /// the resource's total credit.
    ///
    /// Two incarnations of a root must never lend the same [consumable](Lending::Consumable)
    /// credit, so a consumable type must give each epoch its own part of the capital. Registration
    /// panics if it finds two epochs that overlap. For other types, every epoch has the entire
    /// capital.
    ///
    /// A new server's first epoch is the number of minutes since 2020, which exceeds 3,000,000.
    fn opening(capital: &Self::Credit, epoch: u32) -> Self::Credit {
        let _ = epoch;
        capital.clone()
    }

    /// Returns `true` if the root should enter the next epoch because its consumable credit is
    /// running out. `left` is the unused part of this epoch's [opening credit](Self::opening). By
    /// default, returns `true` only if no credit is left.
    ///
    /// Whatever this method returns, the root enters the next epoch if a request is waiting for
    /// more credit than is left.
    fn runs_low(left: &Self::Credit, opening: &Self::Credit) -> bool {
        let _ = opening;
        left.is_empty()
    }

    /// Returns the lending policy for the resource `key`, which decides how much extra credit is
    /// granted. The default is `None`, which selects the domain's default policy.
    ///
    /// The result may differ between nodes. A policy configured for this type in
    /// [`DomainSettings::policies`](crate::runtime::DomainSettings::policies) takes precedence.
    fn policy(&self, key: &ResourceKey) -> Option<Policy> {
        let _ = key;
        None
    }

    /// Returns the credit that a holder needs in order to write the resource's
    /// [value](crate::value). The default is `capital`, the resource's total credit.
    ///
    /// To read the resource's value, a holder needs some of the credit that this method returns. To
    /// write the value, it needs all of that credit. Override this method if writers can coexist
    /// with readers that ignore the value, as in a six-mode lock. Return the credit that makes
    /// writers conflict with the readers that do use the value. It must consist of whole components
    /// of the capital (total credit), as for [`classified_credit`](Self::classified_credit).
    fn written_with(capital: &Self::Credit) -> Self::Credit {
        capital.clone()
    }

    /// Returns `true` if acquiring the credit `held` advances the fencing counter. By default, it
    /// does if two holds of that same credit would conflict.
    ///
    /// Returning `true` unnecessarily only wastes a token. Wrongly returning `false` lets two
    /// conflicting holders share a token. This method is not called for
    /// [consumable](Lending::Consumable) credit, which never has a second holder.
    #[inline]
    fn advances_fence(held: &Self::Credit, capital: &Self::Credit) -> bool {
        held.conflicts(held, capital)
    }

    /// Returns `true` if a debtor with `loan` could have granted a hold that advances the fencing
    /// counter (see [`advances_fence`](Self::advances_fence)).
    ///
    /// Returning `true` is always safe. The default is `true` for any non-empty loan.
    #[inline]
    fn may_advance_fence(loan: &Self::Credit, capital: &Self::Credit) -> bool {
        let _ = capital;
        !loan.is_empty()
    }

    /// Returns the amount that a shared hold, such as a read lock, requests. Any number of holders
    /// on one node can share a single hold of this amount. The default is `None`.
    ///
    /// Requests for the shared amount that [opt in](crate::runtime::Ask::fast_path) take a
    /// lock-free fast path while the credit is cached and no request is waiting. Holds of this
    /// amount must not conflict with each other, and so must not [advance the fencing
    /// counter](Self::advances_fence).
    fn shared(capital: &Self::Credit) -> Option<Self::Level> {
        let _ = capital;
        None
    }

    /// Returns the amount that an exclusive hold requests, which covers all of the resource's
    /// credit. The default is `None`. The result is used only if [`shared`](Self::shared) also
    /// returns an amount.
    ///
    /// As with [`shared`](Self::shared), requests for the exclusive amount can opt in to the
    /// lock-free fast path.
    #[inline]
    fn exclusive(capital: &Self::Credit) -> Option<Self::Level> {
        let _ = capital;
        None
    }

    /// Returns the part of `capital`, the resource's total credit, that compatibility classes apply
    /// to. The default is empty.
    ///
    /// Requests in the same compatibility class share the credit that this method returns like any
    /// other credit. Requests in different classes exclude each other, however little they need.
    /// All of this credit is in one class at a time, and only an owner that has all of it free can
    /// change the class. Use classes for two modes that conflict with each other but not with
    /// themselves, when neither mode is stronger than the other.
    /// [`InClass`](crate::credit::InClass) represents requests in such modes.
    ///
    /// The returned part must consist of whole components of the capital: each component is either
    /// included entirely or left out. The portion of any credit that is subject to classes is
    /// [`restrict`](Credit::restrict)`(credit, classified_credit)`.
    #[inline]
    fn classified_credit(capital: &Self::Credit) -> Self::Credit {
        let _ = capital;
        Self::Credit::empty()
    }

    /// Returns the compatibility class that a request needs, or `None` if any class is acceptable.
    ///
    /// Comparisons between requested amounts ignore the compatibility class. The laws of [`Level`]
    /// apply to the amount without its class, and the methods of that trait must preserve the class
    /// of `self`.
    #[inline]
    fn class_of(ask: &Self::Level) -> Option<CompatibilityClass> {
        let _ = ask;
        None
    }

    /// Returns the requested amount `level` with the given compatibility class. If no request ever
    /// uses that class, the result may be any amount.
    #[inline]
    fn in_class(level: Self::Level, class: CompatibilityClass) -> Self::Level {
        let _ = class;
        level
    }

    /// Returns the permission that a request needs under the access rules. Return
    /// [`Access::Exclusive`] if the request excludes other requests for the same amount. An
    /// identity with read-only permission never receives that much credit.
    ///
    /// The default is [`Access::Exclusive`], which is always safe and treats every use of the
    /// resource as a write. The result must be monotonic: a larger request never needs less access
    /// than a smaller one. This also applies to a loan that grows through several grants.
    fn access(ask: &Self::Level, capital: &Self::Credit) -> Access {
        let _ = (ask, capital);
        Access::Exclusive
    }

    /// Returns the human-readable name of the mode, such as `read`, that corresponds to the
    /// requested amount `ask`. The default is the name of the type. `rmctl why` and `rmctl show` add
    /// the `Debug` output of the amount.
    fn mode_name(ask: &Self::Level, capital: &Self::Credit) -> &'static str {
        let _ = (ask, capital);
        Self::NAME
    }

    // The hidden items follow. The first ones serve the built-in types.

    /// Whether the type may have a reserved [`ID`](Self::ID).
    #[doc(hidden)]
    const IS_BUILT_IN: bool = false;

    /// The amounts that take turns on the fast path, in place of [`shared`](Self::shared) and
    /// [`exclusive`](Self::exclusive). [`lock_type!`](crate::lock_type) lists the amount of each
    /// mode here.
    #[doc(hidden)]
    const MODE_LEVELS: &'static [Self::Level] = &[];

    /// Whether every request asks for one of a fixed set of lock modes. The shares of such a type
    /// never run out, and its credit has a small encoding.
    #[doc(hidden)]
    const HAS_MODES: bool = false;

    /// Whether the credit is a pool of permits for many nodes. The adaptive policy then lends only
    /// a slice of it even to a sole debtor, and each name has one limit at a time. A domain can
    /// have only one such type.
    #[doc(hidden)]
    const IS_POOL: bool = false;

    /// Returns `true` if other nodes give `label` a meaning on the resource `key`. Requests
    /// [escape](escape_label) such a label if it comes from a user.
    #[doc(hidden)]
    #[inline]
    fn reserves_label(key: &ResourceKey, label: &str) -> bool {
        let _ = (key, label);
        false
    }

    /// Returns the fast path that a handle uses to request the amount `ask`.
    #[doc(hidden)]
    #[inline]
    fn fast_path_for(ask: &Self::Level, capital: &Self::Credit) -> Option<FastPath> {
        if Self::shared(capital)? == *ask {
            return Some(FastPath::Shared);
        }
        (Self::exclusive(capital)? == *ask).then_some(FastPath::Exclusive)
    }

    /// Returns the name that spans, metrics and shutdown reports use for `mode` on `key`. Path locks
    /// exchange two modes on their root.
    #[doc(hidden)]
    #[inline]
    fn reported_mode(_key: &ResourceKey, mode: &'static str) -> &'static str {
        mode
    }

    /// Returns the rights that `ask` needs on the resource `key`. Only path locks need more than
    /// [`access`](Self::access) can express.
    #[doc(hidden)]
    #[inline]
    fn needed_rights(
        _key: &ResourceKey,
        ask: &Self::Level,
        capital: &Self::Credit,
    ) -> NeededRights {
        Self::access(ask, capital).into()
    }

    // The following methods generalize the ones above for conflict tables, which can have several
    // class groups and can be declared at run time.

    /// Returns the classes that a request needs.
    #[doc(hidden)]
    #[inline]
    fn classes_of(ask: &Self::Level) -> Classes {
        Classes::of(Self::class_of(ask))
    }

    /// Returns `level`, which has no classes, with the given classes.
    #[doc(hidden)]
    #[inline]
    fn in_classes(level: Self::Level, classes: Classes) -> Self::Level {
        match classes.only() {
            Some(class) => Self::in_class(level, class),
            None => level,
        }
    }

    /// Returns the class groups of which `credit` has some part.
    #[doc(hidden)]
    #[inline]
    fn class_groups(credit: &Self::Credit, capital: &Self::Credit) -> ClassMask {
        let all = Self::classified_credit(capital);
        match !all.is_empty() && !credit.restrict(&all).is_empty() {
            true => Classes::ONLY_GROUP,
            false => 0,
        }
    }

    /// Returns all credit of the class groups that have a bit in `groups`.
    #[doc(hidden)]
    #[inline]
    fn group_credit(groups: ClassMask, capital: &Self::Credit) -> Self::Credit {
        match groups & Classes::ONLY_GROUP {
            0 => Self::Credit::empty(),
            _ => Self::classified_credit(capital),
        }
    }

    /// Returns the layout of a conflict table.
    #[doc(hidden)]
    #[inline]
    fn layout(_capital: &Self::Credit) -> Option<&'static Layout<'static>> {
        None
    }

    /// Returns the ID and the name of the type. Generic code must use these instead of
    /// [`ID`](Self::ID) and [`NAME`](Self::NAME).
    #[doc(hidden)]
    #[inline]
    fn identity(_capital: &Self::Credit) -> (TypeId, &'static str) {
        (Self::ID, Self::NAME)
    }

    /// Encodes credit for another node.
    #[doc(hidden)]
    #[inline]
    fn encode_credit(credit: &Self::Credit, _capital: &Self::Credit) -> Opaque {
        Opaque::of(credit)
    }

    /// Describes an amount for operators. Returns `None` if the name of its mode says everything.
    #[doc(hidden)]
    fn describe_amount(ask: &Self::Level) -> Option<String> {
        (!Self::HAS_MODES).then(|| format!("{ask:?}"))
    }

    /// Encodes a requested amount for another node.
    #[doc(hidden)]
    #[inline]
    fn encode_level(level: &Self::Level, _capital: &Self::Credit) -> Opaque {
        Opaque::of_level::<Self::Credit, _>(level)
    }
}

/// The lowest ID that is not reserved for built-in types.
#[doc(hidden)]
pub const FIRST_CUSTOM_ID: TypeId = TypeId(1_024);

/// Returns the name of a request's mode for spans, metrics and shutdown reports.
#[inline]
pub(crate) fn reported_mode<T: ResourceType>(
    key: &ResourceKey,
    ask: &T::Level,
    capital: &T::Credit,
) -> &'static str {
    T::reported_mode(key, T::mode_name(ask, capital))
}

/// Describes a request by the name of its mode, or by its amount if a custom type names no mode.
pub(crate) fn describe_mode<T: ResourceType>(
    ask: &T::Level,
    capital: &T::Credit,
) -> Cow<'static, str> {
    let name = T::mode_name(ask, capital);
    if T::ID >= FIRST_CUSTOM_ID && T::layout(capital).is_none() && name == T::NAME {
        return format!("{name} {ask:?}").into();
    }
    name.into()
}

/// Whether lent credit is returned or consumed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "there are no other ways to lend")]
pub enum Lending {
    /// The credit is recalled when another request needs it, and is reclaimed if its holder fails.
    Loaned,
    /// The credit is consumable. It is never recalled or returned, and it ceases to exist when its
    /// holder releases it. Credit of a failed debtor is skipped permanently. Use this for unique
    /// identifiers.
    UsedUp,
}

#[expect(non_upper_case_globals, reason = "used like a variant")]
impl Lending {
    /// The standard name of [`UsedUp`](Self::UsedUp), for expressions and patterns.
    pub const Consumable: Self = Self::UsedUp;
}

/// Returns `true` if an amount of the type may be too large for one message. Credit that is small
/// and has no heap allocation cannot be, so the built-in locks pay nothing for the checks.
pub(crate) const fn has_growing_credit<T: ResourceType>() -> bool {
    let may_be_large = core::mem::needs_drop::<T::Credit>() || size_of::<T::Credit>() > 1024;
    may_be_large && !T::HAS_MODES
}

/// Escapes a user's label if the type [reserves](ResourceType::reserves_label) it on the resource
/// `key`.
#[doc(hidden)]
#[inline]
pub fn escape_label<T: ResourceType>(key: &ResourceKey, label: &mut String) {
    // Other nodes see only the truncated label.
    if T::reserves_label(key, crate::id::cut(label)) {
        *label = crate::id::escape_reserved(label);
    }
}
