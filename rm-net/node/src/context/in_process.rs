//! The domain of a node or client that has no sessions, and grants all of its locks itself.

use std::sync::Arc;

use rm_core::driver::Driver;
use rm_core::runtime::{Domain, Role};

use crate::context::domain::{self, DomainLimits, TRY_LIMIT};
use crate::context::runtime_clock::RuntimeClock;
use crate::context::types::TypeList;
use crate::context::{NodeContext, maintenance};
use crate::sys::executor::{Executor, Threads};

/// Creates the domain and its context, and starts their timers.
pub(crate) fn start(types: &TypeList, name: &str, threads: Threads) -> (Arc<NodeContext>, Domain) {
    let context = NodeContext::new(name, Executor::for_standalone(threads));
    context.node_state.set_epoch(1);
    let role = Role::Root {
        epoch: 1,
        grace: false,
    };

    let mut settings = DomainLimits::default().settings(&context);
    settings.owner = settings.owner.with_try_limit(TRY_LIMIT);
    let domain = match RuntimeClock::for_node(&context, threads) {
        Some(clock) => {
            let domain = Domain::new(settings, role, Arc::<RuntimeClock>::clone(&clock));
            let domain = domain::start_with_host(&context, domain, types);
            clock.start_timer();
            domain
        }
        None => domain::start(&context, settings, role, types),
    };
    context.observe_locally(&domain);

    let maintained = Arc::clone(&context);
    maintenance::run(&context, move || {
        if let Some(domain) = maintained
            .domain()
            .filter(|domain| Driver::of(domain).needs_epoch())
        {
            let next = maintained.node_state.epoch() + 1;
            maintained.node_state.set_epoch(next);
            Driver::of(&domain).on_epoch(next);
        }
    });

    (context, domain)
}
