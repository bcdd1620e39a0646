//! Admission of a debtor's connection to a new or an existing session.

use super::super::{Fault, Line, Outbox, PacketHeader};
use super::{Downward, Lending};
use crate::access::Identity;
use crate::id::PeerId;
use crate::session::packet::{Body, Hello};
use crate::session::{Admission, CreditorSession, SessionEffects};
use crate::testing::failover::network::ConnectionId;
use crate::time::Time;

impl Lending {
    pub(super) fn on_hello(
        &mut self,
        now: Time,
        mut line: Line,
        hello: &Hello,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        self.peers += 1;
        let peer = PeerId(self.peers);
        let stamp = self.domain.stamps().highest();
        let refusal = match self.sessions.admit(hello, &Identity::anonymous(), peer) {
            Admission::New => None,
            Admission::Succeeds { ends } => {
                let mut fx = SessionEffects::new();
                if let Some(former) = self.downward.get_mut(&ends) {
                    former.session.on_superseded(&mut fx);
                }
                self.work_off(ends, fx, out)?;
                None
            }
            Admission::Resumes { peer } => return self.resume(now, (peer, line), hello, out),
            Admission::Gone { reason } => Some(Body::Gone { reason }),
            Admission::Refused(refusal) => return Err(Fault(format!("refused: {refusal}"))),
        };
        if let Some(body) = refusal {
            let view = self.lender.view();
            line.say(PacketHeader { view, stamp }, body, out);
            line.close(out);
            return Ok(());
        }
        let mut session = CreditorSession::accept(now, &self.config, hello);
        let mut fx = SessionEffects::new();
        if let Some(early) = hello.options.early.clone() {
            session.on_early_data(now, early, &mut fx);
        }
        let incarnation = session.party();
        if !self.is_own(incarnation) {
            self.borrowers.add(incarnation);
        }
        self.fake_host.introduce(peer, incarnation);
        let line = Some(line);
        self.downward.insert(peer, Downward { session, line });
        self.on_connected(incarnation.node);
        self.work_off(peer, fx, out)
    }

    fn resume(
        &mut self,
        now: Time,
        (peer, mut line): (PeerId, Line),
        hello: &Hello,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        let mut fx = SessionEffects::new();
        let stamp = self.domain.stamps().highest();
        let Some(downward) = self.downward.get_mut(&peer) else {
            return Err(Fault("a live session is missing".into()));
        };
        match downward.session.resume(now, hello, &mut fx) {
            Ok(()) => {
                if let Some(former) = downward.line.replace(line) {
                    former.close(out);
                }
                out.counts.resumptions += 1;
                let node = downward.session.party().node;
                self.on_connected(node);
            }
            Err(why) => {
                let reason = why.to_string();
                let view = self.lender.view();
                line.say(PacketHeader { view, stamp }, Body::Gone { reason }, out);
                line.close(out);
            }
        }
        self.work_off(peer, fx, out)
    }

    pub(in crate::testing::failover) fn on_broken(
        &mut self,
        id: ConnectionId,
        out: &mut Outbox,
    ) -> Result<(), Fault> {
        self.pending.remove(&id);
        let Some(peer) = self.whose(id) else {
            return Ok(());
        };
        let mut fx = SessionEffects::new();
        if let Some(downward) = self.downward.get_mut(&peer) {
            downward.line = None;
            downward.session.on_disconnect(&mut fx);
        }
        self.work_off(peer, fx, out)
    }
}
