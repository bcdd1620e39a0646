//! Server addresses: a host and port, or a Unix socket. Flags, environment variables, views and
//! messages all use the same text form.
//!
//! | Text | Meaning |
//! |---|---|
//! | `10.0.0.1:7600`, `[::1]:7600`, `locks.example.org:7600` | TCP |
//! | `unix:/run/rm/agent.sock` | a Unix socket, identified by its path |
//! | `unix:@rm` | an abstract Unix socket (Linux only), which has no file and no permissions |
//!
//! Parsing rejects any other form, and the error lists the accepted forms. Host names are resolved
//! only when connecting, because the result may change.

use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::str::FromStr;

use rm_process::escape_text;
use thiserror::Error;

pub use self::password::mask_password;

mod password;

/// Prefix of Unix socket addresses.
const UNIX: &str = "unix:";

/// Maximum length of a Unix socket path in bytes: the size of the kernel's path field, minus the
/// terminating NUL.
pub const UNIX_PATH_BYTES_MAX: usize = if cfg!(any(target_os = "linux", target_os = "android")) {
    107
} else {
    103
};

/// Maximum length of a host in bytes, which is the limit for DNS names.
const HOST_BYTES_MAX: usize = 253;

/// The address of a server, used for connecting or listening.
///
/// # Examples
///
/// ```
/// use rm_net::Address;
///
/// let address: Address = "unix:/run/rm/agent.sock".parse()?;
/// assert!(matches!(address, Address::Unix(_)));
/// assert_eq!(address.to_string(), "unix:/run/rm/agent.sock");
/// assert!("agent.sock".parse::<Address>().is_err());
/// # Ok::<(), rm_net::AddressError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Address {
    /// A TCP host and port, exactly as written.
    Tcp(HostPort),
    /// A Unix socket with a path.
    Unix(PathBuf),
    /// An abstract Unix socket (Linux only).
    Abstract(String),
}

/// A TCP host and port.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct HostPort {
    text: String,
    /// Length of the host part of `text`, in bytes.
    host: usize,
}

impl HostPort {
    /// Returns the host, without the brackets of an IPv6 address.
    #[must_use]
    pub fn host(&self) -> &str {
        let host = &self.text[..self.host];
        let bare = host.strip_prefix('[');
        bare.and_then(|bare| bare.strip_suffix(']')).unwrap_or(host)
    }

    /// Returns the host and port, exactly as written.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns `true` if the port is 0, which lets the system choose a port to listen on.
    pub(crate) fn has_port_zero(&self) -> bool {
        let port = self.text.rsplit_once(':').map(|(_, port)| port.parse());
        port == Some(Ok(0_u16))
    }
}

/// An error returned when parsing an [`Address`].
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum AddressError {
    /// The text matches none of the supported forms.
    #[error(
        "'{text}' is not a valid address: use a host and port, such as 10.0.0.1:7600, or \
         unix: and a path, such as unix:/run/rm/agent.sock"
    )]
    Unknown {
        /// The rejected text, with any user name and password masked.
        text: String,
    },
    /// The socket path exceeds the kernel's length limit.
    #[error(
        "the socket path '{path}' is {bytes} bytes long, but the limit for a Unix socket is \
         {UNIX_PATH_BYTES_MAX}: choose a shorter one"
    )]
    PathTooLong {
        /// The rejected path.
        path: String,
        /// The length of the path in bytes.
        bytes: usize,
    },
    /// Abstract socket names are supported only on Linux.
    #[error("'{text}' is an abstract socket name, which only Linux supports: use a path")]
    NoAbstractNames {
        /// The rejected text.
        text: String,
    },
    /// Unix sockets are not supported on Windows.
    #[error(
        "'{text}' is a Unix socket, which is not available on Windows: use a host and port, such \
         as 127.0.0.1:7600"
    )]
    NoUnixSockets {
        /// The rejected text.
        text: String,
    },
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        match text.strip_prefix(UNIX) {
            Some(name) => unix(text, name),
            None => host_port(text),
        }
    }
}

fn unix(text: &str, name: &str) -> Result<Address, AddressError> {
    let path = name.strip_prefix('@');
    let bytes = path.map_or(name.len(), |name| name.len() + 1);
    if bytes > UNIX_PATH_BYTES_MAX && !password::has_credentials(text) {
        let path = name.to_owned();
        return Err(AddressError::PathTooLong { path, bytes });
    }
    if name.contains('\0') || password::has_credentials(text) || path.unwrap_or(name).is_empty() {
        return Err(unknown(text));
    }
    match path {
        _ if cfg!(windows) => Err(AddressError::NoUnixSockets { text: text.into() }),
        None => Ok(Address::Unix(name.into())),
        Some(name) if cfg!(any(target_os = "linux", target_os = "android")) => {
            Ok(Address::Abstract(name.into()))
        }
        Some(_) => {
            let text = text.to_owned();
            Err(AddressError::NoAbstractNames { text })
        }
    }
}

fn host_port(text: &str) -> Result<Address, AddressError> {
    let parts = text.rsplit_once(':');
    let known = parts.filter(|(host, port)| {
        let is_bracketed = host.starts_with('[') && host.ends_with(']');
        let has_only = |c: char| c.is_ascii_graphic() && c != '/' && c != '@';
        (1..=HOST_BYTES_MAX).contains(&host.len())
            && (is_bracketed || !host.contains([':', '[', ']']))
            && host.chars().all(has_only)
            && !port.starts_with('+')
            && port.parse::<u16>().is_ok()
    });
    let (host, _) = known.ok_or_else(|| unknown(text))?;
    let (text, host) = (text.to_owned(), host.len());
    Ok(Address::Tcp(HostPort { text, host }))
}

fn unknown(text: &str) -> AddressError {
    // Truncate and escape the text, because it is arbitrary input that will be printed.
    let text = mask_password(text);
    let text = escape_text(&String::from_iter(text.chars().take(HOST_BYTES_MAX)));
    AddressError::Unknown { text }
}

impl From<std::net::SocketAddr> for Address {
    fn from(address: std::net::SocketAddr) -> Self {
        let text = address.to_string();
        let host = text.rfind(':').unwrap_or(text.len());
        Self::Tcp(HostPort { text, host })
    }
}

impl Display for Address {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(address) => f.write_str(address.as_str()),
            Self::Unix(path) => write!(f, "{UNIX}{}", path.display()),
            Self::Abstract(name) => write!(f, "{UNIX}@{name}"),
        }
    }
}

/// Returns `true` if the host of `address` is `localhost` or a loopback IP address. Does not
/// perform a DNS lookup.
pub fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip = host.trim_matches(['[', ']']).parse::<std::net::IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_distinguished_from_network_addresses() {
        for here in [
            "127.0.0.1:1",
            "[::1]:1",
            "localhost:1",
            "[::ffff:127.0.0.1]:1",
        ] {
            assert!(is_loopback(here), "{here}");
        }
        for there in ["10.0.0.1:1", "example.org:1", "[2001:db8::1]:1"] {
            assert!(!is_loopback(there), "{there}");
        }
    }

    #[test]
    fn host_and_port_are_split_at_last_colon() {
        for (text, host) in [
            ("10.0.0.1:7600", "10.0.0.1"),
            ("localhost:0", "localhost"),
            ("[::1]:65535", "::1"),
        ] {
            match text.parse() {
                Ok(Address::Tcp(address)) => assert_eq!(address.host(), host),
                other => panic!("{text}: {other:?}"),
            }
        }
    }

    #[test]
    fn invalid_address_error_shows_valid_forms() {
        let long = format!("{}:1", "x".repeat(254));
        for text in [
            "",
            "foo",
            "foo:",
            ":7600",
            "foo:http",
            "foo:70000",
            "foo:+1",
            "::1:7600",
            "http://foo:1",
            "a b:1",
            "unix:",
            "unix:@",
            "unix:a\0b",
            "[::1:1",
            &long,
        ] {
            let error = text.parse::<Address>().expect_err(text).to_string();
            assert!(error.contains("unix:/run/rm/agent.sock"), "{error}");
            assert!(error.len() < 512, "{error}");
        }
    }

    #[test]
    fn socket_path_is_limited_to_kernel_maximum() {
        let fits = format!("unix:/{}", "x".repeat(UNIX_PATH_BYTES_MAX - 1));
        assert_eq!(
            fits.parse::<Address>().map(|a| a.to_string()),
            Ok(fits.clone())
        );
        let error = format!("{fits}x").parse::<Address>().expect_err("too long");
        assert!(
            error.to_string().contains("choose a shorter one"),
            "{error}"
        );
    }

    #[test]
    fn every_address_form_round_trips_through_text() {
        let forms = [
            "10.0.0.1:1",
            "[fe80::1]:2",
            "unix:/run/x.sock",
            "unix:relative",
        ];
        let abstracts = cfg!(target_os = "linux").then_some("unix:@rm");
        for text in forms.into_iter().chain(abstracts) {
            assert_eq!(
                text.parse::<Address>().map(|a| a.to_string()).as_deref(),
                Ok(text)
            );
        }
        let socket: std::net::SocketAddr = "[::1]:7600".parse().expect("an address");
        assert_eq!(
            Address::from(socket),
            "[::1]:7600".parse().expect("an address")
        );
    }
}
