//! The domain of a client or a node: its limits, and its start.

use std::sync::Arc;
use std::time::Duration;

use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Role};

use crate::context::NodeContext;
use crate::context::types::TypeList;

/// A request whose time is over waits so long, at most, for the server to say who was in the way.
const ANSWER_LIMIT: Duration = Duration::from_millis(100);

/// Limits of a domain, where they are others than those by default.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DomainLimits {
    /// Resources with any state.
    pub(crate) resources_max: Option<usize>,
    /// Resources of one type that exist because one session asked for them.
    pub(crate) session_resources_max: Option<usize>,
    /// Bytes of a value.
    pub(crate) value_bytes_max: Option<usize>,
    /// The largest priority that a request of this process can have.
    pub(crate) priority_max: Option<Duration>,
}

impl DomainLimits {
    /// The settings of a domain that has them.
    pub(crate) fn settings(self, context: &NodeContext) -> DomainSettings {
        let owner = Settings::default()
            .with_party(context.party, &context.name)
            .with_answer_limit(ANSWER_LIMIT);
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

/// Starts the domain of a context, with all its types.
pub(crate) fn start(
    context: &Arc<NodeContext>,
    settings: DomainSettings,
    role: Role,
    types: &TypeList,
) -> Domain {
    let host: Arc<NodeContext> = Arc::clone(context);
    let domain = types.equip(Domain::new(settings, role, host));
    context.serve(&domain);
    domain
}
