//! `rmctl objects`: inspects and maintains the servers' object databases.

use std::collections::BTreeMap;

use rm_node::internal::objects::{MaintenanceError, ObjectAdmin};
#[cfg(feature = "objects")]
use rm_node::internal::objects::{OfflineError, rename};
use rm_node::internal::task::TaskSet;
use schemars::JsonSchema;
use serde::Serialize;

use super::txn::object_admin;
use crate::args::{ObjectsCommand, ServerCommandArgs};
use crate::io::exit::{Exit, Failure};
use crate::io::output::{Listing, Output, escape_text, hex};
use crate::remote::contact::not_understood;

/// The object database of one server.
#[derive(JsonSchema, Serialize)]
pub(crate) struct DatabaseLine {
    /// The name of the server.
    node: String,
    /// The database ID in hexadecimal. A restore changes it.
    database: String,
    /// The number of objects.
    objects: u64,
    /// The reason why the objects are suspended. Null if they are not suspended.
    suspended: Option<String>,
}

pub(crate) async fn run(
    endpoints: &[String],
    command: ObjectsCommand,
    output: Output,
) -> Result<Exit, Failure> {
    match command {
        ObjectsCommand::Status => status(&object_admin(endpoints).await?, output).await,
        ObjectsCommand::Accept(args) => accept(&object_admin(endpoints).await?, args, output).await,
        ObjectsCommand::Forget(args) => forget(&object_admin(endpoints).await?, args, output).await,
        #[cfg(feature = "objects")]
        ObjectsCommand::Rename { from, to, data_dir } => {
            let renamed = rename(&data_dir, &from, &to);
            renamed.map_err(|error| offline_failure(&data_dir, error))?;
            let (from, to) = (escape_text(&from), escape_text(&to));
            let text = format!(
                "the objects {from}:KEY are now {to}:KEY: start the server with --name {to}, and \
                 update --object-servers and the access rules at the other servers"
            );
            output.notice(&text);
            Ok(Exit::OK)
        }
    }
}

/// Converts an error from modifying the data directory `dir` into a failure.
#[cfg(feature = "objects")]
pub(crate) fn offline_failure(dir: &std::path::Path, error: OfflineError) -> Failure {
    if let OfflineError::Directory(error) = error {
        return error.into();
    }
    let dir = dir.display();
    let text = format!("cannot change the data directory {dir}: {error}");
    Failure::new(Exit::DATA_DIR, escape_text(&text))
}

/// Converts an error from a maintenance request to the server `node` into a failure.
pub(crate) fn maintenance_failure(node: &str, error: MaintenanceError) -> Failure {
    let name = escape_text(node);
    let refused =
        |exit, text: &str| Failure::new(exit, format_args!("{name}: {}", escape_text(text)));
    match error {
        MaintenanceError::Unreachable(error) => error.into(),
        MaintenanceError::NotAllowed(text) => refused(Exit::DENIED, &text),
        MaintenanceError::Rejected(text) => refused(Exit::NOT_DONE, &text),
        MaintenanceError::Unavailable(text) => refused(Exit::UNAVAILABLE, &text),
        MaintenanceError::UnexpectedAnswer => not_understood(),
    }
}

/// Runs one maintenance request for each server concurrently. Returns the results by server name.
pub(crate) async fn ask_each<T, F>(
    requests: impl IntoIterator<Item = (String, F)>,
) -> BTreeMap<String, Result<T, Failure>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, MaintenanceError>> + Send + 'static,
{
    let mut asked = TaskSet::default();
    for (node, request) in requests {
        asked.spawn(async move {
            let reply = request.await;
            let reply = reply.map_err(|error| maintenance_failure(&node, error));
            (node, reply)
        });
    }
    asked.join_all().await.into_iter().collect()
}

async fn status(admin: &ObjectAdmin, output: Output) -> Result<Exit, Failure> {
    let requests = admin.discover_servers().await?.into_iter().map(|node| {
        let admin = admin.clone();
        (node.clone(), async move {
            admin.database_status(&node, 0).await
        })
    });
    let replies = ask_each(requests).await;
    let mut listing = Listing::new(output, &["SERVER", "OBJECTS", "DATABASE", "STATE"]);
    let mut exit = Exit::OK;
    for (node, reply) in replies {
        let status = match reply {
            Ok(status) => status,
            Err(failure) => {
                output.fail(&failure);
                exit = failure.exit;
                continue;
            }
        };
        let line = DatabaseLine {
            node,
            database: hex(&status.database),
            objects: status.objects,
            suspended: status.suspended,
        };
        if let Some(reason) = &line.suspended {
            output.notice(&escape_text(reason));
        }
        listing.add(line, |line| {
            let state = line.suspended.map_or("active", |_| "suspended");
            let (node, objects) = (escape_text(&line.node), line.objects.to_string());
            vec![node, objects, line.database, state.into()]
        })?;
    }
    listing.finish(None)?;
    Ok(exit)
}

async fn accept(
    admin: &ObjectAdmin,
    args: ServerCommandArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let reason = args.reason.unwrap_or_default();
    let accepted = admin.accept_database(&args.name, &reason).await;
    let effect = match accepted.map_err(|error| maintenance_failure(&args.name, error))? {
        true => "serves objects again",
        false => "was not suspended",
    };
    let name = escape_text(&args.name);
    let text = format!("{name} {effect}; its database is accepted, and its versions skip ahead");
    output.notice(&text);
    Ok(Exit::OK)
}

async fn forget(
    admin: &ObjectAdmin,
    args: ServerCommandArgs,
    output: Output,
) -> Result<Exit, Failure> {
    let name = escape_text(&args.name);
    let mut servers = admin.discover_servers().await?;
    servers.retain(|node| *node != args.name);
    if admin.ping(&args.name).await.is_ok() {
        let error = format!("the server '{name}' is running");
        return Err(Failure::new(Exit::NOT_DONE, error).hint("stop it first"));
    }
    let reason = args.reason.unwrap_or_default();
    let requests = servers.into_iter().map(|node| {
        let (admin, removed, reason) = (admin.clone(), args.name.clone(), reason.clone());
        (node.clone(), async move {
            admin.forget_server(&node, &removed, &reason).await
        })
    });
    let mut exit = Exit::OK;
    for (node, reply) in ask_each(requests).await {
        let node = escape_text(&node);
        match reply {
            Ok(true) => output.notice(&format!("{node} removed {name} from its known servers")),
            Ok(false) => output.notice(&format!("{node} had no record of {name}")),
            Err(failure) => {
                output.fail(&failure);
                exit = failure.exit;
            }
        }
    }
    Ok(exit)
}
