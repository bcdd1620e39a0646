//! `rmd --confirm-stopped`: records in etcd that no member is running without contact with etcd.
//!
//! The command first queries the members of the stored view, and refuses if one of them contradicts
//! the confirmation. A member that does not answer proves nothing, so the operator stays
//! responsible for it.

use std::time::Duration;

use rm_core::inspect::NodeRole;
use rm_node::etcd::{CoordinatorError, EtcdConfig};
use rm_node::internal::task::TaskSet;
use rm_node::transport::Transport;

use super::plan::{Coordinator, transport};
use super::settings::DaemonSettings;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text};
use crate::remote::contact::probe;

/// The timeout for connecting to a member, and for its answer.
const TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(settings: &DaemonSettings, output: Output) -> Result<Exit, Failure> {
    let config = cluster_of(settings, "--confirm-stopped")?;
    // Only the etcd settings are required, so the server's TLS files may be unreadable.
    let transport = transport(settings).unwrap_or_default();
    let running = running_without_etcd(&config, &transport).await;
    if let Some(name) = running.map_err(Failure::unavailable)? {
        let name = escape_text(&name);
        let text =
            format!("cannot confirm: the member '{name}' is granting locks without this etcd");
        let failure = Failure::new(Exit::NOT_DONE, text);
        return Err(failure.hint("restore the members' connection to etcd, or stop them"));
    }
    config
        .confirm_stopped()
        .await
        .map_err(Failure::unavailable)?;
    let text = format!(
        "confirmed for {}: servers that are waiting, or that start within ten minutes, now form \
         the cluster",
        config.prefix()
    );
    output.notice(&text);
    Ok(Exit::OK)
}

/// Returns the etcd settings for the command `flag`, which applies only to a cluster.
pub(super) fn cluster_of(settings: &DaemonSettings, flag: &str) -> Result<EtcdConfig, Failure> {
    let Coordinator::Etcd(config) = Coordinator::of(settings)? else {
        let failure = Failure::config(format!("{flag} applies only to a cluster"));
        return Err(failure.hint("use a member's --config, or its --coordinator and --cluster"));
    };
    Ok(EtcdConfig::clone(&config))
}

/// Returns the name of a member whose membership is valid although it does not follow this etcd.
async fn running_without_etcd(
    config: &EtcdConfig,
    transport: &Transport,
) -> Result<Option<String>, CoordinatorError> {
    let Some(view) = config.stored_view().await? else {
        return Ok(None);
    };
    let mut queries = TaskSet::default();
    for member in view.members() {
        let (transport, member) = (transport.clone(), member.clone());
        queries.spawn(async move {
            let answer = probe(&transport, &member.address, TIMEOUT).await;
            answer.filter(|it| it.role == NodeRole::Member && it.node.as_bytes() == member.name)
        });
    }
    let mut answers = queries.join_all().await.into_iter().flatten();
    // Read the view again, so that only a member of another etcd can have a newer one.
    let stored = config.stored_view().await?.map(|it| it.epoch());
    let running = answers.find(|it| {
        let is_ahead = it.view.as_ref().map(|view| view.epoch()) > stored;
        it.good_for > Some(Duration::ZERO) && (is_ahead || !it.coordinator.is_connected)
    });
    Ok(running.map(|it| it.node))
}
