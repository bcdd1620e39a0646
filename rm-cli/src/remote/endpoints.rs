//! The endpoints that a command connects to, and the transport that it uses.

use std::sync::OnceLock;

use rm_node::client::DEFAULT_ENDPOINT;
use rm_node::{Address, Transport};

use crate::args::{agent, mask_passwords};
use crate::io::exit::Failure;

/// The transport for all connections of this process. It is set once from the flags, before the
/// first connection.
static TRANSPORT: OnceLock<Transport> = OnceLock::new();

/// Sets the transport for all connections of this process.
pub(crate) fn set_transport(transport: Transport) {
    // This is called once per process, so a second value can be ignored.
    let _ = TRANSPORT.set(transport);
}

/// Returns the transport. The default allows only plaintext connections within this machine.
pub(crate) fn transport() -> &'static Transport {
    TRANSPORT.get_or_init(Transport::default)
}

/// Returns the given addresses. If there are none, returns the address of this machine's agent, or
/// the default server address if there is no agent.
pub(crate) fn addresses(endpoints: &[String]) -> Result<Vec<String>, Failure> {
    let mut endpoints = endpoints.to_vec();
    mask_passwords(&mut endpoints);
    // Skip empty entries, which occur if `RM_ENDPOINTS` is set to the empty string.
    endpoints.retain(|endpoint| !endpoint.is_empty());
    for endpoint in &endpoints {
        is_address(endpoint)?;
    }
    if endpoints.is_empty() {
        endpoints.push(agent::found().unwrap_or_else(|| DEFAULT_ENDPOINT.into()));
    }
    Ok(endpoints)
}

/// Checks the syntax of an address, so that a typo fails immediately instead of after seconds of
/// retries.
fn is_address(endpoint: &str) -> Result<(), Failure> {
    endpoint.parse::<Address>().map(drop).map_err(|error| {
        Failure::usage(error).hint(format!(
            "set --endpoints or RM_ENDPOINTS to HOST:PORT, such as {DEFAULT_ENDPOINT}, or to \
             unix:PATH"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::exit::Exit;

    #[test]
    fn invalid_address_is_a_usage_error_with_a_hint() {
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
