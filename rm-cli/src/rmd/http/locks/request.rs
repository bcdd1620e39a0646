//! The validation of a request for a lock.

use std::time::Duration;

use hyper::StatusCode;
use rm_core::access::NeededRights;
use rm_core::id::ResourceKey;
use rm_core::lease::LeaseTerms;
use rm_core::message::BlockerKind;
use rm_core::modes::DeclaredType;
use rm_core::runtime::AcquireError;
use rm_node::Node;
use rm_node::internal::NodeExt as _;

use super::body::HoldBody;
use super::sender::Sender;
use super::target::HoldTarget;
use super::{ApiCaller, LockApi, identity_of};
use crate::rmd::http::reply::{HttpReply, invalid};

/// The default lease, in milliseconds.
const LEASE_MS: u64 = 10_000;
/// Maximum length of a label before it is truncated. The table keeps the whole label.
const LABEL_BYTES_MAX: usize = 4 * 1_024;

/// A valid request.
#[derive(Debug)]
pub(super) struct HoldRequest {
    pub(super) body: HoldBody,
    pub(super) target: HoldTarget,
    pub(super) terms: LeaseTerms,
    pub(super) timeout: Option<Duration>,
    /// The resources that the locks consist of.
    pub(super) resources: Vec<(ResourceKey, NeededRights)>,
    /// The process whose exit releases the lock.
    pub(super) process: Option<i32>,
    /// The caller's user ID, if the caller is on a Unix socket.
    pub(super) user: Option<u32>,
}

impl HoldRequest {
    pub(super) fn new(
        api: &LockApi,
        caller: &ApiCaller,
        body: HoldBody,
    ) -> Result<Self, HttpReply> {
        let process = match body.release_on_exit {
            Some(true) => Some(sending_process(caller)?),
            Some(false) | None => None,
        };
        let request = Self::parse(&api.declared, body, caller.user(), process)?;

        request.check_rules(&api.node).map_err(|error| {
            let hint = "change the agent's access rules; a caller on TCP is `anonymous`";
            HttpReply::refuse(StatusCode::FORBIDDEN, &error, hint)
        })?;
        Ok(request)
    }

    /// Validates the fields of a request, without consulting the access rules.
    pub(super) fn parse(
        declared: &[DeclaredType],
        body: HoldBody,
        user: Option<u32>,
        process: Option<i32>,
    ) -> Result<Self, HttpReply> {
        if body.label.as_ref().map_or(0, String::len) > LABEL_BYTES_MAX {
            let error = format!("the label is longer than {LABEL_BYTES_MAX} bytes");
            let status = StatusCode::PAYLOAD_TOO_LARGE;
            return Err(HttpReply::refuse(status, &error, "shorten `label`"));
        }
        let target = HoldTarget::parse(declared, &body)?;
        let resources = target.resources();
        let terms = LeaseTerms::new(Duration::from_millis(body.lease_ms.unwrap_or(LEASE_MS)));

        Ok(Self {
            resources: resources.map_err(|error| invalid(&error.to_string(), "correct `name`"))?,
            terms: terms.map_err(|error| invalid(&error.to_string(), "correct `lease_ms`"))?,
            timeout: body.timeout_ms.map(Duration::from_millis),
            user,
            body,
            target,
            process,
        })
    }

    /// Returns `true` if this request is a retry of `earlier`. With `release_on_exit`, it must come
    /// from the same process, because only that process is watched.
    pub(super) fn repeats(&self, earlier: &Self) -> bool {
        self.body == earlier.body && self.process == earlier.process
    }

    /// Removes the labels of waiting requests from `error` if the rules hide a name below one of the
    /// path's ancestors. Such a request may be for the hidden name.
    pub(super) fn redact(&self, node: &Node, error: &mut AcquireError) {
        let (AcquireError::Busy { holders } | AcquireError::Timeout { holders, .. }) = error else {
            return;
        };
        let (rules, identity) = (node.rules(), identity_of(self.user));
        let mut keys = self.resources.iter().map(|(key, _)| key);
        if !node.has_rules() || keys.all(|key| rules.reveals(&identity, self.target.type_id(), key))
        {
            return;
        }

        for blocker in holders {
            if blocker.kind == BlockerKind::Older {
                blocker.label.clear();
            }
        }
    }

    /// Checks that the current access rules allow the caller to hold the lock.
    pub(super) fn check_rules(&self, node: &Node) -> Result<(), String> {
        if !node.has_rules() {
            return Ok(());
        }
        let (rules, type_id) = (node.rules(), self.target.type_id());
        let identity = identity_of(self.user);
        self.resources.iter().try_for_each(|(key, rights)| {
            let checked = rights.check(
                || rules.allowance(&identity, type_id, key),
                || rules.intention_allowance(&identity, type_id, key),
            );
            checked.map_err(|why| format!("not allowed: {why}"))
        })
    }
}

/// Returns the ID of the process that has sent the current request.
fn sending_process(caller: &ApiCaller) -> Result<i32, HttpReply> {
    let sender = match caller {
        ApiCaller::Tcp { .. } => Sender::Unknown,
        ApiCaller::Unix { sender, .. } => sender.get(),
    };
    let (error, hint) = match sender {
        Sender::Process(id) => return Ok(id),
        Sender::Several => (
            "cannot watch the caller's process: several processes have used this connection",
            "open a new connection after a fork, or omit `release_on_exit`",
        ),
        Sender::Unknown => (
            "the agent cannot see the caller's process",
            "omit `release_on_exit`, or use a Unix socket from the agent's PID namespace on Linux",
        ),
    };
    Err(invalid(error, hint))
}
