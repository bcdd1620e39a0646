//! The events that `rmd` prints: that it is ready, which holds and loans blocked its shutdown, and
//! that it has stopped.

use rm_core::runtime::ShutdownBlocker;
use schemars::JsonSchema;
use serde::Serialize;

use crate::io::output::{escape_text, hex, millis, readable};

/// An event that `rmd` prints as one line.
#[derive(JsonSchema, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[schemars(rename = "Event")]
pub(crate) enum ServeEvent {
    /// A hold or loan that was not returned before the drain timeout.
    InTheWay {
        /// The name of the server or lock. Unprintable bytes are escaped as `\xNN`.
        name: String,
        /// The exact name, as hexadecimal bytes.
        name_hex: String,
        /// The type of the lock, such as `rw-lock`.
        r#type: &'static str,
        /// `held` if the lock is held on this server, or `lent` if it is lent to a client.
        what: String,
        /// The node that has the lock, or empty if unknown.
        node: String,
        /// The request's label, or empty if it has none.
        label: String,
        /// The mode, such as `read`, or empty if unknown.
        mode: String,
        /// The age of the hold or loan in milliseconds, or null if unknown.
        age_ms: Option<u64>,
        #[serde(skip)]
        text: String,
    },
    /// More holds or loans blocked the shutdown than were listed.
    MoreInTheWay {
        /// The number of blocking holds and loans that were not listed.
        count: u64,
    },
    /// The server is running standalone, possibly as the creditor of relays.
    Listening {
        /// The listen addresses.
        address: String,
        /// The name of the server or lock. Unprintable bytes are escaped as `\xNN`.
        name: String,
        /// The server's epoch.
        epoch: u32,
        /// The directory that stores the epoch.
        data_dir: String,
    },
    /// The server is a cluster member or is joining a cluster. This does not imply that etcd is
    /// reachable.
    #[cfg(feature = "etcd")]
    Joining {
        /// The listen addresses.
        address: String,
        /// The name of the server or lock. Unprintable bytes are escaped as `\xNN`.
        name: String,
        /// The cluster coordinator.
        coordinator: String,
        /// The name of the cluster.
        cluster: String,
    },
    /// The server is running as a relay. This does not imply that its creditor is reachable.
    Relaying {
        /// The listen addresses.
        address: String,
        /// The name of the server or lock. Unprintable bytes are escaped as `\xNN`.
        name: String,
        /// The addresses of the server that it borrows from.
        creditor: String,
    },
    /// The HTTP interface is serving the status page, metrics and health checks.
    #[cfg(feature = "http")]
    Page {
        /// The HTTP address.
        address: String,
    },
    /// The monitoring listener is serving only metrics and health checks.
    #[cfg(feature = "http")]
    Monitoring {
        /// The HTTP address.
        address: String,
    },
    /// The agent is serving locks over HTTP.
    #[cfg(feature = "http")]
    LockApi {
        /// The HTTP address, or unix:PATH.
        address: String,
    },
    /// The server has shut down on request. This is the last event.
    Stopped {
        /// Whether all credit was returned.
        clean: bool,
        /// The number of loans that were still outstanding.
        loans: u64,
    },
}

impl ServeEvent {
    /// Returns the human-readable form of the event.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::InTheWay { text, .. } => format!("not returned in time: {text}"),
            Self::MoreInTheWay { count } => format!("not returned in time: {count} more"),
            Self::Listening {
                address,
                name,
                epoch,
                data_dir,
            } => {
                let name = escape_text(name);
                format!("listening on {address} as {name}, epoch {epoch}, data in {data_dir}")
            }
            #[cfg(feature = "etcd")]
            Self::Joining {
                address,
                name,
                coordinator,
                cluster,
            } => {
                let name = escape_text(name);
                format!(
                    "listening on {address} as {name}, a member of cluster {cluster} with \
                     coordinator {coordinator}"
                )
            }
            Self::Relaying {
                address,
                name,
                creditor,
            } => {
                let name = escape_text(name);
                format!("listening on {address} as {name}, borrowing from {creditor}")
            }
            #[cfg(feature = "http")]
            Self::Page { address } => {
                format!("status page, metrics and health at http://{address}/")
            }
            #[cfg(feature = "http")]
            Self::Monitoring { address } => {
                format!("/metrics, /healthz, /readyz and /routez at http://{address}")
            }
            #[cfg(feature = "http")]
            Self::LockApi { address } => format!("locks over HTTP at {address}"),
            Self::Stopped { clean: true, .. } => "stopped: all credit was returned".into(),
            Self::Stopped { loans, .. } => format!(
                "stopped with outstanding loans: {loans}; their holders keep them if the next \
                 server continues in time, and otherwise until their leases expire"
            ),
        }
    }
}

impl From<ShutdownBlocker> for ServeEvent {
    fn from(still: ShutdownBlocker) -> Self {
        Self::InTheWay {
            name: readable(still.key.as_bytes()),
            name_hex: hex(still.key.as_bytes()),
            r#type: still.type_name,
            what: still.what.to_string(),
            text: still.to_string(),
            node: still.node,
            label: still.label,
            mode: still.mode,
            age_ms: still.age.map(millis),
        }
    }
}
