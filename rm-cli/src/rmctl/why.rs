//! `rmctl why`: shows which requests wait for which holders, and what an operator can do about it.
//!
//! The command queries the servers and, through them, the holders' nodes. The result therefore
//! combines states from slightly different times. If no request is waiting, the command shows the
//! holders.

use super::doctor::services;
use crate::args::WhyArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::remote::servers::Servers;
use crate::remote::similar_names::notice_similar;
use crate::report::why::evidence::Observation;
use crate::report::why::graph::{Graph, GraphWait};
use crate::report::why::paths::follow;
use crate::report::why::{WhyLine, ancestors, notice_other_types, render};

pub(crate) async fn run(
    endpoints: &[String],
    args: &WhyArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let mut servers = Servers::open(endpoints, output).await?;
    let done = explain(endpoints, &mut servers, args, output).await;
    servers.close().await;
    done
}

async fn explain(
    endpoints: &[String],
    servers: &mut Servers,
    args: &WhyArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let found = Observation::of_name(servers, &args.name).await?;
    if found.iter().all(|seen| seen.view.is_none()) {
        notice_similar(servers, &args.name, output).await;
    }

    let mut graphs: Vec<_> = found.into_iter().map(|seen| seen.graph).collect();
    notice_other_types(&args.name, &graphs, None, output);
    ancestors::notice(&args.name, &graphs, output);

    // The lock may be held at a second service.
    if graphs.iter().all(Graph::is_free)
        && let Some(doubt) = services::describe_second(endpoints, output).await?
    {
        for graph in &mut graphs {
            graph.doubts.push(doubt.clone());
        }
    }

    // The request that `--for` selects waits for only one of the resources.
    let wanted = args.r#for.as_deref();
    if let Some(wanted) = wanted
        && graphs
            .iter()
            .all(|graph| whose(graph, Some(wanted)).is_none())
    {
        let error = format!("no waiting request has '{wanted}' in its node name or label");
        return Err(
            Failure::new(Exit::NOT_DONE, error).hint("omit --for to see all waiting requests")
        );
    }

    for graph in &graphs {
        let from = whose(graph, wanted);
        let paths = follow(servers, graph).await?;
        output.print(&WhyLine::new(graph, from, &paths), || {
            render::describe(graph, from, &paths)
        })?;
    }
    Ok(Exit::OK)
}

/// Selects the request whose wait chain is shown: the newest request that matches `wanted`. If
/// `wanted` is `None`, selects the newest request overall, since it is last in the queue.
fn whose(graph: &Graph, wanted: Option<&str>) -> Option<usize> {
    let wanted = wanted.unwrap_or_default();
    let is_match = |wait: &GraphWait| wait.node.contains(wanted) || wait.label.contains(wanted);
    graph.waits.iter().rposition(is_match)
}
