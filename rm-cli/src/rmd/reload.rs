//! Reloads the settings on SIGHUP. Settings that can change at run time take effect, and the others
//! are logged as requiring a restart. If the new settings are invalid, nothing changes.

use std::convert::Infallible;
use std::ffi::OsString;
use std::sync::Arc;

use rm_node::Node;
use rm_node::internal::{NodeExt as _, task};
#[cfg(feature = "rustls")]
use rm_node::transport::Transport;

use super::lock_types::{self, ResourceTypes};
use super::logs::Logs;
use super::notify;
use super::settings::{DaemonSettings, SettingsError};
use crate::args::in_one_line;
use crate::io::exit::{Exit, Failure};
use crate::io::signals::Signals;

const LOG_TARGET: &str = "rm_net::cli::serve::reload";

/// The state needed to reload the settings.
pub(super) struct Reload {
    pub(super) argv: Vec<OsString>,
    pub(super) logs: Arc<Logs>,
    /// The node's transport, whose certificates are replaced on reload.
    #[cfg(feature = "rustls")]
    pub(super) transport: Transport,
    /// The resource types that the server was started with.
    pub(super) types: ResourceTypes,
    /// The status line to send to the service manager after a reload.
    pub(super) status: String,
}

impl Reload {
    /// Reloads the settings on each signal, for as long as the future is polled. This method is
    /// cancel safe.
    pub(super) async fn reload_on_signals(
        &self,
        node: &Node,
        hangups: &mut Signals,
        settings: &mut DaemonSettings,
    ) -> Infallible {
        loop {
            hangups.next().await;
            notify::reloading();
            match self.reload(node, settings).await {
                Ok(newer) => *settings = newer,
                Err(failure) => {
                    let hint = failure.hint.as_deref().unwrap_or_default();
                    tracing::error!(target: LOG_TARGET, error = %failure.error, hint, "reload failed; the settings are unchanged");
                }
            }
            notify::ready(&self.status);
        }
    }

    /// Loads the settings and applies those that can change at run time. All settings are validated
    /// before any is applied.
    async fn reload(
        &self,
        node: &Node,
        settings: &DaemonSettings,
    ) -> Result<DaemonSettings, Failure> {
        let newer = DaemonSettings::load(&self.argv).map_err(|refused| match refused {
            SettingsError::Config(failure) => failure,
            SettingsError::Usage(error) => Failure::usage(in_one_line(&error)),
        })?;
        // Also validate the settings that require a restart, or the next restart would fail.
        if lock_types::load(&newer, &self.types.built_in)? != self.types.declared {
            tracing::warn!(target: LOG_TARGET, key = "lock-types", "the changed lock types take effect at the next start");
        }
        let plan = super::checked_plan(&newer, &self.types.all)?;
        // The TLS files may have changed even if their paths have not.
        #[cfg(feature = "rustls")]
        if let Some(tls) = self.transport.tls_config() {
            tls.reload().map_err(Failure::config)?;
        }
        plan.remark();
        let keeps_rules = plan.rules.is_open() && node.has_rules();
        let changes_rules = !keeps_rules && *node.rules() != plan.rules;
        if keeps_rules {
            // An accidentally deleted line must not give all clients full access.
            tracing::warn!(
                target: LOG_TARGET,
                key = "rules",
                "no rules file is configured any more; the previous rules stay in effect \
                 until the next start"
            );
        } else {
            if changes_rules {
                tracing::info!(target: LOG_TARGET, "the access rules have changed");
            }
            let node = node.clone();
            // Applying the rules checks every resource, so do it on another thread to keep handling
            // signals.
            let enforced = task::spawn_blocking(move || node.set_rules(plan.rules)).await;
            enforced.map_err(|error| Failure::new(Exit::SYSTEM, error.to_string()))?;
        }
        if newer.args.log != settings.args.log {
            self.logs.change(&newer.args.log)?;
        }
        let changes = log_changes(settings, &newer) + usize::from(changes_rules);
        tracing::info!(target: LOG_TARGET, changes, "settings reloaded");
        Ok(newer)
    }
}

/// Logs the settings that have changed, and which of them require a restart. Returns their number.
fn log_changes(settings: &DaemonSettings, newer: &DaemonSettings) -> usize {
    let mut changes = 0;
    for told in settings.changed(newer) {
        changes += 1;
        let value = told.value.as_deref().unwrap_or("unset");
        if told.is_live() {
            tracing::info!(target: LOG_TARGET, key = told.key, value, source = %told.source, "changed");
        } else {
            tracing::warn!(target: LOG_TARGET, key = told.key, value, source = %told.source, "change takes effect at the next start");
        }
    }
    changes
}
