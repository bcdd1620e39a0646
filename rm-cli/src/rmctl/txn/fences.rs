//! The held locks whose fencing tokens protect an `rmctl` object transaction, and the clients that
//! verify those locks.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rm_node::Client;
use rm_node::internal::host_name;
use rm_node::internal::objects::{confirm_holds, hold_of_unknown_origin};
use rm_node::objects::{CommitError, Hold};
use rm_txn::is_writer;
use tokio::time::{Instant, timeout, timeout_at};

use crate::io::exit::Failure;
use crate::remote::connect::connect_as;
use crate::remote::wait_limit::CommandWait;
use crate::rmctl::lock::environment::{CallHolds, NamedTokens, innermost_locks, innermost_type};

/// Minimum time to wait for a lock service to respond.
const CHECK_WAIT: Duration = Duration::from_secs(1);

/// The held locks that this process inherited through its environment.
#[derive(Default)]
pub(crate) struct InheritedFences {
    pub(crate) holds: Vec<Hold>,
    /// One client for each lock service, keyed by its endpoints.
    issuers: BTreeMap<Vec<String>, Client>,
}

impl InheritedFences {
    /// Returns `true` if `RM_HOLDS` lists an exclusive hold. Fails if the list cannot be read,
    /// because it may contain one.
    pub(crate) fn has_exclusive_hold() -> Result<bool, Failure> {
        let calls = CallHolds::inherited()?;
        let mut locks = calls.iter().flat_map(|call| &call.locks);
        Ok(locks.any(|(_, token)| is_writer(*token)))
    }

    /// Reads the held locks from the environment and connects to the lock services that issued
    /// them.
    ///
    /// This includes all holds in `RM_HOLDS`. It also includes locks that a script has added to
    /// `RM_LOCK` and `RM_FENCE`, which are verified with the service at `endpoints`.
    pub(crate) async fn connect(endpoints: &[String]) -> Result<Self, Failure> {
        let calls = CallHolds::inherited()?;
        let held: BTreeSet<_> = calls.iter().flat_map(|call| &call.locks).collect();
        let mut manual = innermost_locks()?;
        let manual_type = innermost_type(&calls);
        manual.retain(|lock| manual_type.is_some() && !held.contains(lock));
        if held.is_empty() && manual.is_empty() {
            let error = "no fencing token: neither RM_HOLDS nor RM_LOCK and RM_FENCE are set";
            return Err(Failure::usage(error).hint(
                "run the command under a lock, as in 'rmctl lock NAME -- rmctl txn put ..'; \
                 a lock with --file or --mode nl has no token",
            ));
        }
        let mut fences = Self::default();
        for call in &calls {
            let service = match &call.endpoints[..] {
                [] => endpoints,
                recorded => recorded,
            };
            let issuer = fences.issuer(service).await?;
            let hold = |(name, token): &(_, _)| Hold::new(call.type_id, name, *token);
            let holds = call.locks.iter().map(|lock| hold(lock).issued_by(&issuer));
            fences.holds.extend(holds);
        }
        for ((name, token), type_id) in manual.into_iter().zip(manual_type.into_iter().cycle()) {
            let hold = hold_of_unknown_origin(type_id, &name, token);
            let issuer = fences.issuer(endpoints).await?;
            fences.holds.push(hold.issued_by(&issuer));
        }
        Ok(fences)
    }

    /// Like [`connect`](Self::connect), but keeps trying for `wait` or one second, whichever is
    /// longer.
    pub(crate) async fn connect_within(
        endpoints: &[String],
        wait: Duration,
    ) -> Result<Self, Failure> {
        let connecting = CommandWait::start(Some(wait)).retry(|| Self::connect(endpoints));
        let connected = timeout(wait.max(CHECK_WAIT), connecting).await;
        connected.unwrap_or_else(|_| {
            let text = "nothing was done: the lock service did not answer in time".into();
            Err(CommitError::Unavailable { text }.into())
        })
    }

    /// Fails if a lock service reports that an inherited lock is lost. Succeeds if the service does
    /// not respond.
    pub(crate) async fn refuse_if_lost(endpoints: &[String]) -> Result<(), Failure> {
        let until = Instant::now() + CHECK_WAIT;
        let Ok(Ok(fences)) = timeout_at(until, Self::connect(endpoints)).await else {
            return Ok(());
        };
        let checked = confirm_holds(fences.holds.clone(), until).await;
        fences.close().await;
        match checked {
            Err(error @ CommitError::Fenced { .. }) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn issuer(&mut self, endpoints: &[String]) -> Result<Client, Failure> {
        if let Some(client) = self.issuers.get(endpoints) {
            return Ok(client.clone());
        }
        let client = lock_client(endpoints).await.map_err(|failure| Failure {
            error: format!("cannot confirm that the locks are held: {}", failure.error),
            ..failure
        })?;
        self.issuers.insert(endpoints.to_vec(), client.clone());
        Ok(client)
    }

    /// Ends the sessions, which would otherwise remain at the servers until their leases expire.
    pub(crate) async fn close(self) {
        for client in self.issuers.into_values() {
            client.close().await;
        }
    }
}

/// Opens a lock session for this process.
pub(super) async fn lock_client(endpoints: &[String]) -> Result<Client, Failure> {
    let name = format!("rmctl@{}/{}", host_name(), std::process::id());
    connect_as(endpoints, name).await
}

/// Returns the entities locked by the operation in `RM_OP`, with their fencing tokens. This also
/// works inside a nested `rmctl lock`.
pub(crate) fn locks_of_environment() -> Result<NamedTokens, Failure> {
    let id = std::env::var("RM_OP").ok();
    let mut calls = CallHolds::inherited()?.into_iter();
    let locks = match calls.find(|call| id.is_some() && call.operation == id) {
        Some(call) => call.locks,
        None => innermost_locks()?,
    };
    if locks.is_empty() {
        let error = "the environment does not list an operation's entities";
        return Err(Failure::usage(error).hint("run the command under 'rmctl op run'"));
    }
    Ok(locks)
}
