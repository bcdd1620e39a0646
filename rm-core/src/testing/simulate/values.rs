//! Value checks. Exclusive holders write the value, and every holder must read the latest write.

use super::oracle::Fault;
use super::world::World;
use crate::id::Token;
use crate::resource::{Lending, ResourceType};

impl<T: ResourceType> World<'_, T> {
    /// Randomly decides whether a client writes the resource's value before releasing. Only a
    /// client that holds all the credit may write.
    pub(super) fn maybe_write(&mut self, client: usize, token: Token) -> Result<(), Fault> {
        let state = &self.clients[client];
        let node = state.node as usize;
        let writes = T::LENDING == Lending::Loaned && state.kind.write > 0;
        if !writes || state.holds != self.plan.capital || !self.choices.percent(state.kind.write) {
            return Ok(());
        }
        let number = self.written.unwrap_or(0) + 1;
        self.note(|world| format!("{} writes {number}", world.client_name(client)));
        let owner = self.nodes[node].owner.as_mut();
        let owner = owner.expect("a holder's node has an owner");
        let wrote = owner.write_value(token, &number.to_le_bytes());
        wrote.map_err(|why| Fault(format!("{}: {why}", self.client_name(client))))?;
        self.written = Some(number);
        Ok(())
    }

    /// Checks that a holder reads the most recent write. No other client can have written since the
    /// hold began.
    pub(super) fn check_value(&self, client: usize) -> Result<(), Fault> {
        let owner = self.nodes[self.clients[client].node as usize]
            .owner
            .as_ref();
        let known = owner.and_then(|owner| owner.value());
        let written = self.written.map(u64::to_le_bytes);
        let reads = known.map(|value| (value.may_be_stale(), &value.bytes[..]));
        if reads == written.as_ref().map(|bytes| (false, &bytes[..])) {
            return Ok(());
        }
        Err(Fault(format!(
            "{} holds the lock and reads {reads:?} (possibly stale, bytes), but {:?} was \
             written last",
            self.client_name(client),
            self.written,
        )))
    }
}
