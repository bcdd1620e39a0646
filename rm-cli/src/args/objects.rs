//! The flags of `rmctl backup`, `rmctl restore` and `rmctl objects`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::parse::parse_reason;

#[derive(Args, Debug)]
#[command(after_help = BACKUP_HELP)]
pub(crate) struct BackupArgs {
    /// File to create
    pub(crate) file: PathBuf,
    /// Back up only these object servers [default: all known object servers]
    #[arg(long, value_name = "NAME,..", value_delimiter = ',', value_parser = parse_server)]
    pub(crate) servers: Vec<String>,
    /// Replace the file if it exists, once the new backup is complete
    #[arg(long)]
    pub(crate) force: bool,
}

const BACKUP_HELP: &str = "\
The servers keep running. They all pause commits briefly (for at most 2
seconds), so the backup contains each transaction either completely or not at
all. The file appears only when it is complete, and only its owner can read it.

If access rules are configured, a backup needs the operate and inspect
permissions, and the read permission for every object.

Exit status:
  0   the backup is complete
  64  invalid arguments
  71  the file cannot be written
  75  a server is unavailable; try again later
  76  a server runs an unsupported release
  77  permission denied";

#[cfg(feature = "objects")]
#[derive(Args, Debug)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct RestoreArgs {
    /// File from 'rmctl backup', or a copy of objects.db
    pub(crate) file: PathBuf,
    /// Name of the server to restore
    #[arg(long, value_parser = parse_server)]
    pub(crate) name: String,
    /// Data directory of that server
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: PathBuf,
    /// Replace an existing object database, which is kept in a subdirectory
    #[arg(long)]
    pub(crate) force: bool,
}

#[cfg(feature = "objects")]
const RESTORE_HELP: &str = "\
Run this on the server's machine while the server is stopped. For a consistent
state, stop all object servers, restore each from the same file, and then start
them. A server that is restored alone loses its part of the transactions since
the backup, while the others keep theirs.

Exit status:
  0   the objects are restored
  64  invalid arguments or backup file
  73  the data directory is in use or cannot be used";

#[derive(Debug, Subcommand)]
pub(crate) enum ObjectsCommand {
    /// Show the object database of each server
    Status,
    /// Accept a server's current object database in place of its previous one
    #[command(after_help = ACCEPT_HELP)]
    Accept(ServerCommandArgs),
    /// Make all object servers forget a decommissioned server
    #[command(after_help = FORGET_HELP)]
    Forget(ServerCommandArgs),
    /// Reassign the objects in a stopped server's data directory to a new server name
    #[cfg(feature = "objects")]
    Rename {
        /// Current name of the server
        #[arg(value_parser = parse_server)]
        from: String,
        /// New name of the server
        #[arg(value_parser = parse_server)]
        to: String,
        /// Data directory of the server
        #[arg(long, value_name = "DIR")]
        data_dir: PathBuf,
    },
}

#[derive(Args, Debug)]
pub(crate) struct ServerCommandArgs {
    /// Name of the server
    #[arg(value_parser = parse_server)]
    pub(crate) name: String,
    /// Reason to record in the audit log
    #[arg(long, value_name = "TEXT", value_parser = parse_reason)]
    pub(crate) reason: Option<String>,
}

const ACCEPT_HELP: &str = "\
A server suspends access to its objects if it finds that its database is empty,
outdated or has been replaced. This command accepts the loss of all data that is
missing from the database, and ends the suspension. Object versions skip ahead,
so that no version is reused.";

const FORGET_HELP: &str = "\
First stop the server and settle its transactions ('rmctl txn settle'). Also
remove it from --object-servers, or the other servers will add it again when
they restart.";

fn parse_server(text: &str) -> Result<String, String> {
    if text.is_empty() || text.len() > 255 || text.contains(':') {
        return Err(
            "an object server name must be 1 to 255 bytes long and must not contain a colon".into(),
        );
    }
    Ok(text.into())
}
