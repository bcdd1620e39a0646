//! `rmctl show`: lists the holders, caching nodes and waiting requests of one lock.

use super::doctor::services;
use crate::args::{ShowArgs, parse_type};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, escape_text, readable};
use crate::remote::servers::Servers;
use crate::remote::similar_names::notice_similar;
use crate::remote::types;
use crate::report::resource::{ShowLine, describe, unknown};
use crate::report::why::evidence::Observation;
use crate::report::why::graph::Graph;
use crate::report::why::{ancestors, is_type, notice_other_types};

pub(crate) async fn run(
    endpoints: &[String],
    args: &ShowArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let mut servers = Servers::open(endpoints, output).await?;
    let found = observe(endpoints, &mut servers, args, output).await;
    servers.warn_of_caveats(output).await;
    servers.close().await;

    let found = found?;
    let mut graphs: Vec<_> = found.iter().map(|seen| seen.graph.clone()).collect();
    let mut views: Vec<_> = found.into_iter().filter_map(|seen| seen.view).collect();
    let unheld = graphs.iter().filter(|graph| !graph.is_held());
    let doubt = unheld.flat_map(|graph| &graph.doubts).next().cloned();
    if let Some(doubt) = &doubt {
        output.notice(
            "rmctl",
            &format!("incomplete information: {}", escape_text(doubt)),
        );
    }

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
    for mut view in views {
        let mut text = describe(&view);

        // Without evidence, the list must not look complete.
        if doubt.is_some() {
            view.omitted = view.omitted.max(1);
            if view.entries.is_empty() {
                text = format!("{}: no known holders", readable(view.key.as_bytes()));
            }
        }
        output.print(&ShowLine::from(&view), || text)?;
    }
    Ok(Exit::OK)
}

/// Queries the lock. Fails if it seems free, but the query may have missed its server.
async fn observe(
    endpoints: &[String],
    servers: &mut Servers,
    args: &ShowArgs,
    output: Output,
) -> Result<Vec<Observation>, Failure> {
    let unavailable = |cause| {
        let error = format!("the holders are unknown, because {cause}: try again");
        Err(Failure::new(Exit::UNAVAILABLE, error))
    };

    if let Some(wanted) = &args.resource_type {
        let type_id = match parse_type(wanted) {
            Ok(type_id) => Some(type_id),
            Err(_) => types::find(endpoints, wanted)
                .await
                .ok()
                .map(|found| found.id),
        };
        servers.require_visible(type_id, &args.name).await?;
    }

    let found = Observation::of_name(servers, &args.name).await?;
    if !found.iter().any(|seen| seen.graph.is_held()) && servers.is_stale().await? {
        return unavailable("the members are changing");
    }

    if found.iter().all(|seen| seen.view.is_none()) {
        if servers.is_partial() {
            return unavailable("a server is not responding");
        }
        notice_similar(servers, &args.name, output).await;
    }
    Ok(found)
}
