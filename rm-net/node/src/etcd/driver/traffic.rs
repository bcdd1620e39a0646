//! The driver's part in the messages between members. It carries messages through etcd, and it
//! exchanges promises over the members' own connections.

use rm_core::handover::report::PromiseMessage;
use rm_core::view::RootId;
use rm_protocol::session::packet::Body;
use tokio::sync::broadcast;

use super::{Core, DriverRequest, EtcdHandle};
use crate::etcd::detour::messages_for;
use crate::etcd::generated::WatchResponse;
use crate::etcd::keys::KeyLayout;

/// A message that the driver passes to the lender.
#[derive(Clone, Debug)]
pub(crate) enum MemberTraffic {
    /// A message that arrived from the given member through etcd.
    Received(RootId, Box<Body>),
    /// A message to send directly to the given member.
    Promise(RootId, PromiseMessage),
}

impl EtcdHandle {
    /// Subscribes to the messages for the lender, each with the lender's registration number.
    pub(crate) fn traffic(&self) -> broadcast::Receiver<(u64, MemberTraffic)> {
        self.traffic.subscribe()
    }

    /// Sends a message through etcd. The message is dropped if the driver's queue is full.
    pub(crate) fn send_detour(&self, from: u64, to: RootId, body: Body) {
        let _ = (self.requests).try_send(DriverRequest::Detour(from, to.reg, Box::new(body)));
    }

    /// Passes on a promise or a request for one. It is dropped if the driver's queue is full.
    pub(crate) fn on_promise_message(&self, from: RootId, message: PromiseMessage) {
        let request = DriverRequest::Promise(from, message);
        let _ = self.requests.try_send(request);
    }
}

impl Core {
    /// Sends the promise requests that are due.
    pub(super) fn request_promises(&mut self) {
        for (to, request) in self.machine.request_promises(self.clock.now()) {
            self.pass_to_lender(MemberTraffic::Promise(to, request));
        }
    }

    /// Delivers the messages in a watch response that members have addressed to this node.
    pub(super) fn receive_detours(&self, keys: &KeyLayout, news: &WatchResponse) {
        let (Some(reg), Some(view)) = (self.machine.reg(), self.machine.view()) else {
            return;
        };
        for pair in news.events.iter().filter_map(|event| event.kv.as_ref()) {
            let sender = keys.parse_detour(&pair.key);
            let Some(from) = view.members().iter().find(|it| Some(it.reg) == sender) else {
                continue;
            };
            for body in messages_for(reg, pair.value.clone()) {
                self.pass_to_lender(MemberTraffic::Received(from.id(), Box::new(body)));
            }
        }
    }

    pub(super) fn pass_to_lender(&self, traffic: MemberTraffic) {
        if let Some(reg) = self.machine.reg() {
            // Sending fails only if the node has no lender.
            let _ = self.traffic.send((reg, traffic));
        }
    }
}
