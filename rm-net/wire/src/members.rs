//! Encoding and decoding of a node's reports about its cluster and its machine.

use rm_core::inspect::{
    CoordinatorView, DataDirView, HealthView, MembersView, NodeRole, NodeState, WARNINGS_MAX,
};
use rm_core::view::{ADDRESS_BYTES_MAX, MEMBERS_MAX};

use super::enums::WireEnum as _;
use super::{WireError, cluster, generated as pb, limits, message_in, message_out, try_map};

pub(super) fn members_out(view: &MembersView) -> Result<pb::MembersAnswer, WireError> {
    limits::count("MembersAnswer.missing", view.missing.len(), MEMBERS_MAX)?;
    Ok(pb::MembersAnswer {
        node: message_out::text(&view.node),
        reg: view.reg,
        role: view.role.to_wire(),
        standing: view.standing.to_wire(),
        view: view.view.as_deref().map(cluster::view_out),
        missing: texts_out(&view.missing),
        good_for_nanos: view.good_for.map(message_out::duration),
        coordinator: Some(coordinator_out(&view.coordinator)?),
        grace_nanos: message_out::duration(view.grace),
        creditor: message_out::text(&view.creditor),
    })
}

pub(super) fn members_in(view: pb::MembersAnswer) -> Result<MembersView, WireError> {
    let missing = |name| message_in::text("MembersAnswer.missing", name);
    let coordinator = message_in::required("MembersAnswer.coordinator", view.coordinator);
    Ok(MembersView {
        node: message_in::text("MembersAnswer.node", view.node)?,
        reg: view.reg,
        role: NodeRole::from_wire("MembersAnswer.role", view.role)?,
        standing: NodeState::from_wire("MembersAnswer.standing", view.standing)?,
        view: view.view.map(cluster::view_in).transpose()?,
        missing: try_map(view.missing, missing)?,
        good_for: message_in::optional_duration("MembersAnswer.good_for", view.good_for_nanos)?,
        coordinator: coordinator_in(coordinator?)?,
        grace: message_in::duration("MembersAnswer.grace", view.grace_nanos)?,
        creditor: message_in::text("MembersAnswer.creditor", view.creditor)?,
    })
}

/// Checks that a node's address is 1 to 255 bytes long.
pub(super) const fn address(field: &'static str, address: &str) -> Result<(), WireError> {
    limits::length(field, address.len(), 1, ADDRESS_BYTES_MAX)
}

fn coordinator_out(view: &CoordinatorView) -> Result<pb::CoordinatorState, WireError> {
    let count = view.warnings.len();
    limits::count("CoordinatorState.warnings", count, WARNINGS_MAX)?;
    Ok(pb::CoordinatorState {
        kind: message_out::text(&view.kind),
        connected: view.is_connected,
        last_error: message_out::text(&view.last_error),
        version: message_out::text(&view.version),
        latency_nanos: message_out::duration(view.latency),
        warnings: texts_out(&view.warnings),
    })
}

fn texts_out(texts: &[String]) -> Vec<String> {
    texts.iter().map(|text| message_out::text(text)).collect()
}

fn coordinator_in(state: pb::CoordinatorState) -> Result<CoordinatorView, WireError> {
    let warning = |text| message_in::text("CoordinatorState.warnings", text);
    Ok(CoordinatorView {
        kind: message_in::text("CoordinatorState.kind", state.kind)?,
        is_connected: state.connected,
        last_error: message_in::text("CoordinatorState.last_error", state.last_error)?,
        version: message_in::text("CoordinatorState.version", state.version)?,
        latency: message_in::duration("CoordinatorState.latency", state.latency_nanos)?,
        warnings: try_map(state.warnings, warning)?,
    })
}

pub(super) fn health_out(view: &HealthView) -> pb::HealthAnswer {
    let data_dir = |dir: &DataDirView| pb::DataDirState {
        path: message_out::text(&dir.path),
        free_bytes: dir.free_bytes,
        error: message_out::text(&dir.error),
    };
    pb::HealthAnswer {
        node: message_out::text(&view.node),
        software: message_out::text(&view.software),
        wire: view.wire,
        wall_nanos: view.wall_nanos,
        clock_nanos: view.clock_nanos,
        clock: message_out::text(&view.clock),
        counts_suspend: view.counts_suspend,
        secured: view.is_secured,
        rules: view.rules,
        anonymous: message_out::text(&view.anonymous),
        files: view.files,
        files_max: view.files_max,
        sessions_max: view.sessions_max,
        data_dir: view.data_dir.as_ref().map(data_dir),
    }
}

pub(super) fn health_in(answer: pb::HealthAnswer) -> Result<HealthView, WireError> {
    let data_dir = |dir: pb::DataDirState| {
        Ok(DataDirView {
            path: message_in::text("DataDirState.path", dir.path)?,
            free_bytes: dir.free_bytes,
            error: message_in::text("DataDirState.error", dir.error)?,
        })
    };
    Ok(HealthView {
        node: message_in::text("HealthAnswer.node", answer.node)?,
        software: message_in::text("HealthAnswer.software", answer.software)?,
        wire: answer.wire,
        wall_nanos: answer.wall_nanos,
        clock_nanos: answer.clock_nanos,
        clock: message_in::text("HealthAnswer.clock", answer.clock)?,
        counts_suspend: answer.counts_suspend,
        is_secured: answer.secured,
        rules: answer.rules,
        anonymous: message_in::text("HealthAnswer.anonymous", answer.anonymous)?,
        files: answer.files,
        files_max: answer.files_max,
        sessions_max: answer.sessions_max,
        data_dir: answer.data_dir.map(data_dir).transpose()?,
    })
}
