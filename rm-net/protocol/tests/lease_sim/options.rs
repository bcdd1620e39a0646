//! The optional features of a session: shorter leases, idle leases, and saved sessions.

use std::time::Duration;

use rm_protocol::session::packet::HelloOptions;
use rm_protocol::session::{CreditorSession, DebtorSession, Window};

use super::{Connection, Faults, MS, Verdict, World, creditor_config};

/// The features that a run uses.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    /// Whether the debtor renews as often as a proxy does.
    pub(crate) renews_early: bool,
    /// The lease that the debtor asks for.
    pub(crate) lease: Option<Duration>,
    /// Whether the messages pause for long enough that the session becomes idle.
    pub(crate) idles: bool,
    /// Whether either side may save its session and continue it in a new process.
    pub(crate) restarts: bool,
    /// Whether a hello carries the first renewal and messages. Some creditors ignore them.
    pub(crate) early_data: bool,
    /// Whether renewals and their answers may overtake earlier packets.
    pub(crate) overtakes: bool,
}

impl World {
    /// Applies the options to a new session.
    pub(crate) fn prepare(&mut self, session: DebtorSession) -> DebtorSession {
        let mut session = session.with_options(HelloOptions {
            lease: self.options.lease,
            ..HelloOptions::default()
        });
        if !self.options.early_data {
            return session;
        }
        let said = self.said.entry(self.sessions - 1).or_default();
        for _ in 0..self.random.below(12) {
            said[0] += 1;
            session.push(super::talk::upward(said[0])).expect("room");
        }
        session.with_early_data()
    }

    /// Sends the withdrawal of the current session on a new connection, if one is due.
    pub(crate) fn withdraw(&mut self) -> Verdict {
        let debtor = self.debtor.as_mut();
        let Some(packets) = debtor.and_then(DebtorSession::take_withdrawal) else {
            return Ok(());
        };

        let session = self.sessions - 1;
        if self.trusted == Some(session) || self.lost.contains(&session) {
            return Err(format!("session {session} had a lease, and was withdrawn"));
        }

        let mut connection = self.new_connection();
        for body in packets {
            connection.up.send(self.now, body, &mut self.random);
        }
        self.connections.push(connection);
        Ok(())
    }

    pub(crate) fn new_connection(&self) -> Connection {
        // Without other traffic, a renewal whose round trip takes seconds is a fault.
        let is_prompt =
            (self.options.idles || self.options.renews_early) && self.faults == Faults::None;
        let mut connection = Connection::default();
        (connection.up.is_prompt, connection.down.is_prompt) = (is_prompt, is_prompt);
        for pipe in [&mut connection.up, &mut connection.down] {
            pipe.overtakes = self.options.overtakes;
        }
        connection
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.debtor.as_ref().is_some_and(DebtorSession::is_idle)
    }

    pub(crate) fn go_idle(&mut self) {
        self.idle_renewals += u32::from(self.is_idle());
        self.debtor.iter_mut().for_each(DebtorSession::go_idle);
    }

    /// Replaces one side of the current session with a restored copy, which breaks the connection.
    pub(crate) fn restart(&mut self) {
        let Some(session) = self.trusted else {
            return;
        };
        self.break_off();
        let local = self.creditor_local();
        if self.random.one_in(2) {
            if let Some(saved) = self.debtor.as_ref().and_then(DebtorSession::save) {
                let timeout = Duration::from_secs(10);
                self.debtor = DebtorSession::restore(saved, Window::default(), timeout).ok();
                self.connect_at = Some(self.now + self.random.below(500) * MS);
            }
        } else if let Some(saved) = self.creditors[&session].save(local) {
            let restored = CreditorSession::restore(local, &creditor_config(), saved);
            self.creditors
                .insert(session, restored.expect("valid terms"));
        }
    }
}
