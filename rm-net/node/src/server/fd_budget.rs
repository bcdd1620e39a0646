//! The process's file descriptor budget. Most descriptors are for clients. Some are reserved for
//! operators, so that they can still diagnose a server that has run out.

use rm_core::access::Identity;
use rm_core::inspect::HealthView;
use rm_core::runtime::Host as _;
use rm_protocol::session::Refusal;
use rm_protocol::session::packet::{Hello, RefuseCode};

use super::Server;
use super::access::CallerRole;
use crate::peer::role::is_operator;
use crate::sys::os::process::files_max;

const LOG_TARGET: &str = "rm_net::server::files";

/// Number of file descriptors that clients cannot use. If the process's limit is low, a quarter of
/// the limit is reserved instead.
const RESERVED: u64 = 64;

/// Returns the number of open files at which the server stops accepting clients, given a file
/// descriptor limit of `limit`.
pub fn for_clients(limit: u64) -> u64 {
    limit - RESERVED.min(limit / 4)
}

/// Returns `true` if the server has too many open files to accept clients. Returns `false` if the
/// operating system does not report the count.
pub fn is_short(health: &HealthView) -> bool {
    health.files > 0 && health.files >= for_clients(health.files_max)
}

impl Server {
    /// Refuses a caller if too few file descriptors are left for it. `open` is a lower bound on the
    /// number of open files, not counting this connection.
    pub(super) fn check_files(
        &self,
        hello: &Hello,
        identity: &Identity,
        open: u64,
    ) -> Result<(), Refusal> {
        let most = files_max();
        let left = most.saturating_sub(open);
        if open < for_clients(most) || has_reserve(&hello.name, self.role_of(identity), left) {
            return Ok(());
        }

        if let Some(suppressed) = self.crowded.note(self.context.now()) {
            let name = String::from_utf8_lossy(&hello.name);
            tracing::warn!(target: LOG_TARGET, name = &*name, most, suppressed, "session refused: too many open files; raise the limit (ulimit -n, or \
             LimitNOFILE of the unit)");
        }
        Err(Refusal {
            code: RefuseCode::Limit,
            text: format!(
                "the server may open {most} files and cannot accept another client: raise \
                 its limit (ulimit -n, or LimitNOFILE of its unit)"
            ),
        })
    }
}

/// Returns `true` if a caller may use a reserved file descriptor when only `left` descriptors
/// remain.
#[cfg_attr(
    not(feature = "objects"),
    expect(unused_variables, reason = "only object connections need `left`")
)]
fn has_reserve(name: &[u8], role: CallerRole, left: u64) -> bool {
    match role {
        CallerRole::Client => false,
        CallerRole::Unrestricted => is_operator(name),
        // Object server connections use the same name prefix whether they come from an operator or
        // an application, so they may use only the first half of the reserve.
        #[cfg(feature = "objects")]
        CallerRole::Operator if crate::peer::role::is_for_objects(name) => left > RESERVED / 2,
        CallerRole::Operator => is_operator(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptors_are_reserved_for_operators() {
        for (most, clients) in [(64, 48), (1_024, 960), (u64::MAX, u64::MAX - RESERVED)] {
            assert_eq!(for_clients(most), clients);
        }
        for role in [CallerRole::Unrestricted, CallerRole::Operator] {
            assert!(!has_reserve(b"web-1/7", role, RESERVED));
            assert!(has_reserve(b"operator@web-1/7", role, 1));
        }
    }

    #[test]
    fn operator_name_without_operator_rights_cannot_use_reserve() {
        assert!(!has_reserve(
            b"operator@web-1/7",
            CallerRole::Client,
            RESERVED
        ));
    }

    #[test]
    #[cfg(feature = "objects")]
    fn object_connections_leave_operators_at_least_half_of_the_reserve() {
        let name = b"objects@web-1/7";
        assert!(!has_reserve(name, CallerRole::Unrestricted, RESERVED));
        assert!(has_reserve(name, CallerRole::Operator, RESERVED));
        assert!(!has_reserve(name, CallerRole::Operator, RESERVED / 2));
    }
}
