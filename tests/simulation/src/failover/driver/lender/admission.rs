//! Admission of a debtor's connection to a new or an existing session.

use rm_core::access::Identity;
use rm_core::driver::Driver;
use rm_core::id::{NodeId, PeerId};
use rm_core::time::Time;
use rm_protocol::session::packet::{Body, Hello};
use rm_protocol::session::{Admission, CreditorSession};

use super::super::{Fault, Line, Outbox, PacketHeader};
use super::{Downward, Lending};
use crate::failover::network::ConnectionId;

impl Lending {
    pub(super) fn on_hello(
        &mut self,
        now: Time,
        line: Line,
        hello: &Hello,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        self.peers += 1;
        let peer = PeerId(self.peers);
        match self.sessions.admit(hello, &Identity::anonymous(), peer) {
            Admission::New => {}
            Admission::Succeeds { ends } => {
                self.input(ends, out, CreditorSession::on_superseded)?
            }
            Admission::Resumes { peer } => return self.resume(now, (peer, line), hello, out),
            Admission::Gone { reason } => {
                self.turn_away(line, reason, out);
                return Ok(());
            }
            Admission::Refused(refusal) => return Err(Fault(format!("refused: {refusal}"))),
        }

        let session = CreditorSession::accept(now, &self.config, hello);
        let incarnation = session.party();
        if !self.is_own(incarnation) {
            self.borrowers.add(incarnation);
        }
        self.fake_host.introduce(peer, incarnation);
        let line = Some(line);
        self.downward.insert(peer, Downward { session, line });
        self.on_connected(incarnation.node);

        let Some(early) = hello.options.early.clone() else {
            return Ok(());
        };
        self.input(peer, out, |session, fx| {
            session.on_early_data(now, early, fx)
        })
    }

    fn turn_away(&self, mut line: Line, reason: String, out: &mut Outbox) {
        let view = self.lender.view();
        let stamp = Driver::of(&self.domain).stamps().highest();
        line.say(PacketHeader { view, stamp }, Body::Gone { reason }, out);
        line.close(out);
    }

    fn resume(
        &mut self,
        now: Time,
        (peer, line): (PeerId, Line),
        hello: &Hello,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        if let Err(why) = self.input(peer, out, |session, fx| session.resume(now, hello, fx))? {
            self.turn_away(line, why.to_string(), out);
            return Ok(());
        }

        let downward = self.downward.get_mut(&peer).expect("the session exists");
        if let Some(former) = downward.line.replace(line) {
            former.close(out);
        }
        out.counts.resumptions += 1;
        self.on_connected(NodeId::of_name(&hello.name));
        Ok(())
    }

    pub(in crate::failover) fn on_broken(
        &mut self,
        id: ConnectionId,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        self.pending.remove(&id);
        let Some(peer) = self.whose(id) else {
            return Ok(());
        };
        if let Some(downward) = self.downward.get_mut(&peer) {
            downward.line = None;
        }
        self.input(peer, out, CreditorSession::on_disconnect)
    }
}
