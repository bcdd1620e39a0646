//! The check that keeps a standalone server off the data directory of a running cluster's member.

use std::sync::Arc;
use std::time::Duration;

use rm_core::inspect::{Answer, NodeRole, Query};
use rm_core::view::View;
use rm_process::FixedPath;

use crate::context::NodeContext;
use crate::data_dir::recorded_cluster;
use crate::error::StartError;
use crate::operator::Operator;
use crate::sys::task;
use crate::transport::{Address, Transport};
use crate::upstream::view_query::{ask_each, ask_for_view};

/// How long to wait for the members that the data directory records.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Fails if `dir` records a cluster, and a member of that cluster answers. `own` has the addresses
/// on which this server listens.
pub(super) async fn check_stopped(
    context: &Arc<NodeContext>,
    transport: &Transport,
    dir: &FixedPath,
    own: &[Address],
) -> Result<(), StartError> {
    let path = dir.resolved().to_owned();
    let recorded = task::spawn_blocking(move || recorded_cluster(&path)).await;
    // Opening the directory reports a file that cannot be read.
    let Ok(Ok(Some(mut cluster))) = recorded else {
        return Ok(());
    };

    // This server does not accept connections yet, so a query to itself would time out.
    let own: Vec<_> = own.iter().map(Address::to_string).collect();
    cluster.addresses.retain(|address| !own.contains(address));

    let seen = cluster.seen;
    let ask = |address: String| {
        let (context, transport) = (Arc::clone(context), transport.clone());
        async move {
            let view = view_at(&context, &transport, &address).await?;
            seen.is_of_same_service(&view).then_some(address)
        }
    };
    match ask_each(&cluster.addresses, TIMEOUT, ask).await.pop() {
        Some(member) => Err(StartError::DataDirOfRunningCluster {
            path: dir.given().to_owned(),
            member,
        }),
        None => Ok(()),
    }
}

/// Returns the view of the server at `address`, even if the server is suspended.
async fn view_at(context: &NodeContext, transport: &Transport, address: &str) -> Option<Arc<View>> {
    if let Some(view) = ask_for_view(context, transport, address).await.ok()? {
        return Some(view);
    }

    // A suspended member resumes when etcd is back, but shows its view only to operators.
    let operator = Operator::connect_over(transport, address, TIMEOUT).await;
    let mut operator = operator.ok()?;
    let answer = operator.ask(Query::Members).await;
    operator.close().await;
    match answer {
        Ok(Answer::Members(members)) if members.role != NodeRole::Relay => members.view,
        _ => None,
    }
}
