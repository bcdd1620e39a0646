//! `rmctl txn mark`: lists, resets and raises the high-water marks of object servers. A mark is the
//! highest fencing token that a server has seen for a lock.
//!
//! Each server is handled separately, so that one unavailable server does not block the others.

use std::collections::BTreeSet;

use rm_core::id::TypeId;
use rm_node::Client;
use rm_node::internal::objects::ObjectAdmin;
use rm_node::objects::{CommitError, Mark};
use schemars::JsonSchema;
use serde::Serialize;

use super::fences::{InheritedFences, lock_client};
use crate::args::{MarkArgs, MarkCommand, describe_type};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Listing, Output, escape_text, hex, readable};
use crate::remote::servers::past_agent;

/// The highest fencing token that an object server has seen for a lock.
#[derive(JsonSchema, Serialize)]
pub(crate) struct MarkLine {
    /// The object server.
    node: String,
    /// The lock's resource type, in the syntax of `--type`.
    #[serde(rename = "type")]
    type_name: String,
    /// The lock's name, with backslash escapes for unprintable bytes.
    name: String,
    /// The lock's name in hexadecimal.
    name_hex: String,
    /// The fencing token. The server rejects transactions with a lower token.
    fence: u64,
    /// The token as a string, for parsers that lose precision above 2^53.
    fence_text: String,
}

/// One run of a subcommand over several servers.
struct MarkRun {
    client: Client,
    output: Output,
    /// The exit code of the first failure.
    exit: Exit,
}

pub(super) async fn run(
    endpoints: &[String],
    args: &MarkArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let fences = match args.command {
        MarkCommand::Raise => InheritedFences::connect(endpoints).await?,
        MarkCommand::Ls | MarkCommand::Reset { .. } => InheritedFences::default(),
    };
    let mut run = MarkRun {
        client: lock_client(&past_agent(endpoints).await?).await?,
        output,
        exit: Exit::OK,
    };
    let result = run.execute(args, &fences).await;
    fences.close().await;
    run.client.close().await;
    result.map(|()| run.exit)
}

impl MarkRun {
    async fn execute(&mut self, args: &MarkArgs, fences: &InheritedFences) -> Result<(), Failure> {
        let mut nodes: BTreeSet<_> = args.at.iter().cloned().collect();
        if nodes.is_empty() {
            nodes.extend(ObjectAdmin::of(&self.client).known_servers().await?);
        }
        match &args.command {
            MarkCommand::Ls => return self.list(&nodes).await,
            MarkCommand::Reset {
                type_id,
                name,
                reason,
                ..
            } => {
                for node in &nodes {
                    self.reset(node, *type_id, name.as_bytes(), reason).await;
                }
            }
            MarkCommand::Raise => {
                for node in &nodes {
                    let raised = self.client.raise_marks(fences.holds.clone(), [node]).await;
                    self.check(node, raised);
                }
            }
        }
        Ok(())
    }

    /// Reports a failure at `node` and remembers its exit code.
    fn check<T>(&mut self, node: &str, result: Result<T, CommitError>) -> Option<T> {
        let failure = match result {
            Ok(value) => return Some(value),
            Err(error) => Failure::from(error),
        };
        // A lost lock takes precedence, because the caller must stop instead of retrying.
        if self.exit == Exit::OK || failure.exit == Exit::LOST {
            self.exit = failure.exit;
        }
        let error = format!("{node}: {}", failure.error);
        self.output.fail(&Failure { error, ..failure });
        None
    }

    async fn list(&mut self, nodes: &BTreeSet<String>) -> Result<(), Failure> {
        let mut listing = Listing::new(self.output, &["SERVER", "TYPE", "TOKEN", "LOCK"]);
        for node in nodes {
            let marks = self.client.marks(node).await;
            for mark in self.check(node, marks).unwrap_or_default() {
                let line = MarkLine {
                    node: node.clone(),
                    type_name: describe_type(mark.type_id),
                    name: readable(&mark.name),
                    name_hex: hex(&mark.name),
                    fence: mark.token,
                    fence_text: mark.token.to_string(),
                };
                let node = escape_text(node);
                listing.add(line, |line| {
                    vec![node, line.type_name, line.fence_text, line.name]
                })?;
            }
        }
        listing.finish((self.exit == Exit::OK).then_some("there are no fencing marks"))
    }

    async fn reset(&mut self, node: &str, type_id: TypeId, name: &[u8], reason: &str) {
        // The current marks are needed only for a better message, so ignore errors. The caller may
        // not be allowed to list marks.
        let before = self.client.marks(node).await;
        let reset = self.client.reset_mark(node, type_id, name, reason).await;
        if self.check(node, reset).is_none() {
            return;
        }
        let is_it = |mark: &&Mark| mark.type_id == type_id && mark.name == name;
        let lock = format!("{} '{}'", describe_type(type_id), readable(name));
        let text = match before.as_ref().map(|marks| marks.iter().find(is_it)) {
            Ok(Some(mark)) => format!("reset the fencing mark of {lock}, which was {}", mark.token),
            Ok(None) => format!("found no fencing mark for {lock}"),
            Err(_) => format!("reset the fencing mark of {lock}"),
        };
        self.output.notice(&format!("{node}: {text}"));
    }
}
