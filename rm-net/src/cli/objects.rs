//! `rmctl objects`: the object databases of servers, and the commands that maintain them.

use std::collections::BTreeMap;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use tokio::task::JoinSet;

use super::args::{ObjectsArgs, ObjectsCommand, ServerCommandArgs};
use super::contact::not_understood;
use super::exit::{Exit, Failure};
use super::output::{self, Output, hex, table, tame};
use super::txn::object_client;
use crate::objects::wire::pb;
use crate::objects::wire::pb::maintenance::Request;
use crate::objects::wire::pb::maintenance_reply::Reply;
use crate::objects::wire::pb::request::Question;
use crate::objects::wire::pb::response::Answer;
use crate::objects::{CommitError, ObjectClient};

/// The part of a server's refusal that says that the server has no object database.
const KEEPS_NO_OBJECTS: &str = "this server keeps no objects";

/// The object database of one server.
#[derive(JsonSchema, Serialize)]
pub(super) struct DatabaseLine {
    /// The name of the server.
    node: String,
    /// The identity of the database in hexadecimal. A restore changes it.
    database: String,
    /// The number of objects.
    objects: u64,
    /// Why the objects are suspended; null if they are not.
    suspended: Option<String>,
}

pub(crate) async fn run(
    endpoints: &[String],
    args: ObjectsArgs,
    output: Output,
) -> Result<Exit, Failure> {
    match args.command {
        ObjectsCommand::Status => status(&object_client(endpoints).await?, output).await,
        ObjectsCommand::Accept(args) => {
            accept(&object_client(endpoints).await?, args, output).await
        }
        ObjectsCommand::Forget(args) => {
            forget(&object_client(endpoints).await?, args, output).await
        }
        #[cfg(feature = "objects")]
        ObjectsCommand::Rename { from, to, data_dir } => {
            let renamed = crate::objects::home::offline::rename(&data_dir, &from, &to);
            renamed.map_err(|error| offline_failure(&data_dir, error))?;
            let (from, to) = (tame(&from), tame(&to));
            let text = format!(
                "the objects {from}:KEY are now {to}:KEY: start the server with --name {to}, and \
                 update --homes and the access rules at the other servers"
            );
            output.notice("rmctl", &text);
            Ok(Exit::OK)
        }
    }
}

/// Converts the error of a change to the data directory `dir`.
#[cfg(feature = "objects")]
pub(super) fn offline_failure(
    dir: &std::path::Path,
    error: crate::objects::home::offline::OfflineError,
) -> Failure {
    if let crate::objects::home::offline::OfflineError::Directory(error) = error {
        return error.into();
    }
    let text = format!(
        "cannot change the data directory {}: {error}",
        dir.display()
    );
    Failure::new(Exit::DATA_DIR, tame(&text))
}

/// Sends a maintenance request to one server.
pub(super) async fn ask(
    client: &Arc<ObjectClient>,
    node: &str,
    request: Request,
) -> Result<Reply, Failure> {
    let request = Some(request);
    let question = Question::Maintenance(pb::Maintenance { request });
    let name = tame(node);
    match client.ask_one(node, question).await? {
        Answer::Maintenance(reply) => reply.reply.ok_or_else(not_understood),
        Answer::Failure(failure) => Err(match failure.code() {
            pb::failure::Code::Invalid => {
                let error = format_args!("the server '{name}' is too old for this command");
                Failure::new(Exit::PROTOCOL, error).hint("upgrade that server")
            }
            code => {
                let exit = match code {
                    pb::failure::Code::NotAllowed => Exit::DENIED,
                    pb::failure::Code::Rejected => Exit::NOT_DONE,
                    _ => Exit::UNAVAILABLE,
                };
                Failure::new(exit, format_args!("{name}: {}", tame(&failure.text)))
            }
        }),
        _ => Err(not_understood()),
    }
}

/// Sends one request to each of these servers, concurrently.
pub(super) async fn ask_each(
    client: &Arc<ObjectClient>,
    requests: impl IntoIterator<Item = (String, Request)>,
) -> BTreeMap<String, Result<Reply, Failure>> {
    let mut asked = JoinSet::new();
    for (node, request) in requests {
        let client = Arc::clone(client);
        asked.spawn(async move {
            let reply = ask(&client, &node, request).await;
            (node, reply)
        });
    }
    asked.join_all().await.into_iter().collect()
}

/// Returns the names of all object servers that the endpoints know, directly or through other
/// servers. Those that do not answer are included.
pub(super) async fn object_servers(client: &Arc<ObjectClient>) -> Result<Vec<String>, Failure> {
    let mut known = 0;
    loop {
        // Each new connection may name further servers.
        let answers = client.ask_all(Question::Pending(pb::Pending {})).await?;
        if std::mem::replace(&mut known, answers.len()) < answers.len() {
            continue;
        }
        let has_none = |error: &CommitError| error.to_string().contains(KEEPS_NO_OBJECTS);
        let servers = answers.into_iter();
        let servers = servers.filter(|(_, answer)| !answer.as_ref().is_err_and(has_none));
        return Ok(servers.map(|(node, _)| node).collect());
    }
}

async fn status(client: &Arc<ObjectClient>, output: Output) -> Result<Exit, Failure> {
    let servers = object_servers(client).await?.into_iter();
    let replies = ask_each(client, servers.map(|node| (node, Request::Status(0)))).await;
    let mut rows = vec![
        ["SERVER", "OBJECTS", "DATABASE", "STATE"]
            .map(String::from)
            .to_vec(),
    ];
    let mut exit = Exit::OK;
    for (node, reply) in replies {
        let status = match reply {
            Ok(Reply::Status(status)) => status,
            other => {
                let failure = other.err().unwrap_or_else(not_understood);
                output.fail("rmctl", &failure);
                exit = failure.exit;
                continue;
            }
        };
        let line = DatabaseLine {
            node,
            database: hex(&status.home),
            objects: status.objects,
            suspended: Some(status.suspended).filter(|reason| !reason.is_empty()),
        };
        if let Some(reason) = &line.suspended {
            output.notice("rmctl", &tame(reason));
        }
        if output.is_json() {
            output::line(&output::json(&line))?;
        }
        let state = line.suspended.map_or("active", |_| "suspended");
        let objects = line.objects.to_string();
        rows.push(vec![tame(&line.node), objects, line.database, state.into()]);
    }
    if !output.is_json() && rows.len() > 1 {
        output::line(&table(&rows))?;
    }
    Ok(exit)
}

async fn accept(
    client: &Arc<ObjectClient>,
    args: ServerCommandArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let reason = args.reason.unwrap_or_default();
    let reply = ask(
        client,
        &args.name,
        Request::Accept(pb::AcceptDatabase { reason }),
    )
    .await?;
    let effect = match reply {
        Reply::Done(true) => "serves objects again",
        Reply::Done(false) => "was not suspended",
        _ => return Err(not_understood()),
    };
    let name = tame(&args.name);
    let text = format!("{name} {effect}; its database is accepted, and its versions skip ahead");
    output.notice("rmctl", &text);
    Ok(Exit::OK)
}

async fn forget(
    client: &Arc<ObjectClient>,
    args: ServerCommandArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let name = tame(&args.name);
    let mut servers = object_servers(client).await?;
    servers.retain(|node| *node != args.name);
    let pending = Question::Pending(pb::Pending {});
    if client.ask_one(&args.name, pending).await.is_ok() {
        let error = format_args!("the server '{name}' is running");
        return Err(Failure::new(Exit::NOT_DONE, error).hint("stop it first"));
    }
    let request = Request::Forget(pb::ForgetServer {
        node: args.name,
        reason: args.reason.unwrap_or_default(),
    });
    let requests = servers.into_iter().map(|node| (node, request.clone()));
    let mut exit = Exit::OK;
    for (node, reply) in ask_each(client, requests).await {
        let node = tame(&node);
        match reply {
            Ok(Reply::Done(true)) => output.notice("rmctl", &format!("{node} forgot {name}")),
            Ok(_) => output.notice("rmctl", &format!("{node} did not know {name}")),
            Err(failure) => {
                output.fail("rmctl", &failure);
                exit = failure.exit;
            }
        }
    }
    Ok(exit)
}
