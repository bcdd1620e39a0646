//! The flags by which `rmd` serves programs of `libdlm`, and those of `rmctl dlm`.

use std::convert::Infallible;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::str::FromStr;

use clap::builder::{OsStringValueParser, TypedValueParser};
use clap::{Args, Subcommand};
use rm_dlm::packet::Name;

use super::parse::parse_mode;
use crate::args::agent;

/// The treatment of programs whose locks are lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LossPolicy {
    /// SIGTERM shortly before, SIGKILL at the end.
    Kill,
    /// Their connection is closed at the end, and no more.
    Close,
    /// As `Kill`, and this command for a shell shortly before.
    Command(String),
}

impl FromStr for LossPolicy {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(match text {
            "kill" => Self::Kill,
            "close" => Self::Close,
            command => Self::Command(command.into()),
        })
    }
}

/// The path of the daemon's socket, unless told: beside that of the agent.
pub(crate) fn default_dlm_socket() -> PathBuf {
    agent::own_dir().join("dlm.sock")
}

/// The flags by which an agent serves programs of `libdlm`.
#[derive(Args, Debug)]
pub(crate) struct ServingArgs {
    /// Serve programs that were written for libdlm, such as lvmlockd: see 'rmctl dlm exec'
    #[arg(long, requires = "agent", help_heading = "Programs of libdlm")]
    pub(crate) dlm: bool,
    /// Where they connect
    #[arg(
        long,
        env = "RM_DLM_SOCKET",
        value_name = "PATH",
        default_value_os_t = default_dlm_socket(),
        help_heading = "Programs of libdlm"
    )]
    pub(crate) dlm_socket: PathBuf,
    /// Who may connect, as the mode of that file: whoever can may take all locks
    #[arg(
        long,
        env = "RM_DLM_SOCKET_MODE",
        value_name = "MODE",
        default_value = "600",
        value_parser = parse_mode,
        help_heading = "Programs of libdlm"
    )]
    pub(crate) dlm_socket_mode: u32,
    /// The name of the cluster that they are told: LVM writes it into each shared volume group
    #[arg(
        long,
        env = "RM_DLM_CLUSTER",
        value_name = "NAME",
        default_value = "rm",
        help_heading = "Programs of libdlm"
    )]
    pub(crate) dlm_cluster: String,
    /// What to do with those that hold locks when this host is about to lose them: kill; close, which only ends their
    /// connection; or a command for a shell, such as one that resets the host
    #[arg(
        long,
        env = "RM_DLM_ON_LOST",
        value_name = "WHAT",
        default_value = "kill",
        help_heading = "Programs of libdlm"
    )]
    pub(crate) dlm_on_lost: LossPolicy,
}

#[derive(Args, Debug)]
pub(crate) struct DlmArgs {
    /// The socket of this host's daemon [default: dlm.sock beside that of its agent]
    #[arg(long, env = "RM_DLM_SOCKET", value_name = "PATH")]
    pub(crate) socket: Option<PathBuf>,
    #[command(subcommand)]
    pub(crate) command: DlmCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum DlmCommand {
    /// List the lockspaces that this host has joined or still has locks in
    Ls,
    /// Join a lockspace, and stay in it until it is left as often
    Join {
        /// Its name
        #[arg(value_parser = OsStringValueParser::new().try_map(name_of))]
        name: Name,
    },
    /// Leave a lockspace
    Leave {
        /// Also where there are locks: what programs left behind is released
        #[arg(long)]
        force: bool,
        /// Its name
        #[arg(value_parser = OsStringValueParser::new().try_map(name_of))]
        name: Name,
    },
    /// Run a program that takes this host's daemon for the kernel's lock manager, such as lvmlockd
    Exec {
        /// The directory of our libdlm.so.3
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
    fits.ok_or("a lockspace has a name of 1 to 64 bytes")
}
