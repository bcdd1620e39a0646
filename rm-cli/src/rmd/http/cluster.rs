//! Cluster-wide data for the status page: the resources, the longest waits, and why a request is
//! waiting.
//!
//! A member knows only the resources that it serves, and queries the other members over its
//! existing sessions. Members that do not respond are listed in `silent`, and their resources are
//! missing from the result. The other members see this server as the caller, and apply their access
//! rules accordingly.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use rm_core::access::Target;
use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{Answer, NodeState, Query, Summary, TOP_MAX};
use rm_core::resource::ResourceType as _;
use rm_rwlock::RwLockType;
use serde::Serialize;

use super::HttpState;
use super::blockers::{self, Front};
use super::handlers::{self, run_blocking};
use super::query::{BadField, QueryFields};
use super::reply::{Handled, HttpReply};
use super::visibility::Visibility;
use crate::io::exit::Failure;
use crate::io::output::{hex, readable};
use crate::remote::activity::{Activity, Wanted};
use crate::remote::contact::without_creditors_view;
use crate::remote::keys::{ResourceId, path_spelling};
use crate::remote::servers::{Scope, Servers};
use crate::report::contended::Contention;
use crate::report::long_wait::TopWaitLine;
use crate::report::resource::ShowLine;
use crate::report::why::explanation::Explanation;
use crate::report::why::graph::Graph;
use crate::report::why::group::GroupLine;
use crate::report::why::subject::Subject;
use crate::report::why::survey::{Survey, Surveyed, Verdict, describe_cover};
use crate::report::why::{WhyLine, render};

/// Default number of waiting requests in a response.
const WAITS: u32 = 50;

/// Time after which no further shard of a group is checked. The page waits twice as long.
const GROUP_SURVEY_TIME: Duration = Duration::from_secs(3);

/// The response of `/waits`.
#[derive(Serialize)]
struct WaitsAnswer {
    /// The requests that have waited longest, longest first.
    waits: Vec<WaitRow>,
    /// The field `holders` sets the number of contended locks.
    #[serde(flatten)]
    contention: Contention,
    /// The number of waiting requests that are not listed.
    omitted: u64,
    /// The members that did not respond.
    silent: Vec<String>,
    /// Reasons why requests may be missing.
    doubts: Vec<String>,
}

#[derive(Serialize)]
struct WaitRow {
    #[serde(flatten)]
    wait: TopWaitLine,
    type_id: u32,
    /// The server that serves the resource.
    server: String,
}

/// The response of `/resource`.
#[derive(Serialize)]
struct ResourceResponse {
    #[serde(flatten)]
    resource: ShowLine,
    type_id: u32,
    /// The blockers of each waiting entry, in the order in which the entries will be served.
    fronts: Vec<Front>,
}

/// The response of `/why`.
#[derive(Serialize)]
struct WhyAnswer {
    #[serde(flatten)]
    why: WhyLine,
    type_id: u32,
    /// A sentence that explains why the newest request is waiting, or null if no request is
    /// waiting.
    chain_text: Option<String>,
    /// The description of each entry of `holders`.
    holder_texts: Vec<Description>,
    /// The description of each entry of `waits`.
    wait_texts: Vec<Description>,
    /// The description of each entry of `standbys`.
    standby_texts: Vec<String>,
    /// The number of permits that are in use, for a semaphore whose holders are known.
    permits_text: Option<String>,
    /// A sentence that names both limits, for a semaphore that waits for another limit.
    other_limit_text: Option<String>,
    /// The description of `group`.
    group_texts: Option<GroupTexts>,
    /// One sentence for each entry of `paths`.
    path_texts: Vec<String>,
    /// The resources that block the lock or its holders, which are worth inspecting next.
    next: Vec<Next>,
    /// The members that did not respond.
    silent: Vec<String>,
}

/// The sentences about a group.
#[derive(Serialize)]
struct GroupTexts {
    summary: String,
    members: Vec<String>,
    problems: Vec<String>,
}

/// The two parts of a sentence about a holder or a request.
#[derive(Serialize)]
struct Description {
    who: String,
    state: String,
}

#[derive(PartialEq, Eq, Serialize)]
struct Next {
    name: String,
    name_hex: String,
    type_id: u32,
}

/// The responsive members of the cluster, and the names of the unresponsive ones.
struct ClusterSnapshot {
    servers: Servers,
    silent: Vec<String>,
}

impl ClusterSnapshot {
    async fn of(state: &HttpState) -> Result<Self, HttpReply> {
        let Answer::Members(members) = state.node.inspect(Query::Members).await else {
            return Err(handlers::silent());
        };

        // Without a view, this server cannot even name the members whose locks it would omit.
        if members.standing == NodeState::Outside {
            return Err(handlers::outside());
        }

        let members = without_creditors_view(*members);
        let (servers, silent) = Servers::of_node(&state.node, &members).await;
        Ok(Self { servers, silent })
    }
}

/// Runs `work` against the whole cluster on a blocking thread.
async fn ask<T: Send + 'static>(
    state: &Arc<HttpState>,
    work: impl AsyncFnOnce(ClusterSnapshot) -> Result<T, Failure> + Send + 'static,
) -> Result<T, HttpReply> {
    let runtime = tokio::runtime::Handle::current();
    let asked = run_blocking(state, &state.cluster_queries, move |state| {
        let snapshot = runtime.block_on(ClusterSnapshot::of(state))?;
        Ok(runtime.block_on(work(snapshot))?)
    });
    asked.await.ok_or_else(handlers::silent)?
}

/// One page of resources.
pub(super) struct Listed {
    /// The resources, sorted by type and name.
    pub(super) resources: Vec<Summary>,
    /// Whether more resources follow.
    pub(super) more: bool,
    /// The members that did not respond.
    pub(super) silent: Vec<String>,
    /// Reasons why resources may be missing.
    pub(super) doubts: Vec<String>,
}

pub(super) async fn list(
    state: &Arc<HttpState>,
    query: Query,
    limit: u32,
) -> Result<Listed, HttpReply> {
    let listed = ask(state, async move |mut all: ClusterSnapshot| {
        let doubts = all.servers.doubts(Scope::Any).await?;
        let (resources, more) = all.servers.list(&query, limit as usize).await?;
        Ok(Listed {
            resources,
            more,
            doubts: all.servers.doubts_since(doubts, Scope::Any).await,
            silent: all.silent,
        })
    });
    listed.await
}

pub(super) async fn waits(state: &Arc<HttpState>, query: Option<&str>) -> Handled {
    let (prefix, limit, holders) = waits_query(query)?;
    let visibility = Visibility::of(&state.node);
    visibility.check_listing()?;

    // Hidden requests can fill the servers' answers, and their number must stay hidden too.
    let shows_all = visibility.shows_all(&prefix);
    let told = ask(state, async move |mut all: ClusterSnapshot| {
        let doubts = all.servers.doubts(Scope::Any).await?;
        let wanted = match holders {
            0 if shows_all => Wanted::Longest { limit },
            _ => Wanted::EachLock { prefix: &prefix },
        };
        let activity = Activity::of(&mut all.servers, &prefix, wanted).await?;
        let mut doubts = all.servers.doubts_since(doubts, Scope::Any).await;
        doubts.extend(activity.doubts);

        let mut omitted = 0_u64;
        let mut waits = Vec::new();
        for view in activity.views {
            if shows_all {
                omitted = omitted.saturating_add(view.omitted);
            }
            let server = view.node;
            waits.extend(view.waits.into_iter().map(|wait| (server.clone(), wait)));
        }
        waits.retain(|(_, wait)| visibility.shows(wait.type_id, &wait.key));
        waits.sort_by_key(|(_, wait)| std::cmp::Reverse(wait.age));
        if waits.is_empty() {
            doubts.extend(path_spelling(&prefix));
        }

        let visible = waits.iter().map(|(_, wait)| wait).collect();
        let contention = Contention::of(&mut all.servers, visible, holders).await;

        let beyond = waits.len().saturating_sub(limit as usize);
        waits.truncate(limit as usize);
        let waits = waits.into_iter().map(|(server, wait)| WaitRow {
            type_id: wait.type_id.0,
            wait: TopWaitLine::from(wait),
            server,
        });
        Ok(WaitsAnswer {
            waits: waits.collect(),
            contention,
            omitted: omitted.saturating_add(beyond as u64),
            silent: all.silent,
            doubts,
        })
    });
    Ok(HttpReply::found(&told.await?))
}

fn waits_query(query: Option<&str>) -> Result<(Vec<u8>, u32, usize), BadField> {
    let fields = QueryFields::parse(query, &["prefix", "limit", "holders"])?;
    let limit = fields.number("limit")?.unwrap_or(WAITS);
    let holders = fields.number("holders")?.unwrap_or(0) as usize;
    Ok((handlers::prefix(&fields)?, limit.clamp(1, TOP_MAX), holders))
}

pub(super) async fn resource(state: &Arc<HttpState>, query: Option<&str>) -> Handled {
    let (type_id, key) = handlers::show_query(query)?;
    Visibility::of(&state.node).check(Target::Resource(type_id, &key))?;

    // An unresponsive member must not delay the answer if this server knows a holder.
    let name = key.clone();
    let view = match handlers::ask(state, Query::Show { type_id, key }).await {
        Some(Answer::Show(Some(view))) if Graph::new(view.clone()).is_held() => Some(view),
        _ => {
            let observe = async move |mut all: ClusterSnapshot| {
                all.servers.ignore_upstream();
                Survey::of(&mut all.servers, &Subject::exactly(type_id, &name)).await
            };
            let survey = ask(state, observe).await?;
            if let Some(doubt) = survey.doubts.first().filter(|_| !survey.is_held()) {
                return Err(Failure::unavailable(doubt).into());
            }
            let mut resources = survey.resources.into_iter();
            resources.find_map(|resource| resource.view)
        }
    };

    let Some(view) = view else {
        let error = "no holder, cache or request of exactly this resource is known here";
        let hint = "see /why and /resources; percent-encode each special byte of a name";
        return Err(HttpReply::refuse(StatusCode::NOT_FOUND, error, hint));
    };

    Ok(HttpReply::found(&ResourceResponse {
        resource: ShowLine::from(&view),
        type_id: view.type_id.0,
        fronts: blockers::of(view),
    }))
}

pub(super) async fn why(state: &Arc<HttpState>, query: Option<&str>) -> Handled {
    let (type_id, key) = handlers::show_query(query)?;
    let visibility = Visibility::of(&state.node);
    visibility.check(Target::Resource(type_id, &key))?;
    let told = ask(state, async move |mut all: ClusterSnapshot| {
        let subject = Subject::named(&key, Some(type_id));
        let is_visible = |it: &ResourceId| visibility.shows(it.type_id, &it.key);
        let survey = Survey::of_visible(&mut all.servers, &subject, &is_visible).await?;
        let (mut resource, others) = split(survey, &subject);
        resource.graph.type_id = type_id;

        let mut explanation = Explanation::of(&mut all.servers, resource).await?;
        explanation.paths.retain(|path| {
            let mut waits = path.links.iter().map(|link| &link.wait);
            waits.all(|wait| visibility.shows(wait.type_id, &wait.key))
        });
        (explanation.other_limit).take_if(|key| !visibility.shows(type_id, key));
        (explanation.blocking_paths).retain(|key| visibility.shows(type_id, key));

        let is_visible = |key: &ResourceKey| visibility.shows(type_id, key);
        let group = match type_id {
            RwLockType::ID => {
                GroupLine::of(&mut all.servers, &key, &is_visible, GROUP_SURVEY_TIME).await?
            }
            _ => None,
        };
        Ok(WhyAnswer::new(&explanation, &others, group, all.silent))
    });
    Ok(HttpReply::found(&told.await?))
}

/// Selects the resource that `/why` describes, and gives it the verdict of the whole lock. Also
/// returns the other resources that are not free, which its doubts mention.
fn split(mut survey: Survey, subject: &Subject) -> (Surveyed, Vec<Graph>) {
    let verdict = survey.verdict().clone();
    let unreported = survey.unreported(&subject.name);

    // A semaphore can have several keys, of which a busy one matters most.
    (survey.resources).sort_by_key(|it| !matches!(it.verdict, Verdict::Busy));
    let own = (survey.resources.iter()).position(|it| !subject.is_below(&it.graph));
    let mut own = own.map_or(unreported, |place| survey.resources.remove(place));
    own.verdict = verdict;

    (survey.resources).retain(|it| !matches!(it.verdict, Verdict::Free(_)));
    let others = Vec::from_iter(survey.resources.into_iter().map(|it| it.graph));
    for other in &others {
        own.graph.doubts.push(match subject.is_below(other) {
            true => describe_cover(&subject.name, &other.key),
            false => format!("'{}' is a separate lock", readable(other.key.as_bytes())),
        });
    }
    (own, others)
}

impl WhyAnswer {
    fn new(
        explanation: &Explanation,
        others: &[Graph],
        group: Option<GroupLine>,
        silent: Vec<String>,
    ) -> Self {
        let Explanation { graph, paths, .. } = explanation;
        let youngest = graph.waits.len().checked_sub(1);

        let mut next = Vec::from_iter(others.iter().map(|it| Next::new(it.type_id, &it.key)));
        let other_limit = explanation.other_limit.iter();
        next.extend(other_limit.map(|key| Next::new(graph.type_id, key)));
        next.dedup();
        for link in paths.iter().flat_map(|path| &path.links) {
            let name = Next::new(link.wait.type_id, &link.wait.key);
            let is_itself = (link.wait.type_id, &link.wait.key) == (graph.type_id, &graph.key);
            if !is_itself && !next.contains(&name) {
                next.push(name);
            }
        }

        let holder_texts = graph.holders.iter().map(|holder| Description {
            who: render::of_holder(holder),
            state: render::holder_state(graph.type_id, holder),
        });
        let wait_texts = graph.waits.iter().map(|wait| Description {
            who: render::of_wait(wait),
            state: render::wait_state(graph.type_id, wait),
        });

        let chain = youngest.map(|youngest| render::describe_chain(graph, youngest));
        let group_texts = group.as_ref().map(|group| GroupTexts {
            summary: group.summary(),
            members: group.member_texts(),
            problems: group.problems(),
        });
        let mut why = WhyLine::new(explanation, youngest);
        why.group = group;

        Self {
            why,
            type_id: graph.type_id.0,
            chain_text: render::describe_other_limit(explanation).or(chain),
            holder_texts: holder_texts.collect(),
            wait_texts: wait_texts.collect(),
            standby_texts: graph
                .standbys
                .iter()
                .map(render::describe_standby)
                .collect(),
            permits_text: render::describe_permits(graph),
            other_limit_text: render::describe_other_limit(explanation),
            group_texts,
            path_texts: paths.iter().map(render::describe_path).collect(),
            next,
            silent,
        }
    }
}

impl Next {
    fn new(type_id: TypeId, key: &ResourceKey) -> Self {
        Self {
            name: readable(key.as_bytes()),
            name_hex: hex(key.as_bytes()),
            type_id: type_id.0,
        }
    }
}
