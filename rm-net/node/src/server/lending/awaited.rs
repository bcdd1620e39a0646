//! Names the clients for whose claims a new root withholds locks.

use std::time::Duration;

use rm_core::handover::lists::BorrowerEntry;
use rm_core::handover::summary::NameSummary;
use rm_core::id::Incarnation;
use rm_core::inspect::ResourceView;
use rm_core::runtime::Host as _;
use rm_core::time::Time;
use rm_protocol::cluster::Lender;

use crate::context::BEFORE_RESTART;
use crate::context::warning_kind::AWAITED;
use crate::server::Server;

const LOG_TARGET: &str = "rm_net::server::recovery";

/// How long a client may take to claim its locks before it is named. A live client is faster.
const NAMED_AFTER: Duration = Duration::from_secs(1);

/// Maximum number of clients that one message names.
const NAMED_MAX: usize = 16;

/// Maximum number of log entries for one wait.
const LOGGED_MAX: usize = 1_024;

/// Whether the clients of the current wait have been logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum AwaitedLog {
    #[default]
    Pending,
    Written,
}

impl AwaitedLog {
    /// Logs the awaited clients once per wait, with the locks that are withheld for each.
    pub(super) fn update(&mut self, server: &Server, lender: &Lender, now: Time) {
        let mut awaited = lender.awaited(now, NAMED_AFTER).peekable();
        if awaited.peek().is_none() {
            *self = Self::Pending;
        } else if std::mem::replace(self, Self::Written) == Self::Pending {
            let for_at_most = lender.grace(now);
            for (&incarnation, entry) in awaited.take(LOGGED_MAX) {
                let client = server.name_of_borrower(incarnation, entry);
                let is_known = entry.names != NameSummary::everything();
                let locks = is_known.then(|| tracing::field::display(&entry.names));
                tracing::warn!(target: LOG_TARGET, client, locks, ?for_at_most, "a client of the previous server has not claimed its locks: withholding them until its lease expires");
            }
        }
    }
}

impl Server {
    /// Returns a warning that names the awaited clients, if there are any.
    ///
    /// The warning omits the locks, because the access rules may hide their names from the caller.
    pub(in crate::server) fn awaited_warning(&self, lender: &Lender, now: Time) -> Option<String> {
        let list = self.list_names(lender.awaited(now, NAMED_AFTER))?;
        Some(format!("{AWAITED}{}: {list}", self.context.name))
    }

    /// Labels a resource's unclaimed credit with the clients that may have it.
    pub(in crate::server) fn label_unclaimed(&self, view: &mut ResourceView) {
        let mut entries = view.entries.iter_mut();
        if let Some(unclaimed) = entries.find(|entry| entry.node == BEFORE_RESTART)
            && let Some(lender) = self.lender()
        {
            let awaited = lender.awaited(self.context.now(), Duration::ZERO);
            let possible = awaited.filter(|(_, entry)| entry.names.covers(&view.key));
            unclaimed.label = self.list_names(possible).unwrap_or_default();
        }
    }

    fn list_names<'a>(
        &self,
        mut awaited: impl Iterator<Item = (&'a Incarnation, &'a BorrowerEntry)>,
    ) -> Option<String> {
        let named = awaited.by_ref().take(NAMED_MAX);
        let names = named.map(|(&incarnation, entry)| self.name_of_borrower(incarnation, entry));
        let mut list = names.reduce(|list, name| format!("{list}, {name}"))?;
        if let others @ 1.. = awaited.count() {
            list = format!("{list} and {others} more");
        }
        Some(list)
    }

    /// Returns the name of a listed process. The list may lack the name, but the process may still
    /// have a session with this server.
    fn name_of_borrower(&self, incarnation: Incarnation, entry: &BorrowerEntry) -> String {
        if !entry.node_name.is_empty() {
            return entry.node_name.to_string();
        }

        let peers = self.context.peers.of_node(incarnation.node);
        let connected = peers.first().map(|peer| &peer.name);
        match connected.or_else(|| self.former_names.get(&incarnation.node)) {
            Some(name) => name.clone(),
            None => format!("process {:016x}", incarnation.boot.0),
        }
    }
}
