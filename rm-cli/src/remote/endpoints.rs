//! The endpoints of a command, and the transport by which it reaches them.

use std::sync::OnceLock;

use rm_node::client::DEFAULT_ENDPOINT;
use rm_node::{Address, Transport};

use crate::args::agent;
use crate::io::exit::{Exit, Failure};

/// How this process makes connections: its flags say so once, before there are any.
static TRANSPORT: OnceLock<Transport> = OnceLock::new();

/// All connections of this process are made like that.
pub(crate) fn set_transport(transport: Transport) {
    // The second of two would be that of another process.
    let _ = TRANSPORT.set(transport);
}

/// Returns how connections are made: in plain text on this machine, unless said otherwise.
pub(crate) fn transport() -> &'static Transport {
    TRANSPORT.get_or_init(Transport::default)
}

/// The addresses that were given; else that of the agent of this machine, or where a server is when nobody says otherwise.
pub(crate) fn addresses(endpoints: &[String]) -> Result<Vec<String>, Failure> {
    // An empty one stands for none, as where RM_ENDPOINTS is set to nothing.
    let mut addresses = Vec::new();
    for endpoint in endpoints.iter().filter(|endpoint| !endpoint.is_empty()) {
        is_address(endpoint)?;
        addresses.push(endpoint.clone());
    }
    if addresses.is_empty() {
        addresses.push(agent::found().unwrap_or_else(|| DEFAULT_ENDPOINT.into()));
    }
    Ok(addresses)
}

/// Refuses what is no address: that is a typing error, and no reason to try for seconds.
fn is_address(endpoint: &str) -> Result<(), Failure> {
    endpoint.parse::<Address>().map(drop).map_err(|error| {
        Failure::new(Exit::USAGE, error).hint(format!(
            "give --endpoints or RM_ENDPOINTS host and port, such as {DEFAULT_ENDPOINT}, or unix: and a path"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_address_is_a_usage_error_that_says_what_to_write() {
        for wrong in ["foo", "foo:", ":7600", "foo:http", "foo:70000"] {
            let failure = is_address(wrong).expect_err(wrong);
            assert_eq!(failure.exit, Exit::USAGE);
            assert!(
                failure
                    .hint
                    .is_some_and(|hint| hint.contains(DEFAULT_ENDPOINT))
            );
        }
        for right in [
            "localhost:1",
            "[::1]:7600",
            "10.0.0.1:65535",
            "unix:/run/x.sock",
        ] {
            assert_eq!(is_address(right), Ok(()));
        }
    }
}
