//! Configures and creates the domain (the set of resources) of a client or node.

use std::sync::Arc;
use std::time::Duration;

use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Role};

use crate::context::NodeContext;
use crate::context::types::TypeList;

/// Maximum time that a `try` request waits for peers. Servers also cap it at an eighth of the
/// lease.
pub(crate) const TRY_LIMIT: Duration = Duration::from_secs(1);

/// Overrides for a domain's default limits.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DomainLimits {
    /// Maximum number of resources that have any state.
    pub(crate) resources_max: Option<usize>,
    /// Maximum number of resources of one type that may be created on behalf of a single session.
    pub(crate) session_resources_max: Option<usize>,
    /// Maximum size of a value in bytes.
    pub(crate) value_bytes_max: Option<usize>,
    /// Maximum priority of a request from this process.
    pub(crate) priority_max: Option<Duration>,
}

impl DomainLimits {
    /// Returns domain settings with these limits applied.
    pub(crate) fn settings(self, context: &NodeContext) -> DomainSettings {
        let owner = Settings::default().with_incarnation(context.incarnation, &context.name);
        let mut settings = DomainSettings::new(&context.name, owner);
        settings.resources_max = self.resources_max.unwrap_or(settings.resources_max);
        settings.debtor_resources_max = self
            .session_resources_max
            .unwrap_or(settings.debtor_resources_max);
        settings.priority_max = self.priority_max.unwrap_or(settings.priority_max);
        let owner = &mut settings.owner;
        owner.value_bytes_max = self.value_bytes_max.unwrap_or(owner.value_bytes_max);
        settings
    }
}

/// Creates the domain for `context` and registers all `types` with it.
pub(crate) fn start(
    context: &Arc<NodeContext>,
    settings: DomainSettings,
    role: Role,
    types: &TypeList,
) -> Domain {
    let host: Arc<NodeContext> = Arc::clone(context);
    start_with_host(context, Domain::new(settings, role, host), types)
}

/// Like [`start`], for a domain whose host wraps `context`.
pub(crate) fn start_with_host(context: &NodeContext, domain: Domain, types: &TypeList) -> Domain {
    let domain = types.equip(domain);
    context.serve(&domain);
    domain
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::executor::{Executor, Threads};

    /// The checkers start from the defaults, and `check_domain_settings` limits their changes.
    #[test]
    fn nodes_have_the_settings_that_the_checkers_use() {
        let context = NodeContext::new("node", Executor::for_standalone(Threads::Own));
        let owner = Settings::default().with_incarnation(context.incarnation, &context.name);
        assert_eq!(owner.try_limit, TRY_LIMIT);

        let defaults = DomainSettings::new(&context.name, owner);
        assert_eq!(DomainLimits::default().settings(&context), defaults);
    }
}
