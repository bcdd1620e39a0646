//! Answers operators' queries about the cluster state and the health of this machine.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use rm_core::driver::Driver;
use rm_core::inspect::{
    CoordinatorView, DataDirView, HealthView, MembersView, NodeRole, NodeState, WARNINGS_MAX,
};
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_core::view::{MemberState, RootId, View};
use rm_protocol::cluster::Lender;
use rm_protocol::session::packet::WIRE_VERSION;

use super::client_certificates::CertifiedClient;
use super::{SESSIONS_MAX, Server};
use crate::context::NodeContext;
use crate::context::warning_kind::REFUSED;
use crate::error::ConnectError;
use crate::peer::Peer;
use crate::sys::clock::{BootClock, CLOCK_NAME, COUNTS_SUSPEND, stamp_now};
use crate::sys::os::process::{files_max, open_files};

impl Server {
    /// Returns the state of the cluster as this node sees it.
    pub(super) fn members(&self) -> MembersView {
        let now = self.context.now();
        let coordinator = self.context.operators.coordinator();
        let mut members = MembersView {
            node: self.context.name.clone(),
            reg: self.config.reg,
            role: self.role,
            creditor: self.creditor.clone().unwrap_or_default(),
            coordinator: coordinator.unwrap_or_else(|| CoordinatorView {
                kind: self.coordinator.clone(),
                is_connected: true,
                ..CoordinatorView::default()
            }),
            ..MembersView::default()
        };

        let lender = self.lender();
        let refusals = self.context.operators.refusals();
        let warnings = &mut members.coordinator.warnings;
        self.add_warnings(warnings, lender.as_deref(), &refusals, now);

        match lender {
            Some(lender) => self.describe_root(&mut members, &lender, now),
            None => self.describe_relay(&mut members, &refusals),
        }
        if self.context.operators.is_draining() || self.context.stopping.is_cancelled() {
            members.standing = NodeState::Leaving;
        }
        members
    }

    /// Appends this server's warnings, up to the limit. `refusals` are the errors with which other
    /// servers have refused this one.
    fn add_warnings(
        &self,
        warnings: &mut Vec<String>,
        lender: Option<&Lender>,
        refusals: &[ConnectError],
        now: Time,
    ) {
        let name = &self.context.name;
        if let Some(lender) = lender {
            warnings.extend(self.broken_links(lender, now));
            warnings.extend(self.awaited_warning(lender, now));
            warnings.extend(self.lost_members());
        }
        warnings.extend(self.wrong_clocks.warnings(now));
        #[cfg(feature = "rustls")]
        warnings.extend(self.context.operators.expiry_warnings(name));

        // Members report a temporary refusal as a broken link if it lasts.
        let is_reported = |error: &&ConnectError| lender.is_none() || !error.may_pass();
        let reported = refusals.iter().filter(is_reported);
        warnings.extend(reported.map(|error| format!("{REFUSED}{name} cannot connect: {error}")));

        let connected = || self.connected_clients();
        warnings.extend(self.refused_callers.warnings(now, name));
        warnings.extend(self.client_certificates.warnings(now, connected));
        warnings.truncate(WARNINGS_MAX);
    }

    fn connected_clients(&self) -> BTreeSet<CertifiedClient> {
        let peers = self.context.peers.all();
        let clients = peers.iter().filter_map(|peer| {
            let host = peer.remote_address()?.ip().to_string();
            let identity = peer.identity.clone();
            Some(CertifiedClient { identity, host })
        });
        clients.collect()
    }

    /// Fills in the state of a cluster member or a standalone server.
    fn describe_root(&self, members: &mut MembersView, lender: &Lender, now: Time) {
        members.standing = node_state(lender, now);
        members.view = lender.view().cloned();
        let view = members.view.as_deref();
        members.missing = lender.missing().map(|id| name_in(view, id)).collect();
        members.grace = lender.grace(now);
        if self.role == NodeRole::Member {
            members.good_for = Some(lender.good_until().since(now));
        }
    }

    /// Fills in the state of a relay, for which its creditor takes the place of the coordinator.
    fn describe_relay(&self, members: &mut MembersView, refusals: &[ConnectError]) {
        let domain = self.context.domain();
        members.good_for = domain.and_then(|domain| Driver::of(&domain).valid_for());

        // A relay that cannot follow its service grants nothing, even under a valid lease.
        let is_stranded = |error: &ConnectError| matches!(error, ConnectError::LowerEpoch { .. });
        members.coordinator.is_connected =
            members.good_for != Some(Duration::ZERO) && !refusals.iter().any(is_stranded);
        if !members.coordinator.is_connected {
            members.standing = NodeState::Suspended;
            let refusal = refusals.iter().min_by_key(|error| error.may_pass());
            members.coordinator.last_error = refusal.map(ToString::to_string).unwrap_or_default();
            return;
        }

        // The lease outlasts the connection, so cached credit is still lent for a while.
        let sessions = self.context.peers.all();
        let is_upstream_link = |peer: &Arc<Peer>| !peer.is_creditor() && peer.is_connected();
        if !sessions.iter().any(is_upstream_link) {
            members.coordinator.last_error = format!(
                "this relay has no connection to {}, and grants only cached locks",
                members.creditor
            );
        }
    }

    /// Checks the health of this node's machine. The checks run in a blocking task, because the
    /// disk may be slow.
    pub(super) async fn health(&self) -> HealthView {
        let context = Arc::clone(&self.context);
        let checked = (self.context.executor)
            .spawn_blocking(move || (check_data_dir(&context), open_files()));
        let (data_dir, files) = checked.await.unwrap_or_default();

        let (rules, anonymous) = self.describe_rules();
        HealthView {
            node: self.context.name.clone(),
            software: env!("CARGO_PKG_VERSION").into(),
            wire: WIRE_VERSION,
            wall_nanos: stamp_now().as_nanos(),
            clock_nanos: BootClock::new().now().as_nanos(),
            clock: CLOCK_NAME.into(),
            counts_suspend: COUNTS_SUSPEND,
            is_secured: self.context.rules.knows_callers(),
            rules,
            anonymous,
            files,
            files_max: files_max(),
            sessions_max: u32::try_from(SESSIONS_MAX).unwrap_or(u32::MAX),
            data_dir,
        }
    }
}

fn node_state(lender: &Lender, now: Time) -> NodeState {
    let member = lender.view().map(|view| view.member(lender.id()));
    match member.map(|member| member.map(|member| member.state)) {
        None | Some(None) => NodeState::Outside,
        Some(Some(_)) if now >= lender.good_until() => NodeState::Suspended,
        Some(Some(_)) if !lender.is_active() => NodeState::Gathering,
        Some(Some(MemberState::Leaving)) => NodeState::Leaving,
        Some(Some(MemberState::Full)) => NodeState::Active,
    }
}

fn name_in(view: Option<&View>, id: RootId) -> String {
    match view.and_then(|view| view.member(id)) {
        Some(member) => String::from_utf8_lossy(&member.name).into_owned(),
        None => id.to_string(),
    }
}

/// Checks the data directory and the object database, if the node has them. This call blocks.
fn check_data_dir(context: &NodeContext) -> Option<DataDirView> {
    let view = context.operators.data_dir.get()?.check();
    #[cfg(feature = "objects")]
    if view.error.is_empty()
        && let Some(error) = context.objects.get().and_then(|it| it.disk_fault())
    {
        return Some(DataDirView { error, ..view });
    }
    Some(view)
}
