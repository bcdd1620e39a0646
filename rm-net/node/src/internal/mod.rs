//! Everything that `rmd`, `rmctl`, models and the Python package need beyond the public API.
//!
//! `rm-net` does not re-export this module, and any release may change it. If other programs could
//! use an item, add it to the public API instead.

#[cfg(feature = "dlm")]
pub mod any_lock;
mod client;

pub use self::client::ClientExt;
pub use crate::client::builder::ClientBuilderExt;
pub use crate::client::model::client_in_model;
pub use crate::context::promises::Promise;
pub use crate::data_dir::relay_restart::SavedCallers;
pub use crate::node::builder::NodeBuilderExt;
pub use crate::node::ext::NodeExt;
pub use crate::node::proxy::ProxyExt;
pub use crate::node::relay_restart::HandoverExt;
pub use crate::operator::OperatorExt;
pub use crate::transport::ext::TransportExt;
#[cfg(feature = "rustls")]
pub use crate::{client::builder::environment::tls_files_from_env, transport::tls::TlsConfigExt};

// The way in which a blocked Python thread reads its own answer.
pub use crate::peer::direct_reader::blocking::AnswerReader;

// The resource types of a daemon, and their names in access rules.
pub use crate::context::types::{OBJECT_TYPE_NAME, TypeList};

/// The names, checks and tasks of roles and groups.
pub mod roles {
    pub use crate::roles::announcement::announced_shards;
    pub use crate::roles::error::{check_label, check_name, check_shard_count};
    pub use crate::roles::names::{InternalLock, SEPARATOR, bell_name};
    pub use crate::roles::tasks::Task;
}

/// Administration of objects, transactions and operations.
#[cfg(feature = "txn")]
pub mod objects {
    pub use crate::objects::admin::*;
}

// Names and limits that are needed to interpret a server's status and health reports.
pub use crate::context::operator_state::{KEEPS_OBJECTS, OBJECTS_SUSPENDED, RENEW_WITHIN};
pub use crate::context::warning_kind::WarningKind;
pub use crate::context::{BEFORE_RESTART, HTTP_CALLERS};
pub use crate::server::fd_budget::{for_clients, is_short};
pub use crate::server::queries::via::{is_behind, is_redundant, relays};

// System helpers that `rmd` and `rmctl` share with the library so that they behave the same way.
pub use crate::address::{is_loopback, mask_password};
pub use crate::data_dir::{check_contents as check_data_dir, state_home};
pub use crate::sys::durable::sync_dir;
pub use crate::sys::executor::available;
pub use crate::sys::heap::fix_heap_thresholds;
pub use crate::sys::process_identity::host_name;
pub use crate::sys::task;
#[cfg(unix)]
pub use crate::sys::unix::{
    agent::{
        check_agent_dir, create_agent_dir, default_agent_socket, find_agent, find_agent_socket,
    },
    exit_proof::ExitWatch,
    unix_socket::{SocketFile, check_directory, place},
};
pub use crate::transport::discovery::discover_endpoints;
pub use crate::transport::stagger::first_success;

/// Returns `true` if the refusal is temporary, so that a retry may succeed.
#[must_use]
pub const fn may_pass(error: &crate::ConnectError) -> bool {
    error.may_pass()
}
