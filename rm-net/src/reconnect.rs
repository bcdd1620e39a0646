//! Reconnecting one session with one creditor: a connection, and another one whenever it breaks, until the session is over.
//!
//! A connection that breaks means nothing. The reconnector connects again at once, then after pauses that double, each a
//! little shorter by chance so that the clients of a server that comes back do not all come at the same moment. A
//! connection over which nothing is heard for half a lease is given up in the same way: a middlebox may have
//! forgotten it. Whether it is worth while to go on so is for the caller to decide: see [`Reconnector::fruitless_for`].
//!
//! A reconnector knows of no other session. A node that borrows from several creditors has one for each.

use std::sync::Arc;
use std::time::Duration;

use rm_core::access::Identity;
use rm_core::id::Party;
use rm_core::runtime::Host as _;
use rm_core::session::{DebtorConfig, DebtorSession, Session, SessionEffect};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::connection::PendingConnection;
use crate::context::NodeContext;
use crate::peer::{Handler, Peer, WINDOW};
use crate::transport::{Stream, Transport};

/// One attempt at a connection, and the wait for a welcome.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(3);
/// The longest first pause before the next connection is tried.
const REDIAL_MIN: Duration = Duration::from_millis(10);
/// The longest pause.
const REDIAL_MAX: Duration = Duration::from_secs(1);

/// The session that is to be opened, and its creditor.
#[derive(Debug)]
pub(crate) struct Opening {
    /// Where the creditor is.
    pub(crate) endpoint: String,
    /// The creditor's registration; 0: whoever answers.
    pub(crate) reg: u64,
    /// Which of this run's sessions with it, from 1.
    pub(crate) session: u64,
    /// How connections are made.
    pub(crate) transport: Transport,
}

/// The standing of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// It has a connection, or waits for its first welcome.
    Connected,
    /// It has none, since then.
    Broken(Instant),
    /// It has one over which it was not welcomed yet, since it had none.
    Calling(Instant),
    /// It cannot go on over another.
    Over,
}

impl Standing {
    fn broken_since(self) -> Option<Instant> {
        match self {
            Self::Broken(since) | Self::Calling(since) => Some(since),
            Self::Connected | Self::Over => None,
        }
    }
}

/// A session with a creditor that is kept connected.
pub(crate) struct Reconnector {
    context: Arc<NodeContext>,
    endpoint: String,
    transport: Transport,
    peer: Arc<Peer>,
    standing: watch::Sender<Standing>,
}

impl Reconnector {
    /// A session that is not opened yet.
    pub(crate) fn new(context: &Arc<NodeContext>, opening: Opening) -> Self {
        let Opening {
            endpoint,
            reg,
            session,
            transport,
        } = opening;
        let config = DebtorConfig {
            name: context.name.clone().into_bytes(),
            boot: context.party.boot,
            ticket: context.ticket,
            session,
            reg,
            capitals: context
                .domain()
                .map_or_else(Vec::new, |domain| domain.capitals()),
            window: WINDOW,
            patience: ATTEMPT,
        };
        let session = Session::Debtor(DebtorSession::connect(context.now(), config));
        let id = context.peers.fresh_id();
        let known = (endpoint.clone(), Identity::anonymous());
        let peer = Peer::new(&context.standing, id, Party::default(), known, session);
        Self {
            context: Arc::clone(context),
            endpoint,
            transport,
            peer,
            standing: watch::Sender::new(Standing::Connected),
        }
    }

    pub(crate) const fn peer(&self) -> &Arc<Peer> {
        &self.peer
    }

    /// Opens the session over `stream`, and keeps it until it is void. The handler gets what arrives, and lets this
    /// [note](Self::note) each effect.
    pub(crate) async fn run(&self, stream: Stream, handler: &mut dyn Handler) {
        self.context.peers.add(&self.peer);
        let first = PendingConnection::dialled(&self.context.self_connections, stream);
        let session = self.peer.run(first, handler);
        tokio::select! {
            () = session => {}
            () = self.redial() => {}
        }
        self.context.peers.remove(self.peer.id);
    }

    /// Whether it cannot go on over another connection.
    pub(crate) fn is_over(&self) -> bool {
        *self.standing.borrow() == Standing::Over
    }

    /// Whether there is no connection over which it goes on at the moment, and there may be another.
    pub(crate) fn is_broken(&self) -> bool {
        self.standing.borrow().broken_since().is_some()
    }

    /// Waits until there is no connection over which it goes on. Cancel safe.
    pub(crate) async fn breaks(&self) {
        let mut standing = self.standing.subscribe();
        // The sender is ours: it does not go away.
        let _ = standing.wait_for(|now| *now != Standing::Connected).await;
    }

    /// For how long there has been no connection over which it goes on.
    pub(crate) fn fruitless_for(&self) -> Duration {
        let since = self.standing.borrow().broken_since();
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Follows what becomes of the connection.
    pub(crate) fn note(&self, effect: &SessionEffect) {
        match effect {
            SessionEffect::Disconnected(_) => {
                let since = self.standing.borrow().broken_since();
                let since = since.unwrap_or_else(Instant::now);
                self.standing.send_replace(Standing::Broken(since));
            }
            SessionEffect::Resumed => {
                self.standing.send_replace(Standing::Connected);
            }
            SessionEffect::Ended(_) | SessionEffect::Void(_) => {
                self.standing.send_replace(Standing::Over);
            }
            SessionEffect::Silent => {
                tracing::info!(
                    endpoint = self.endpoint,
                    "nothing is heard: connecting again"
                );
                self.peer.hang_up();
            }
            SessionEffect::ClaimsSaid { .. }
            | SessionEffect::Deliver(_)
            | SessionEffect::Established(_)
            | SessionEffect::Extended { .. }
            | SessionEffect::Heard
            | SessionEffect::JeopardyCleared
            | SessionEffect::JeopardyStarted { .. } => {}
        }
    }

    /// Makes another connection whenever there is none. Never ends.
    async fn redial(&self) {
        let mut standing = self.standing.subscribe();
        let mut pause = REDIAL_MIN;
        loop {
            // The sender is ours: it does not go away.
            let _ = standing
                .wait_for(|now| matches!(now, Standing::Broken(_)))
                .await;
            tokio::time::sleep(jittered(pause)).await;
            pause = (pause * 2).min(REDIAL_MAX);
            let attempt = tokio::time::timeout(ATTEMPT, self.transport.dial(&self.endpoint));
            let stream = match attempt.await {
                Ok(Ok(stream)) => stream,
                Ok(Err(error)) => {
                    tracing::debug!(endpoint = self.endpoint, %error, "no connection");
                    continue;
                }
                Err(_) => continue,
            };
            let calls = self.standing.send_if_modified(|now| match *now {
                Standing::Broken(since) => {
                    *now = Standing::Calling(since);
                    true
                }
                Standing::Calling(_) | Standing::Connected | Standing::Over => false,
            });
            if calls {
                self.peer.offer(PendingConnection::dialled(
                    &self.context.self_connections,
                    stream,
                ));
                let answered = standing.wait_for(|now| !matches!(now, Standing::Calling(_)));
                if answered.await.is_ok_and(|now| *now == Standing::Connected) {
                    pause = REDIAL_MIN;
                }
            }
        }
    }
}

/// At least half of it, by chance.
pub(crate) fn jittered(pause: Duration) -> Duration {
    // Without randomness from the system they come at the same moment, which is no more than a nuisance.
    let random = getrandom::u32().unwrap_or(u32::MAX);
    let half = pause / 2;
    half + half.mul_f64(f64::from(random) / f64::from(u32::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_is_shortened_by_half_at_most() {
        for _ in 0..1_000 {
            let pause = jittered(REDIAL_MAX);
            assert!((REDIAL_MAX / 2..=REDIAL_MAX).contains(&pause), "{pause:?}");
        }
    }
}
