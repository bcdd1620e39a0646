//! Validation of individual settings, beyond what their flag parsers check.
//!
//! Every error names the file and line, or the variable, that the value came from. These checks
//! run at startup, at a reload and for `--check-config`.

#[cfg(feature = "objects")]
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;

use rm_node::transport::Address;

use super::log_filter;
use super::settings::DaemonSettings;
#[cfg(target_os = "linux")]
use crate::args::LossPolicy;
use crate::io::exit::Failure;

/// Checks every setting that is in effect.
pub(super) fn check(settings: &DaemonSettings) -> Result<(), Failure> {
    let args = &settings.args;
    settings.locate("log", log_filter::parse(&args.log))?;
    for address in &args.listen {
        settings.locate("listen", parse_address(address))?;
    }
    for address in &args.creditor {
        settings.locate("creditor", check_destination(address))?;
    }
    if let Some(dir) = args.data_dir.as_ref().filter(|_| args.creditor.is_empty()) {
        settings.locate("data-dir", check_new_path(dir))?;
    }
    #[cfg(feature = "etcd")]
    if let Some(address) = args.advertised() {
        settings.locate("advertise", check_advertised(address))?;
    }
    #[cfg(feature = "http")]
    for (key, address) in args.http_addresses() {
        settings.locate(key, check_http(address))?;
    }
    #[cfg(feature = "objects")]
    if args.objects {
        settings.locate("name", check_object_server_name(&args.server_name()))?;
        settings.locate("object-servers", check_object_servers(&args.object_servers))?;
    }
    #[cfg(target_os = "linux")]
    if args.serving.dlm {
        let dlm = &args.serving;
        let socket = format!("unix:{}", dlm.dlm_socket.display());
        settings.locate("dlm-socket", parse_address(&socket))?;
        settings.locate("dlm-cluster", check_dlm_cluster(&dlm.dlm_cluster))?;
        let policy = settings.locate("dlm", dlm.loss_policy())?;
        settings.locate("dlm-on-lost", check_loss_policy(policy))?;
        let value_bytes = args.capacity.value_bytes_max;
        settings.locate("value-bytes-max", check_dlm_value_bytes(value_bytes))?;
    }
    Ok(())
}

fn invalid(error: impl Display, hint: &str) -> Result<(), Failure> {
    Err(Failure::config(error).hint(hint))
}

fn parse_address(text: &str) -> Result<Address, Failure> {
    text.parse()
        .map_err(|error| Failure::config(error).hint("separate several addresses with commas"))
}

/// Checks an address that the server will connect to.
fn check_destination(text: &str) -> Result<(), Failure> {
    let is_tcp = matches!(parse_address(text)?, Address::Tcp(_));
    let port = text.rsplit(':').next().and_then(|port| port.parse().ok());
    if is_tcp && port == Some(0_u16) {
        let error = format!("cannot connect to {text}: port 0 is only for listening");
        return invalid(error, "use the port that the server listens on");
    }
    Ok(())
}

/// Returns the IP address and port in `text`, without resolving host names.
pub(super) fn literal_address(text: &str) -> Option<SocketAddr> {
    text.parse().ok()
}

#[cfg(feature = "etcd")]
fn check_advertised(text: &str) -> Result<(), Failure> {
    check_destination(text)?;
    if literal_address(text).is_some_and(|address| address.ip().is_unspecified()) {
        let error = format!("other hosts cannot connect to the wildcard address {text}");
        return invalid(error, "advertise an IP address or a name of this host");
    }
    if text.len() > rm_core::view::ADDRESS_BYTES_MAX {
        let most = rm_core::view::ADDRESS_BYTES_MAX;
        let error = format!("the advertised address is longer than {most} bytes");
        return invalid(error, "use a shorter host name or an IP address");
    }
    Ok(())
}

#[cfg(feature = "http")]
fn check_http(text: &str) -> Result<(), Failure> {
    match text.parse() {
        Ok(Address::Tcp(_)) => Ok(()),
        _ => invalid(
            format_args!("cannot serve HTTP at '{}'", text.escape_debug()),
            "use a host and a port without a scheme, such as 127.0.0.1:7680",
        ),
    }
}

/// Rejects a new directory whose path looks as if a shell was meant to expand or unquote it.
///
/// An existing directory is always accepted, because it may hold the server's data.
fn check_new_path(path: &Path) -> Result<(), Failure> {
    let text = path.to_string_lossy();
    let is_unexpanded = text.starts_with(['~', '"', '\''])
        || text.split('/').any(|part| part.starts_with('$'))
        || text.trim() != text;
    if is_unexpanded && !path.exists() {
        return invalid(
            format_args!("the directory {text:?} would be created with exactly this name"),
            "write the full path: ~, $VARIABLES, quotes and surrounding spaces are taken literally",
        );
    }
    Ok(())
}

#[cfg(feature = "objects")]
fn check_object_server_name(name: &str) -> Result<(), Failure> {
    if name.contains(':') {
        return invalid(
            format_args!("the name {name:?} has a colon, but objects are named NODE:KEY"),
            "give an object server a name without a colon",
        );
    }
    Ok(())
}

#[cfg(feature = "objects")]
fn check_object_servers(servers: &[(String, String)]) -> Result<(), Failure> {
    let mut addresses = BTreeMap::new();
    for (name, address) in servers {
        check_destination(address)?;
        if let Some(other) = addresses.insert(name, address).filter(|it| *it != address) {
            return invalid(
                format_args!("the server {name:?} has two addresses, {other} and {address}"),
                "list each server once",
            );
        }
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn check_dlm_cluster(name: &str) -> Result<(), Failure> {
    if name.is_empty() || name.contains(char::is_control) {
        return invalid(
            format_args!("{name:?} is not a valid cluster name"),
            "use a name of printable characters, the same on all hosts",
        );
    }
    Ok(())
}

#[cfg(target_os = "linux")]
fn check_dlm_value_bytes(most: usize) -> Result<(), Failure> {
    let needed = rm_dlm::packet::VALUE_BYTES;
    if most < needed {
        return invalid(
            format_args!("the value block of a libdlm program does not fit in {most} bytes"),
            &format!("set value-bytes-max to at least {needed}"),
        );
    }
    Ok(())
}

/// Rejects a `--dlm-on-lost` value that is a single word but not a known command. Such a word is
/// most likely a misspelled policy, and would otherwise be noticed only when locks are lost.
#[cfg(target_os = "linux")]
fn check_loss_policy(policy: &LossPolicy) -> Result<(), Failure> {
    use std::process::{Command, Stdio};

    let LossPolicy::Command(command) = policy else {
        return Ok(());
    };
    // A path is accepted without a check, because its file system may be mounted later.
    let is_word = |text: &str| {
        text.chars()
            .all(|c| c.is_alphanumeric() || "-_".contains(c))
    };
    let is_missing = || {
        let status = Command::new("/bin/sh")
            .args(["-c", "command -v -- \"$0\"", command])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .status();
        status.is_ok_and(|status| !status.success())
    };
    if is_word(command.trim()) && (command.trim().is_empty() || is_missing()) {
        return invalid(
            format_args!("{command:?} is neither a policy nor a command on this host"),
            "use kill, close, or a shell command",
        );
    }
    Ok(())
}
