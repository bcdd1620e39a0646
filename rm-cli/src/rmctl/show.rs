//! `rmctl show`: lists the holders, caching nodes and waiting requests of one lock.

use super::doctor::services;
use crate::args::ShowArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::remote::servers::Servers;
use crate::remote::similar_names::notice_similar;
use crate::report::resource::{ShowLine, describe, unknown};
use crate::report::why::graph::Graph;
use crate::report::why::{ancestors, is_type, notice_other_types};

pub(crate) async fn run(
    endpoints: &[String],
    args: &ShowArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let mut servers = Servers::open(endpoints, output).await?;
    let views = ancestors::views(&mut servers, &args.name).await;
    if views.as_ref().is_ok_and(Vec::is_empty) {
        if servers.is_partial() {
            let error = "the holders are unknown, because a server is not responding: try again";
            return Err(Failure::new(Exit::UNAVAILABLE, error));
        }
        notice_similar(&mut servers, &args.name, output).await;
    }
    servers.warn_of_caveats(output).await;
    servers.close().await;
    let mut views = views?;
    let mut graphs: Vec<_> = views.iter().cloned().map(Graph::new).collect();
    notice_other_types(&args.name, &graphs, args.resource_type.as_deref(), output);
    if let Some(wanted) = &args.resource_type {
        views.retain(|view| is_type(wanted, view.type_id, &view.type_name));
        graphs.retain(|graph| is_type(wanted, graph.type_id, &graph.type_name));
    }
    ancestors::notice(&args.name, &graphs, output);
    if graphs.iter().all(Graph::is_free) {
        services::notice_second(endpoints, output).await?;
    }
    if views.is_empty() {
        views.push(unknown(&args.name));
    }
    for view in views {
        output.print(&ShowLine::from(&view), || describe(&view))?;
    }
    Ok(Exit::OK)
}
