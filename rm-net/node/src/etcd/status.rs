//! Reports etcd's status to operators: whether it is reachable, the latest error, and any health
//! warnings.
//!
//! This information is only diagnostic. Every endpoint is checked once per [`CHECK_EVERY`], whether
//! or not it is in use.

use std::sync::Arc;
use std::time::Duration;

use rm_core::inspect::{CoordinatorView, WARNINGS_MAX};
use tokio::sync::watch;

use super::config::EtcdConfig;
use super::driver::EtcdCoordinator;
use super::health::EndpointHealth;
use super::state::State;
use crate::context::operator_state::OperatorState;
use crate::context::warning_kind::ETCD_SERVER_LOST;
use crate::error::etcd::CoordinatorError;

const LOG_TARGET: &str = "rm_net::etcd::status";

/// The interval between checks of each endpoint. The doctor misses a lost etcd server for this long.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The interval between checks while an endpoint is failing, so that its warning clears soon after
/// it recovers.
const RECHECK_AFTER: Duration = Duration::from_secs(5);

const PROMISES_INACTIVE: &str = "member promises are not in effect: the cluster needs at least two \
     members, and all members need --member-promises";

/// Publishes etcd's status for operators until the coordination driver stops.
pub(crate) async fn tell(
    config: EtcdConfig,
    mut states: watch::Receiver<State>,
    operators: Arc<OperatorState>,
) {
    let mut view = CoordinatorView {
        kind: "etcd".into(),
        ..CoordinatorView::default()
    };
    let mut next_check = Box::pin(check_after(&config, Duration::ZERO));
    states.mark_changed();

    loop {
        tokio::select! {
            changed = states.changed() => {
                if changed.is_err() {
                    return;
                }
                let state = states.borrow_and_update();
                if state.connected && !view.is_connected {
                    next_check.set(check_after(&config, Duration::ZERO));
                }
                view.is_connected = state.connected;

                let name_conflict = name_conflict(&state);
                if let Some(why) = name_conflict.as_ref().filter(|why| **why != view.last_error) {
                    tracing::warn!(target: LOG_TARGET, why, "not a member yet");
                }
                let problem = state.problem.as_ref().map(ToString::to_string);
                view.last_error = name_conflict.or(problem).unwrap_or_default();
            }
            report = &mut next_check => {
                let pause = match report.iter().all(|(_, health)| health.is_ok()) {
                    true => CHECK_EVERY,
                    false => RECHECK_AFTER,
                };
                next_check.set(check_after(&config, pause));
                summarize(report, &mut view);
            }
        }

        let mut view = view.clone();
        let state = states.borrow().clone();
        if config.wants_promises && state.good_until.is_some() && !state.has_promises {
            view.warnings.insert(0, PROMISES_INACTIVE.into());
            view.warnings.truncate(WARNINGS_MAX);
        }
        operators.set_coordinator(view);
    }
}

/// Returns an error message if this node cannot join because another member has its name.
fn name_conflict(state: &State) -> Option<String> {
    let reg = state.waits_for?;
    let members = state.view.as_ref()?.members();
    let member = members.iter().find(|member| member.reg == reg)?;
    let (name, address) = (String::from_utf8_lossy(&member.name), &member.address);
    if *address == state.address {
        return Some(format!(
            "the previous run of '{name}' is still registered: this server joins when that registration \
             expires, in a few seconds"
        ));
    }
    Some(format!(
        "the name '{name}' is taken by the member at {address}: if that is another server, \
         give this one a different --name; if it was this server before a restart, wait \
         until its lease expires"
    ))
}

/// The result of checking each endpoint.
type EndpointReport = Vec<(String, Result<EndpointHealth, CoordinatorError>)>;

async fn check_after(config: &EtcdConfig, pause: Duration) -> EndpointReport {
    tokio::time::sleep(pause).await;
    EtcdCoordinator::check(config).await
}

/// Records the highest latency, and the versions and warnings of all endpoints. An endpoint that
/// denies the status request adds an empty version to the list, which the doctor reports.
fn summarize(report: EndpointReport, view: &mut CoordinatorView) {
    view.warnings.clear();
    view.latency = Duration::ZERO;

    let mut versions = Vec::new();
    let is_available = report.iter().any(|(_, health)| health.is_ok());
    let prefix = if is_available { ETCD_SERVER_LOST } else { "" };
    for (endpoint, health) in report {
        match health {
            Ok(health) => {
                view.latency = view.latency.max(health.latency);
                let warnings = health.warnings.iter();
                view.warnings
                    .extend(warnings.map(|warning| format!("{endpoint}: {warning}")));
                versions.push(health.version);
            }
            Err(error) => view.warnings.push(format!("{prefix}{endpoint}: {error}")),
        }
    }

    versions.sort();
    versions.dedup();
    view.version = versions.join(", ");
    view.warnings.truncate(WARNINGS_MAX);
}

#[cfg(test)]
mod tests {
    use rm_core::view::{Member, MemberState, View};

    use super::*;

    #[test]
    fn denied_status_appears_as_an_empty_version() {
        let endpoint = |version: &str| {
            let health = EndpointHealth {
                endpoint: "h:1".into(),
                version: version.into(),
                latency: Duration::from_millis(1),
                warnings: Vec::new(),
            };
            (health.endpoint.clone(), Ok(health))
        };
        let mut view = CoordinatorView::default();
        summarize(vec![endpoint("3.5.32"), endpoint("")], &mut view);
        assert_eq!(view.version, ", 3.5.32");
        assert!(!view.latency.is_zero());
    }

    #[test]
    fn name_conflict_is_reported_with_the_other_address() {
        let member = Member {
            name: b"a".into(),
            reg: 7,
            address: "10.0.0.1:7600".into(),
            state: MemberState::Full,
            weight: 1,
        };
        let view = View::new(1, Duration::from_secs(3), vec![member]).expect("a view");
        let state = |waits_for| State {
            view: Some(Arc::new(view.clone())),
            waits_for,
            ..State::default()
        };
        let told = name_conflict(&state(Some(7))).expect("the name is taken");
        assert!(told.contains("'a' is taken by the member at 10.0.0.1:7600"));
        assert!(told.contains("--name"));
        assert_eq!(name_conflict(&state(None)), None);

        let address = "10.0.0.1:7600".into();
        let restarted = State {
            address,
            ..state(Some(7))
        };
        let told = name_conflict(&restarted).expect("the node must wait");
        assert!(told.contains("previous run") && !told.contains("--name"));
    }
}
