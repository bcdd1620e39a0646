//! The HTTP request handlers. Responses for programs are JSON.
//!
//! The JSON formats are stable. `/status` returns the output of `rmctl status --json`, with the
//! output of `rmctl members --json` in the `cluster` field. `/resources` returns a
//! [`ResourceList`]. Each name appears twice: in human-readable form, and as its exact bytes in
//! hexadecimal.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use hyper::StatusCode;
use rm_core::access::{Forbidden, Target};
use rm_core::id::{ResourceKey, TypeId};
use rm_core::inspect::{Answer, HealthView, MembersView, Query, StatusView};
use rm_node::internal::{NodeExt as _, WarningKind, task};
use serde::Serialize;
use tokio::sync::Semaphore;

use super::metrics::MetricsInput;
use super::process::Usage;
use super::query::{BadField, QueryFields};
use super::reply::{Handled, HttpReply, invalid};
use super::visibility::Visibility;
use super::{HttpState, cluster, ready};
use crate::io::exit::Failure;
use crate::io::output::hex;
use crate::remote::keys::path_spelling;
use crate::remote::root_path;
use crate::remote::servers::doubts;
use crate::remote::target::redact_for_http;
use crate::report::members::MembersLine;
use crate::report::resource::SummaryLine;
use crate::report::rows::{Row, Rows};
use crate::report::status::StatusLine;

/// Maximum number of resources per page. `PAGE` is the default.
const PAGE_MAX: u32 = 500;
const PAGE: u32 = 100;

const RETRY_HINT: &str = "try again in a second";

/// The response of `/status`.
#[derive(Serialize)]
struct StatusResponse {
    #[serde(flatten)]
    status: StatusLine,
    cluster: MembersLine,
    ready: bool,
    /// The reasons why the server is not ready.
    reasons: Vec<String>,
    /// A sentence for each member that has left without a drain, and is still missing.
    lost_members: Vec<String>,
}

/// The response of `/resources`: the resources that have any state, sorted by type and name.
#[derive(Serialize)]
struct ResourceList {
    resources: Vec<ResourceRow>,
    /// The value to pass as `after` to get the next page, or null on the last page.
    next: Option<String>,
    /// The members that did not respond, if the query covered the whole cluster.
    silent: Vec<String>,
    /// Reasons why resources may be missing.
    doubts: Vec<String>,
}

#[derive(Serialize)]
struct ResourceRow {
    #[serde(flatten)]
    summary: SummaryLine,
    type_id: u32,
}

/// Runs `work` on a blocking thread, because totals and lists iterate over all resources. Waits for
/// a permit if too many queries are running. A query keeps its permit until it finishes, even if
/// the caller is canceled.
pub(super) async fn run_blocking<T: Send + 'static>(
    state: &Arc<HttpState>,
    permits: &Arc<Semaphore>,
    work: impl FnOnce(&HttpState) -> T + Send + 'static,
) -> Option<T> {
    let turn = Arc::clone(permits).acquire_owned().await.ok()?;
    let state = Arc::clone(state);
    let done = task::spawn_blocking(move || {
        let _turn = turn;
        work(&state)
    });
    done.await.ok()
}

/// Queries the local node.
pub(super) async fn ask(state: &Arc<HttpState>, query: Query) -> Option<Answer> {
    let runtime = tokio::runtime::Handle::current();
    run_blocking(state, &state.queries, move |state| {
        let answer = runtime.block_on(state.node.inspect(query));
        root_path::rename_modes(redact_for_http(&state.node, answer))
    })
    .await
}

async fn ask_status(state: &Arc<HttpState>) -> Result<StatusView, HttpReply> {
    match ask(state, Query::Status).await {
        Some(Answer::Status(status)) => Ok(status),
        _ => Err(silent()),
    }
}

async fn ask_members(state: &Arc<HttpState>) -> Result<MembersView, HttpReply> {
    match ask(state, Query::Members).await {
        Some(Answer::Members(members)) => Ok(*members),
        _ => Err(silent()),
    }
}

pub(super) fn silent() -> HttpReply {
    let error = "the server is not responding";
    HttpReply::unavailable(error, RETRY_HINT)
}

/// Returns the response of a member that is outside its cluster.
pub(super) fn outside() -> HttpReply {
    let error = "the server is not a member of its cluster";
    HttpReply::unavailable(error, "see /readyz")
}

impl From<Failure> for HttpReply {
    /// Returns the response for a query that a server failed to answer.
    fn from(failure: Failure) -> Self {
        let hint = failure.hint.as_deref().unwrap_or(RETRY_HINT);
        Self::unavailable(&failure.error, hint)
    }
}

impl From<Forbidden> for HttpReply {
    fn from(why: Forbidden) -> Self {
        let hint = "HTTP requests are anonymous: allow `anonymous` to inspect, or use rmctl";
        Self::refuse(StatusCode::FORBIDDEN, &format!("not allowed: {why}"), hint)
    }
}

impl From<BadField> for HttpReply {
    fn from(error: BadField) -> Self {
        let hint = "see docs/reference/http.md";
        invalid(&error.to_string(), hint)
    }
}

fn readiness_of(
    state: &HttpState,
    members: &MembersView,
    health: Option<&HealthView>,
) -> ready::Readiness {
    // Relaxed is enough, because the flag guards no other data.
    let is_stopping = state.is_stopping.load(Ordering::Relaxed);
    let is_granting = state.node.is_granting_member();
    ready::of(members, health, is_stopping, is_granting)
}

/// Returns the node's health report. A node that is not currently a member does not provide one.
async fn ask_health(state: &Arc<HttpState>) -> Option<HealthView> {
    match ask(state, Query::Health).await? {
        Answer::Health(health) => Some(*health),
        _ => None,
    }
}

/// Handles `/healthz`. The server is alive if its runtime makes progress and its internal mutexes
/// can be locked.
pub(super) async fn health(state: &Arc<HttpState>) -> HttpReply {
    if state.liveness.beats().await {
        return HttpReply::text(StatusCode::OK, "alive\n");
    }
    let error = "cannot read the ledgers: an internal mutex is stuck";
    HttpReply::unavailable(error, "restart the server, and report this as a bug")
}

/// Handles `/readyz`. The server is ready if it can currently grant locks.
pub(super) async fn readiness(state: &Arc<HttpState>) -> Handled {
    let members = ask_members(state).await?;
    let health = ask_health(state).await;
    let readiness = readiness_of(state, &members, health.as_ref());
    let status = match readiness.ready {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    Ok(HttpReply::json(status, &readiness))
}

/// Handles `/routez`. Holders must reach a server even while it cannot grant locks, to claim, renew
/// and release theirs. Only a member that is outside its cluster has nothing to offer them.
pub(super) async fn routability(state: &Arc<HttpState>) -> Handled {
    let members = ask_members(state).await?;
    if members.standing == rm_core::inspect::NodeState::Outside {
        return Err(outside());
    }
    Ok(HttpReply::text(StatusCode::OK, "routable\n"))
}

pub(super) async fn metrics(state: &Arc<HttpState>) -> Handled {
    let (status, members) = (ask_status(state).await?, ask_members(state).await?);
    let health = ask_health(state).await;
    let is_ready = readiness_of(state, &members, health.as_ref()).ready;
    let asked = run_blocking(state, &state.queries, move |state| {
        let look = MetricsInput {
            status,
            members,
            health,
            waits: state.node.waits(),
            expiries: state.certificates.expiries(),
            usage: Usage::now(),
            is_ready,
            log_dropped: state.logs.dropped(),
        };
        state.node.publish_metrics();
        state.metrics.render(&look)
    });
    asked.await.map(HttpReply::metrics).ok_or_else(silent)
}

pub(super) async fn status(state: &Arc<HttpState>) -> Handled {
    Visibility::of(&state.node).check(Target::Node)?;
    let (status, members) = (ask_status(state).await?, ask_members(state).await?);
    let address = state.node.local_addr();
    let address = address.map_or_else(String::new, |address| address.to_string());
    let health = ask_health(state).await;
    let readiness = readiness_of(state, &members, health.as_ref());
    let warnings = members.coordinator.warnings.iter();
    let lost_members = warnings.filter(|it| WarningKind::of(it) == WarningKind::MemberLost);
    let whole = StatusResponse {
        status: StatusLine::new(&address, &status),
        cluster: MembersLine::new(&address, &members),
        ready: readiness.ready,
        reasons: readiness.reasons,
        lost_members: lost_members.cloned().collect(),
    };
    Ok(HttpReply::found(&whole))
}

pub(super) async fn resources(state: &Arc<HttpState>, query: Option<&str>) -> Handled {
    let asked = ListQuery::parse(query)?;
    let misspelling = path_spelling(&asked.prefix).filter(|_| asked.after.is_none());
    let (rows, mut page) = visible_page(state, asked).await?;
    page.doubts.extend(misspelling.filter(|_| rows.is_empty()));

    let last = rows.last().filter(|_| page.more).map(|row| &row.last);
    let next = last.map(|(type_id, key)| format!("{}:{}", type_id.0, hex(key.as_bytes())));
    let resources = rows.iter().map(|Row { summary, .. }| ResourceRow {
        summary: SummaryLine::from(summary),
        type_id: summary.type_id.0,
    });
    let list = ResourceList {
        resources: resources.collect(),
        next,
        silent: page.silent,
        doubts: page.doubts,
    };
    Ok(HttpReply::found(&list))
}

/// Returns the rows of the visible resources, and the rest of the last answer. The rows are empty
/// only at the end of the list, so that the cursor names no hidden resource.
async fn visible_page(
    state: &Arc<HttpState>,
    mut asked: ListQuery,
) -> Result<(Vec<Row>, cluster::Listed), HttpReply> {
    let (visibility, limit) = (Visibility::of(&state.node), asked.limit as usize);
    visibility.check_listing()?;

    let (mut converter, mut rows) = (Rows::new(&asked.prefix), Vec::new());
    loop {
        let mut page = match asked.of_all {
            true => cluster::list(state, asked.query(), asked.limit).await?,
            false => own_page(state, asked.query()).await?,
        };
        let last = page.resources.last().filter(|_| page.more);
        asked.after = last.map(|last| (last.type_id, last.key.clone()));
        asked.limit = PAGE_MAX;

        let mut resources = std::mem::take(&mut page.resources);
        resources.retain(|it| visibility.shows(it.type_id, &it.key));
        let has_internal_locks = resources.iter().any(|it| converter.hides(it));
        rows.extend(converter.extend(resources));

        let is_last = asked.after.is_none();
        if is_last {
            rows.extend(converter.finish());
        }
        let needs_more = rows.is_empty() || (has_internal_locks && rows.len() < limit);
        if is_last || !needs_more {
            page.more |= rows.len() > limit;
            rows.truncate(limit);
            return Ok((rows, page));
        }
    }
}

/// Lists the resources of this server.
async fn own_page(state: &Arc<HttpState>, query: Query) -> Result<cluster::Listed, HttpReply> {
    let mut doubts = doubts::of_server(&ask_members(state).await?);
    let Some(Answer::List { resources, more }) = ask(state, query).await else {
        return Err(silent());
    };
    if doubts.is_empty() {
        doubts = doubts::of_server(&ask_members(state).await?);
    }

    Ok(cluster::Listed {
        resources,
        more,
        silent: Vec::new(),
        doubts,
    })
}

/// The query parameters of `/resources`.
#[derive(Debug)]
struct ListQuery {
    prefix: Vec<u8>,
    after: Option<(TypeId, ResourceKey)>,
    limit: u32,
    /// Whether to list the resources of all members instead of only this server's.
    of_all: bool,
}

impl ListQuery {
    fn parse(query: Option<&str>) -> Result<Self, BadField> {
        let fields = QueryFields::parse(query, &["prefix", "after", "limit", "of"])?;
        let bad_cursor = BadField::Value("after", "is not the 'next' value of an earlier response");
        let after = match fields.bytes("after") {
            [] => None,
            after => Some(cursor(after).ok_or(bad_cursor)?),
        };
        let of_all = match fields.bytes("of") {
            b"" | b"server" => false,
            b"cluster" => true,
            _ => return Err(BadField::Value("of", "must be 'server' or 'cluster'")),
        };
        let limit = fields.number("limit")?.unwrap_or(PAGE);
        Ok(Self {
            prefix: prefix(&fields)?,
            after,
            limit: limit.clamp(1, PAGE_MAX),
            of_all,
        })
    }

    fn query(&self) -> Query {
        Query::List {
            prefix: self.prefix.clone(),
            after: self.after.clone(),
            limit: self.limit,
        }
    }
}

/// Returns the `prefix` parameter.
pub(super) fn prefix(fields: &QueryFields) -> Result<Vec<u8>, BadField> {
    let prefix = fields.bytes("prefix");
    // A prefix cannot be longer than the longest name.
    if prefix.len() > rm_core::id::NAME_BYTES_MAX {
        let problem = "is longer than the maximum name length";
        return Err(BadField::Value("prefix", problem));
    }
    Ok(prefix.to_vec())
}

/// Parses a pagination cursor, which is the `next` field of an earlier response, into a type and a
/// name.
fn cursor(text: &[u8]) -> Option<(TypeId, ResourceKey)> {
    let text = std::str::from_utf8(text).ok()?;
    let (type_id, digits) = text.split_once(':')?;
    let key = ResourceKey::new(&hex::decode(digits).ok()?).ok()?;
    Some((TypeId(type_id.parse().ok()?), key))
}

pub(super) fn show_query(query: Option<&str>) -> Result<(TypeId, ResourceKey), BadField> {
    let fields = QueryFields::parse(query, &["type", "name"])?;
    let missing = "is missing: pass the numeric 'type_id' from /resources";
    let type_id = fields
        .number("type")?
        .ok_or(BadField::Value("type", missing))?;
    let key = ResourceKey::new(fields.bytes("name"));
    let key = key.map_err(|_| BadField::Value("name", "must be 1 to 255 bytes long"))?;
    Ok((TypeId(type_id), key))
}

/// Returns the log filter, which can contain the name of a lock.
pub(super) fn log_filter(state: &HttpState) -> Handled {
    Visibility::of(&state.node).check(Target::Node)?;
    Ok(HttpReply::text(StatusCode::OK, state.logs.filter() + "\n"))
}

/// Sets the log filter, until the next change or restart.
pub(super) fn change_log(state: &HttpState, body: &[u8]) -> HttpReply {
    let Ok(filter) = std::str::from_utf8(body) else {
        let error = "the request body is not valid UTF-8";
        return invalid(error, "send a log filter such as info");
    };
    let filter = filter.trim();
    let before = state.logs.filter();
    match state.logs.change(filter) {
        Ok(()) => {
            // This is an operator command, so it goes to the audit log regardless of the filter.
            tracing::warn!(target: "rm::audit", before, filter, "log filter changed over HTTP");
            HttpReply::text(StatusCode::OK, state.logs.filter() + "\n")
        }
        Err(failure) => {
            let hint = failure.hint.as_deref().unwrap_or_default();
            invalid(&failure.error, hint)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cursor_accepts_any_name_and_rejects_malformed_input() {
        let found = cursor(b"7:61ff");
        assert_eq!(
            found,
            Some((TypeId(7), ResourceKey::new(b"a\xff").unwrap()))
        );
        for bad in [
            "",
            "7",
            "7:",
            "7:6",
            "7:6g",
            "x:61",
            "-1:61",
            "7:+1",
            "4294967296:61",
        ] {
            assert_eq!(cursor(bad.as_bytes()), None, "{bad}");
        }
        assert_eq!(cursor(&[0xff, b':', b'6', b'1']), None);
        assert_eq!(cursor(format!("1:{}", "61".repeat(256)).as_bytes()), None);
    }

    #[test]
    fn list_parameters_are_validated_and_limit_is_clamped() {
        let limit = |query| ListQuery::parse(query).expect("the query is valid").limit;
        assert_eq!(limit(None), PAGE);
        assert_eq!(limit(Some("limit=4000000000")), PAGE_MAX);
        assert_eq!(limit(Some("limit=0")), 1);
        let long = format!("prefix={}", "x".repeat(256));
        assert!(ListQuery::parse(Some(&long)).is_err());
        assert!(ListQuery::parse(Some("of=me")).is_err());
        assert!(show_query(Some("name=x")).is_err());
        assert!(show_query(Some("type=1&name=")).is_err());
    }
}
