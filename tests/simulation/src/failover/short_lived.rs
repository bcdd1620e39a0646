//! Clients that start as `rmctl lock` does, and the checks of the rules for sessions.

use rm_core::credit::Credit as _;
use rm_core::driver::Prefetch;
use rm_core::id::NodeId;
use rm_core::item::Item;
use rm_core::resource::ResourceType;
use rm_core::view::RootId;
use rm_protocol::session::packet::Body;

use super::driver::{Fault, Out};
use super::world::World;

impl<T: ResourceType> World<T> {
    /// Makes a new client use only some locks, and prefetch them from a random endpoint.
    pub(super) fn start_short_lived(&mut self, index: usize) {
        let endpoint = &self.processes[self.random.index(self.plan.members)];
        let node = NodeId::of_name(&endpoint.name);
        let process = &mut self.processes[index];
        process.used_keys = 1 + self.random.index(self.keys.len());

        let keys = self.keys[..process.used_keys].iter().cloned();
        let prefetches =
            keys.map(|key| Prefetch::new::<T>(key, &(self.plan.ask)(&mut self.random)));
        let borrower = &mut process.live.as_mut().expect("just started").borrower;
        borrower.rules.prefetch(prefetches.collect(), true);
        borrower.first_server = Some(RootId { node, reg: 0 });
        borrower.has_alternative = self.plan.members == 1;
    }

    /// Checks the sessions of a process that keeps running, before its packets leave.
    pub(super) fn check_sessions(&self, index: usize) -> Result<(), Fault> {
        let process = &self.processes[index];
        let Some(live) = &process.live else {
            return Ok(());
        };

        // A client claims the credit that it has borrowed, and must not prefetch that credit.
        let is_borrowed = |item: &Item| {
            let resource = self.keys.iter().position(|key| *key == item.key);
            resource.is_some_and(|resource| !live.handles[resource].trusted().0.is_empty())
        };
        for out in &self.out.list {
            let Out::Packet(_, _, packet) = out else {
                continue;
            };
            if let Body::Bye { is_final: true, .. } = packet.body {
                return Err(Fault(format!("{index} runs after its final close")));
            }
            if let Body::Hello(hello) = &packet.body
                && let Some(early) = &hello.options.early
                && early.items.iter().any(is_borrowed)
            {
                return Err(Fault(format!(
                    "{index} prefetches a lock that it must claim"
                )));
            }
        }

        let deferred = &live.borrower.deferred;
        if !deferred.is_empty()
            && let Some(view) = live.borrower.domain.view()
        {
            let keys = self.keys[..process.used_keys].iter();
            let mut roots = keys.filter_map(|key| view.root_id(T::ID, key));
            let lacks_root = roots.any(|root| deferred.contains(&root));
            if lacks_root || view.members().len() < deferred.len() + 2 {
                return Err(Fault(format!("{index} defers a session that it needs")));
            }
        }
        Ok(())
    }
}
