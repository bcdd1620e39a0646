//! The flags of `rmctl setup`.
//!
//! Names become parts of paths, settings and certificates without quoting, so the parsers accept
//! only DNS names and IP addresses.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct SetupArgs {
    /// How long the certificates are valid (1 to 3650)
    #[arg(
        long,
        global = true,
        default_value_t = 365,
        value_name = "N",
        value_parser = clap::value_parser!(u32).range(1..=3650)
    )]
    pub(crate) days: u32,
    #[command(subcommand)]
    pub(crate) command: SetupCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SetupCommand {
    /// Write the files for machines that each run a member and etcd
    Cluster {
        /// New or empty directory for the files
        dir: PathBuf,
        /// Host names or IP addresses at which clients and members reach the machines. Use three
        #[arg(required = true, value_name = "HOST")]
        hosts: Vec<SetupHost>,
    },
    /// Write the Secrets for the Helm chart to DIR/secrets.yaml
    Kubernetes {
        /// New or empty directory for the files
        dir: PathBuf,
        /// Name of the Helm release
        #[arg(long, default_value = "locks", value_name = "NAME", value_parser = parse_release)]
        release: String,
        /// Namespace of the Helm release
        #[arg(long, default_value = "default", value_name = "NAME", value_parser = parse_label)]
        namespace: String,
        /// DNS domain of the Kubernetes cluster
        #[arg(
            long,
            default_value = "cluster.local",
            value_name = "DOMAIN",
            value_parser = parse_domain
        )]
        cluster_domain: String,
    },
    /// Issue client certificates, with the settings of an agent or a Kubernetes Secret
    Client {
        /// Directory that 'rmctl setup cluster' or 'rmctl setup kubernetes' wrote
        dir: PathBuf,
        /// Host names or IP addresses of application hosts, or names of services. Access rules
        /// refer to a client as `rm://client/NAME`
        #[arg(required = true, value_name = "NAME", value_parser = parse_client)]
        names: Vec<SetupHost>,
        /// Write no agent settings, for a service that connects to the members directly
        #[arg(long)]
        no_agent: bool,
    },
    /// Write the files for a further member, which uses the etcd of the first machines
    Member {
        /// Directory that 'rmctl setup cluster' wrote
        dir: PathBuf,
        /// Host name or IP address of the machine
        host: SetupHost,
        /// Retire this member. The new machine takes over its settings and its etcd server
        #[arg(long, value_name = "OLD")]
        replace: Option<SetupHost>,
    },
    /// Renew the certificates of all members and clients, and keep their keys
    Renew {
        /// Directory that 'rmctl setup cluster' or 'rmctl setup kubernetes' wrote
        dir: PathBuf,
    },
}

const HELP: &str = "\
Example:
  rmctl setup cluster locks n1.example.org n2.example.org n3.example.org
  rmctl setup client locks web1.example.org
  locks/deploy --package rmd.deb

These commands only write files to DIR. They never replace a key, and they keep
your changes to settings and access rules. It is safe to repeat a command, also
after an interruption. DIR holds the keys of both CAs, so keep it private and
back it up.

Exit status:
  0   done
  64  invalid arguments
  73  DIR is unusable, or belongs to another cluster";

/// A lowercase DNS name or an IP address.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) enum SetupHost {
    Name(String),
    Address(IpAddr),
}

impl SetupHost {
    /// Returns `HOST:PORT`.
    pub(crate) fn with_port(&self, port: u16) -> String {
        match self {
            Self::Address(IpAddr::V6(address)) => format!("[{address}]:{port}"),
            Self::Address(IpAddr::V4(_)) | Self::Name(_) => format!("{self}:{port}"),
        }
    }

    /// Returns the address on which the host listens to accept connections on all interfaces.
    pub(crate) fn wildcard(&self, port: u16) -> String {
        match self {
            Self::Address(IpAddr::V6(_)) => format!("[::]:{port}"),
            Self::Address(IpAddr::V4(_)) | Self::Name(_) => format!("0.0.0.0:{port}"),
        }
    }

    /// Returns the name of the host's server. It has no colon, which ends the server's name in the
    /// name of an object.
    pub(crate) fn node_name(&self) -> String {
        match self {
            Self::Address(IpAddr::V6(_)) => format!("ip-{self}").replace(':', "-"),
            Self::Address(IpAddr::V4(_)) | Self::Name(_) => self.to_string(),
        }
    }
}

impl FromStr for SetupHost {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse::<IpAddr>() {
            Ok(address) if address.is_unspecified() || address.is_multicast() => {
                Err("specify the address of one machine")
            }
            Ok(address) => Ok(Self::Address(address.to_canonical())),
            Err(_) => parse_domain(text).map(Self::Name).map_err(|_| {
                "expected one IP address, or one name of letters, digits, hyphens and dots, \
                 without a port or a user"
            }),
        }
    }
}

impl TryFrom<String> for SetupHost {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<SetupHost> for String {
    fn from(host: SetupHost) -> Self {
        host.to_string()
    }
}

impl fmt::Display for SetupHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Name(name) => name.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

/// Maximum length of a DNS name, which leaves space for the prefix of an identity.
const DOMAIN_BYTES_MAX: usize = 200;
/// The limit of Kubernetes for the name of a `StatefulSet`.
const RELEASE_BYTES_MAX: usize = 52;

fn parse_client(text: &str) -> Result<SetupHost, &'static str> {
    if text.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Err("use lowercase letters, because access rules compare identities exactly");
    }
    text.parse()
}

fn parse_domain(text: &str) -> Result<String, &'static str> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    // A name that ends with a number is a mistyped IP address.
    let last = name.rsplit('.').next().unwrap_or_default();
    let is_valid = name.len() <= DOMAIN_BYTES_MAX
        && name.split('.').all(|label| parse_label(label).is_ok())
        && !last.bytes().all(|byte| byte.is_ascii_digit());
    is_valid
        .then_some(name)
        .ok_or("expected a DNS name, such as cluster.local")
}

fn parse_label(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let is_valid = (1..=63).contains(&text.len())
        && text.bytes().all(is_allowed)
        && text.trim_matches('-') == text;
    is_valid
        .then(|| text.into())
        .ok_or("expected up to 63 lowercase letters, digits and inner hyphens")
}

fn parse_release(text: &str) -> Result<String, &'static str> {
    let starts_with_letter = text.starts_with(|first: char| first.is_ascii_lowercase());
    match parse_label(text) {
        Ok(name) if starts_with_letter && name.len() <= RELEASE_BYTES_MAX => Ok(name),
        _ => Err("expected a lowercase letter, then up to 51 letters, digits and inner hyphens"),
    }
}
