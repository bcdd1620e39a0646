//! `GET /v1/writer`, which returns the holder of a write lock.

use std::time::Duration;

use hyper::StatusCode;
use rm_core::access::{Action, Target};
use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_core::runtime::AcquireError;
use rm_node::internal::NodeExt as _;
use rm_rwlock::{RwLockType, Writer};
use serde_json::json;

use super::api::refused;
use super::{ApiCaller, LockApi, identity_of};
use crate::rmd::http::query::QueryFields;
use crate::rmd::http::reply::{Handled, HttpReply, invalid};

/// How long a request waits for a change of writer.
const WATCH_TIME: Duration = Duration::from_secs(25);

struct WriterQuery {
    name: ResourceKey,
    known: KnownWriter,
}

/// The answer that the caller already has.
#[derive(Clone, Copy)]
enum KnownWriter {
    /// The caller wants the current writer immediately.
    Unknown,
    /// The token of the writer, or `None` if the lock has no writer.
    Known(Option<u64>),
}

impl WriterQuery {
    fn parse(query: &str) -> Result<Self, HttpReply> {
        let hint = "use /v1/writer?name=NAME, and add &known=FENCE or &known=none to wait";
        let bad = |error: &dyn ToString| invalid(&error.to_string(), hint);
        let fields = QueryFields::parse(Some(query), &["name", "known"]);
        let fields = fields.map_err(|error| bad(&error))?;

        let name = ResourceKey::new(fields.bytes("name")).map_err(|error| bad(&error))?;
        let known = match &*String::from_utf8_lossy(fields.bytes("known")) {
            "" => KnownWriter::Unknown,
            "none" => KnownWriter::Known(None),
            fence => {
                let fence = fence.parse().map_err(|_| bad(&"`known` is not a token"))?;
                KnownWriter::Known(Some(fence))
            }
        };
        Ok(Self { name, known })
    }
}

impl LockApi {
    pub(super) async fn writer(&self, caller: &ApiCaller, query: Option<&str>) -> Handled {
        let query = query.unwrap_or_default();
        let literal = WriterQuery::parse(query)?;
        let _permit = self.watchers.try_acquire().map_err(|_| {
            let error = "too many requests wait for a writer";
            HttpReply::refuse(StatusCode::TOO_MANY_REQUESTS, error, "try again later")
        })?;
        let writer = self.find_writer(caller, &literal).await?;

        // A plus sign stands for itself, but most query builders write a space that way.
        if writer.is_none() && query.contains('+') {
            let with_spaces = WriterQuery {
                known: KnownWriter::Unknown,
                ..WriterQuery::parse(&query.replace('+', "%20"))?
            };
            if !matches!(self.find_writer(caller, &with_spaces).await, Ok(None)) {
                let hint = "write a space as %20, and a plus sign as %2B";
                return Err(invalid("the plus sign in `name` is ambiguous", hint));
            }
        }

        let writer = writer.map(|writer| {
            json!({"label": writer.label, "node": writer.node, "fence": writer.fence.to_string()})
        });
        Ok(HttpReply::found(&json!({ "writer": writer })))
    }

    async fn find_writer(
        &self,
        caller: &ApiCaller,
        query: &WriterQuery,
    ) -> Result<Option<Writer>, HttpReply> {
        let (identity, rules) = (identity_of(caller.user()), self.node.rules());
        let target = Target::Resource(RwLockType::ID, &query.name);
        if let Err(why) = rules.check(&identity, Action::Inspect, target) {
            let why = why.to_string();
            return Err(refused(&AcquireError::NotAllowed { why }.into()));
        }

        let lock = self.proxy.rw_lock(query.name.as_bytes());
        let (writer, known) = match query.known {
            KnownWriter::Unknown => (lock.writer().await, None),
            KnownWriter::Known(known) => {
                match tokio::time::timeout(WATCH_TIME, lock.writer_after(known)).await {
                    Ok(changed) => (changed, known),
                    Err(_) => (lock.writer().await, known),
                }
            }
        };

        match writer {
            // A follower must never return to an earlier writer.
            Ok(Some(writer)) if Some(writer.fence) < known => Err(unknown_writer()),
            Ok(writer) => Ok(writer),
            Err(AcquireError::Unavailable) => Err(unknown_writer()),
            Err(error) => Err(refused(&error.into())),
        }
    }
}

fn unknown_writer() -> HttpReply {
    let error = "the writer is unknown, because the server or a possible holder does not answer";
    HttpReply::unavailable(error, "try again")
}
