//! Caller roles. A caller announces its role through a prefix in its name, before it sends any
//! request.

/// The name prefix that identifies an operator's connection.
pub(crate) const OPERATOR_PREFIX: &str = "operator@";
/// The name under which a member checks that it can reach a joining server. That server does not
/// know the names of the members yet.
pub(crate) const MEMBER_PROBE: &str = "member@";
/// The reason in the `Bye` with which a server confirms a complete drain to its operators.
pub(crate) const DRAIN_COMPLETE: &str = "the drain is complete";
/// The name prefix that identifies a connection to an object server.
pub(crate) const OBJECTS_PREFIX: &str = "objects@";

/// Returns `true` if the caller only sends queries and commands.
///
/// A server reserves file descriptors for such callers. It lends them nothing, so they never
/// appear in the list of borrowers.
pub(crate) fn is_operator(name: &[u8]) -> bool {
    name.starts_with(OPERATOR_PREFIX.as_bytes())
}

/// Returns `true` if the caller speaks the object protocol.
#[cfg(feature = "objects")]
pub(crate) fn is_for_objects(name: &[u8]) -> bool {
    name.starts_with(OBJECTS_PREFIX.as_bytes())
}

/// Returns `true` if a server would take a node called `name` for a caller with a role.
pub(crate) fn announces_role(name: &str) -> bool {
    is_operator(name.as_bytes()) || name.starts_with(OBJECTS_PREFIX) || name == MEMBER_PROBE
}
