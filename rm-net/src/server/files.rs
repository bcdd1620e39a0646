//! The files that the process may have open: most are for sessions, and some are kept for operators, who find out why there
//! are no more.

#[cfg(feature = "http")]
use rm_core::inspect::HealthView;
use rm_core::runtime::Host as _;
use rm_core::session::Refusal;
use rm_core::session::packet::{Hello, RefuseCode};
use rustix::process::{Resource, getrlimit};

use super::Server;
use crate::operator::is_operator;

/// Files that no client gets; where few may be open, a quarter of them.
const KEPT: u64 = 64;

/// Returns with how many files open a server that may open `most` takes no new clients.
pub(crate) fn for_clients(most: u64) -> u64 {
    most - KEPT.min(most / 4)
}

/// Returns whether a server has so many open. Where the system does not tell how many there are, nobody knows.
#[cfg(feature = "http")]
pub(crate) fn is_short(health: &HealthView) -> bool {
    health.files > 0 && health.files >= for_clients(health.files_max)
}

impl Server {
    /// Refuses a client for which too few files are left. `open`: how many there are without it, at least.
    pub(super) fn check_files(&self, hello: &Hello, open: u64) -> Result<(), Refusal> {
        let most = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        if has_room(hello, open, most) {
            return Ok(());
        }
        if let Some(suppressed) = self.crowded.note(self.context.now()) {
            let name = String::from_utf8_lossy(&hello.name);
            tracing::warn!(%name, most, suppressed, "no session: too few files may be open; raise the limit (ulimit -n, or LimitNOFILE of the unit)");
        }
        Err(Refusal {
            code: RefuseCode::Limit,
            text: format!(
                "the server may open {most} files, and has no room for another client: raise its limit (ulimit -n, or LimitNOFILE \
                 of its unit)"
            ),
        })
    }
}

fn has_room(hello: &Hello, open: u64, most: u64) -> bool {
    is_operator(&hello.name) || open < for_clients(most)
}

#[cfg(test)]
mod tests {
    use rm_core::id::Boot;
    use rm_core::session::Ticket;
    use rm_core::session::packet::WIRE_VERSION;

    use super::*;

    #[test]
    fn what_is_kept_from_clients_is_there_for_operators() {
        let hello = |name: &str| Hello {
            version: WIRE_VERSION,
            name: name.into(),
            boot: Boot(1),
            ticket: Ticket([0; 16]),
            session: 1,
            reg: 0,
            next_expected: 1,
            capitals: Vec::new(),
        };
        for (most, clients) in [(64, 48), (1_024, 960), (u64::MAX, u64::MAX - KEPT)] {
            assert!(has_room(&hello("web-1/7"), clients - 1, most));
            assert!(!has_room(&hello("web-1/7"), clients, most));
            assert!(has_room(&hello("operator@web-1/7"), clients, most));
        }
    }
}
