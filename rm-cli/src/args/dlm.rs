//! The `libdlm` flags of `rmd`, and the flags of `rmctl dlm`.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use rm_dlm::packet::Name;

use super::parse::parse_mode;
use crate::args::agent;
use crate::io::exit::Failure;

/// The action to take against a program whose locks are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LossPolicy {
    /// Send SIGTERM shortly before the lease expires, and SIGKILL when it expires.
    Kill,
    /// Only close the program's connection when the lease expires.
    Close,
    /// Like `Kill`, but also run this shell command shortly before the lease expires.
    Command(String),
}

impl From<String> for LossPolicy {
    fn from(text: String) -> Self {
        match text.as_str() {
            "kill" => Self::Kill,
            "close" => Self::Close,
            _ => Self::Command(text),
        }
    }
}

/// File name of the `libdlm` socket.
const SOCKET: &str = "dlm.sock";

/// Returns the default path of the `libdlm` socket, which is in the agent's socket directory.
pub(crate) fn default_dlm_socket() -> PathBuf {
    agent::own_dir().join(SOCKET)
}

/// Returns the path at which `rmctl` expects the `libdlm` socket.
pub(crate) fn find_dlm_socket() -> PathBuf {
    rm_node::internal::find_agent_socket(SOCKET)
}

/// The flags that configure an agent to serve `libdlm` programs.
#[derive(Args, Debug)]
#[command(next_help_heading = "libdlm programs")]
pub(crate) struct ServingArgs {
    /// Serve programs written for libdlm, such as lvmlockd (see 'rmctl dlm exec')
    #[arg(long, requires = "agent")]
    pub(crate) dlm: bool,
    /// Path of the socket that libdlm programs connect to
    #[arg(
        long,
        env = "RM_DLM_SOCKET",
        value_name = "PATH",
        default_value_os_t = default_dlm_socket()
    )]
    pub(crate) dlm_socket: PathBuf,
    /// File mode of the libdlm socket. Any process that can connect can take any lock
    #[arg(
        long,
        env = "RM_DLM_SOCKET_MODE",
        value_name = "MODE",
        default_value = "600",
        value_parser = parse_mode
    )]
    pub(crate) dlm_socket_mode: u32,
    /// Cluster name to report to libdlm programs. LVM records it in each shared volume group
    #[arg(
        long,
        env = "RM_DLM_CLUSTER",
        value_name = "NAME",
        default_value = "rm"
    )]
    pub(crate) dlm_cluster: String,
    /// Action against lock holders when this host is about to lose its locks; required with --dlm.
    /// One of: kill; close, which only closes their connections; or a shell command. Shared storage
    /// needs a command that resets the host
    #[arg(long, env = "RM_DLM_ON_LOST", value_name = "WHAT")]
    pub(crate) dlm_on_lost: Option<LossPolicy>,
}

impl ServingArgs {
    /// Returns the value of `--dlm-on-lost`. It has no default, because only the operator knows
    /// whether storage depends on the locks.
    pub(crate) fn loss_policy(&self) -> Result<&LossPolicy, Failure> {
        self.dlm_on_lost.as_ref().ok_or_else(|| {
            Failure::config("--dlm requires --dlm-on-lost").hint(
                "for LVM, use rmd-agent-dlm.service, which resets the host when it loses its \
                 locks; if no storage depends on the locks, pass --dlm-on-lost kill",
            )
        })
    }
}

#[derive(Args, Debug)]
pub(crate) struct DlmArgs {
    /// Path of the daemon's libdlm socket [default: dlm.sock in the agent's directory]
    #[arg(long, env = "RM_DLM_SOCKET", value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
    #[command(subcommand)]
    pub(crate) command: DlmCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DlmCommand {
    /// List the lockspaces that this host has joined or still has locks in
    Ls,
    /// Join a lockspace. Each join must be matched by one leave
    Join {
        /// Name of the lockspace
        #[arg(value_parser = OsStringValueParser::new().try_map(name_of))]
        name: Name,
    },
    /// Leave a lockspace
    Leave {
        /// Leave even if the lockspace has locks, and release those that programs left behind
        #[arg(long)]
        force: bool,
        /// Name of the lockspace
        #[arg(value_parser = OsStringValueParser::new().try_map(name_of))]
        name: Name,
    },
    /// Run a program such as lvmlockd against rmd instead of the kernel's lock manager
    Exec {
        /// Directory that contains the replacement libdlm.so.3
        #[arg(
            long,
            env = "RM_DLM_LIBRARY",
            value_name = "DIR",
            default_value = "/usr/lib/rm"
        )]
        library: PathBuf,
        /// The program and its arguments
        #[arg(last = true, required = true, value_name = "CMD")]
        command: Vec<OsString>,
    },
}

fn name_of(name: OsString) -> Result<Name, &'static str> {
    let name = name.into_vec();
    let fits = Name::new(&name).filter(|_| !name.is_empty());
    fits.ok_or("a lockspace name must be 1 to 64 bytes long")
}
