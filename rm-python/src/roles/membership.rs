//! The membership in a group.

use std::sync::{Arc, Weak};

use futures_util::stream::{StreamExt as _, try_unfold};
use pyo3::prelude::*;
use rm_node::roles::{Member, MemberStatus};
use rm_process::ProcessBound;

use super::ownership::{Owned, PyOwnership};
use super::session::RoleSession;
use super::subscription::Subscription;
use crate::error::inherited;
use crate::operation::{OperationOutput, PyOperation};

/// A member, which leaves its group when it is closed or collected.
#[pyclass(frozen, name = "Membership", module = "rmlock._native")]
pub(crate) struct PyMembership(ProcessBound<MembershipState>);

struct MembershipState {
    shards: Arc<Subscription<PyOwnership>>,
    /// The member, which belongs to `shards`.
    member: Weak<Member>,
}

impl PyMembership {
    pub(super) fn new(session: RoleSession, member: Member) -> Self {
        let member = Arc::new(member);
        let weak = Arc::downgrade(&member);
        let shards = try_unfold((member, session), |(member, session)| async move {
            let shard = session.outcome("join", member.accept()).await?;
            let shard = shard.map(|shard| PyOwnership::new(&session, Owned::Shard(shard)));
            Ok(shard.map(|shard| (shard, (member, session))))
        });

        Self(ProcessBound::new(MembershipState {
            shards: Subscription::new(shards.boxed()),
            member: weak,
        }))
    }

    fn state(&self) -> Option<&MembershipState> {
        (!ProcessBound::is_inherited(&self.0)).then(|| &*self.0)
    }
}

#[pymethods]
impl PyMembership {
    /// Waits for the next shard. The result is `None` if the membership has ended.
    fn next(&self) -> PyResult<PyOperation> {
        let shards = Arc::clone(&self.state().ok_or_else(inherited)?.shards);
        Ok(PyOperation::new(None, async move {
            shards.next().await.map(OperationOutput::Ownership)
        }))
    }

    fn status(&self) -> &'static str {
        let member = self.state().and_then(|state| state.member.upgrade());
        match member.map(|member| member.status()) {
            Some(MemberStatus::Joining) => "joining",
            Some(MemberStatus::Joined) => "joined",
            Some(MemberStatus::GroupFull) => "group_full",
            Some(MemberStatus::Unreachable) => "unreachable",
            Some(MemberStatus::Suspended) => "suspended",
            _ => "ended",
        }
    }

    fn close(&self) {
        if let Some(state) = self.state() {
            state.shards.close();
        }
    }
}
