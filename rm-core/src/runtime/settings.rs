//! A domain's settings, and the role that determines where its credit comes from.

use core::time::Duration;
use std::collections::BTreeMap;

use crate::id::{PeerId, TypeId};
use crate::owner::Settings;
use crate::policy::Policy;

/// A pseudo debtor. After a restart, all credit that the previous process may have lent is
/// recorded as lent to this debtor.
pub const UNKNOWN: PeerId = PeerId(u64::MAX);

/// The settings of a domain.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DomainSettings {
    /// The node's human-readable name.
    pub name: String,
    /// The settings for the state machine (`Owner`) that manages each resource.
    pub owner: Settings,
    /// The maximum time by which a priority can backdate a request. A later request can overtake an
    /// earlier one only if it is made within this time. Defaults to 1 s.
    pub priority_max: Duration,
    /// Lending policies by resource type. An entry overrides the type's own choice for all of its
    /// resources. Empty by default.
    ///
    /// For a type without an entry, [`ResourceType::policy`](crate::resource::ResourceType::policy)
    /// decides. If that returns `None`, the policy in `owner` applies.
    pub policies: BTreeMap<TypeId, Policy>,
    /// Maximum number of resources per type that have state on this node. Requests for further
    /// resources are refused. Defaults to 4,194,304.
    ///
    /// Above three quarters of this limit or the next, the node recalls idle loans. Claims after a
    /// failover may reach twice each limit.
    pub resources_max: usize,
    /// Maximum number of resources per type that one debtor's requests can create on this node. Its
    /// requests for further resources are refused.
    ///
    /// Defaults to 1,048,576 resources. That is four times a debtor's default cache size and a
    /// quarter of `resources_max`, so one debtor cannot crowd out all others.
    pub debtor_resources_max: usize,
    /// How long a debtor keeps unused credit before returning it. With `None`, credit is never
    /// returned for being idle.
    ///
    /// Defaults to 10 minutes. That is long enough for recurring work, and short enough that a
    /// server does not track past readers indefinitely.
    pub idle_time: Option<Duration>,
    /// How long a debtor keeps credit that only one local request has used, if that differs from
    /// `idle_time`. Defaults to `None`.
    #[doc(hidden)]
    pub first_use_time: Option<Duration>,
    /// Maximum number of resources per type that a debtor caches. Beyond this limit, it returns the
    /// credit of the least recently used resources. Defaults to 262,144. At most half of
    /// `resources_max` applies.
    pub cached_max: usize,
    /// Maximum memory per type for a debtor's cached resources, in bytes. It is enforced like
    /// `cached_max`.
    ///
    /// The memory usage is an estimate that excludes names longer than 23 bytes and memory
    /// allocated by the credit itself. Defaults to 256 MiB.
    pub cached_bytes_max: usize,
    /// Approximate number of resources per batch, for operations on a large number of resources.
    /// Batches run 10 ms apart. Defaults to 4,096.
    pub batch: usize,
}

impl DomainSettings {
    /// The `first_use_time` of clients and relays.
    #[doc(hidden)]
    pub const FIRST_USE_TIME: Duration = Duration::from_secs(2);

    /// Creates the default settings for the node `name`.
    #[must_use]
    pub fn new(name: &str, owner: Settings) -> Self {
        Self {
            name: name.into(),
            owner,
            priority_max: Duration::from_secs(1),
            policies: BTreeMap::new(),
            resources_max: 1 << 22,
            debtor_resources_max: 1 << 20,
            idle_time: Some(Duration::from_secs(10 * 60)),
            first_use_time: None,
            cached_max: 1 << 18,
            cached_bytes_max: 256 << 20,
            batch: 1 << 12,
        }
    }

    /// Sets a policy for all resources of a type.
    #[must_use]
    pub fn with_policy_of(mut self, type_id: TypeId, policy: Policy) -> Self {
        self.policies.insert(type_id, policy);
        self
    }
}

/// The source of a domain's credit. A domain in either role can have debtors of its own. A domain
/// that both borrows and lends is a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// The domain borrows from a creditor while it has a session with one.
    Debtor,
    /// The domain is the root of every resource.
    Root {
        /// The epoch in which the root lends.
        epoch: u32,
        /// Whether loans from a previous process incarnation may still exist. If so, all credit
        /// counts as lent until [`Driver::end_grace`](crate::driver::Driver::end_grace) is called.
        grace: bool,
    },
}
