//! `rmctl show`: lists the holders, caching nodes and waiting requests of one lock.

use rm_core::id::TypeId;

use crate::args::ShowArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Output, readable};
use crate::remote::servers::Servers;
use crate::remote::similar_names::notice_similar;
use crate::remote::types;
use crate::report::resource::{ShowLine, describe};
use crate::report::why::graph::empty_view;
use crate::report::why::notice_other_types;
use crate::report::why::subject::Subject;
use crate::report::why::survey::{Survey, Surveyed, Verdict};

pub(crate) async fn run(
    endpoints: &[String],
    args: &ShowArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let only = types::resolve(endpoints, args.resource_type.as_deref(), &args.name).await?;
    let mut servers = Servers::open(endpoints, output).await?;
    let survey = observe(&mut servers, args, only, output).await;
    servers.close().await;

    let survey = survey?;
    output.notice_doubts(&survey.doubts);
    survey.notice(output);
    for resource in survey.resources {
        print(resource, output)?;
    }
    Ok(Exit::OK)
}

/// Surveys the lock. Fails if it has no known holder, but the query may have missed its server.
async fn observe(
    servers: &mut Servers,
    args: &ShowArgs,
    only: Option<TypeId>,
    output: Output,
) -> Result<Survey, Failure> {
    let survey = Survey::of(servers, &Subject::named(&args.name, only)).await?;
    if let Verdict::Unknown(doubts) = survey.verdict()
        && !survey.is_held()
        && ((servers.is_partial() && !survey.is_reported()) || servers.is_stale().await?)
    {
        let error = format!("the holders are unknown: {}", doubts.join("; "));
        return Err(Failure::unavailable(error).hint("try again in a few seconds"));
    }

    // The name or the type may be misspelled. The result stands even if these queries fail.
    let of_all_types = match only {
        Some(_) => (Survey::of(servers, &Subject::named(&args.name, None)).await).ok(),
        None => None,
    };
    let of_all_types = of_all_types.as_ref().unwrap_or(&survey);
    notice_other_types(&args.name, of_all_types, only, output);
    if !of_all_types.is_reported() {
        notice_similar(servers, &args.name, output).await;
    }
    Ok(survey)
}

fn print(resource: Surveyed, output: Output) -> Result<(), Failure> {
    let mut view = (resource.view).unwrap_or_else(|| empty_view(&resource.graph.key));
    let name = readable(view.key.as_bytes());
    let text = match &resource.verdict {
        _ if !view.entries.is_empty() => describe(&view),
        Verdict::Free(_) => format!("{name}: no holders, no waiters"),
        Verdict::Busy | Verdict::Unknown(_) => format!("{name}: no known holders"),
    };

    // Without evidence, the list must not look complete.
    if let Verdict::Unknown(_) = resource.verdict {
        view.omitted = view.omitted.max(1);
    }
    output.print(&ShowLine::from(&view), || text)
}
