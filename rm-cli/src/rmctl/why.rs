//! `rmctl why`: shows which requests wait for which holders, and what an operator can do about it.
//!
//! The command queries the servers and, through them, the holders' nodes. The result therefore
//! combines states from slightly different times. If no request is waiting, the command shows the
//! holders. For a group, it shows the members and their shards.

use std::time::Duration;

use crate::args::WhyArgs;
use crate::io::exit::{Exit, Failure};
use crate::io::output::Output;
use crate::remote::servers::Servers;
use crate::remote::similar_names::notice_similar;
use crate::report::why::explanation::Explanation;
use crate::report::why::graph::{Graph, GraphWait};
use crate::report::why::group::GroupLine;
use crate::report::why::layout::Section;
use crate::report::why::subject::Subject;
use crate::report::why::survey::Survey;
use crate::report::why::{WhyLine, layout, notice_other_types};

/// Time after which no further shard of a group is checked.
const GROUP_SURVEY_TIME: Duration = Duration::from_secs(5);

pub(crate) async fn run(
    endpoints: &[String],
    args: &WhyArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let mut servers = Servers::open(endpoints, output).await?;
    let done = explain(&mut servers, args, output).await;
    servers.close().await;
    done
}

async fn explain(servers: &mut Servers, args: &WhyArgs, output: Output) -> Result<Exit, Failure> {
    let survey = Survey::of(servers, &Subject::named(&args.name, None)).await?;
    let mut group = GroupLine::of(servers, &args.name, &|_| true, GROUP_SURVEY_TIME).await?;
    let is_lock = survey.is_reported();
    if !is_lock && group.is_none() {
        notice_similar(servers, &args.name, output).await;
    }
    notice_other_types(&args.name, &survey, None, output);
    survey.notice(output);

    // The request that `--for` selects waits for only one of the resources.
    let wanted = args.r#for.as_deref();
    let mut graphs = survey.resources.iter().map(|resource| &resource.graph);
    if let Some(wanted) = wanted
        && graphs.all(|graph| whose(graph, Some(wanted)).is_none())
    {
        let error = format!("no listed request has '{wanted}' in its node name or label");
        return Err(Failure::new(Exit::NOT_DONE, error).hint("omit --for to see the queue"));
    }

    let explanations = Explanation::of_each(servers, survey).await?;
    let sections = explanations.iter().map(|explanation| Section {
        explanation,
        traced: wanted.and(whose(&explanation.graph, wanted)),
    });
    let texts = layout::describe(&Vec::from_iter(sections));

    for (explanation, text) in explanations.iter().zip(texts) {
        let mut line = WhyLine::new(explanation, whose(&explanation.graph, wanted));
        line.group = group.take();
        let text = match &line.group {
            Some(group) if is_lock => format!("{}\n\n{text}", group.describe(&args.name)),
            Some(group) => group.describe(&args.name),
            None => text,
        };
        output.print(&line, || text)?;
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
