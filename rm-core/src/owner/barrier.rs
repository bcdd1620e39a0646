//! Barrier pins, which keep newer requests from starving a request that waits.

use super::walk::Walk;
use crate::credit::Credit as _;
use crate::resource::ResourceType;

impl<T: ResourceType> Walk<T> {
    /// Sets a barrier pin: withholds `credit` from every newer request for the rest of this pass
    /// over the wait queue.
    ///
    /// A pass over the queue processes waiting requests from oldest to newest, and grants only
    /// credit that is still [`free`](Self::free). A request that cannot be granted in full pins
    /// (reserves) the part that is already available, so newer requests find that credit gone and
    /// wait behind it.
    ///
    /// For example, a lock has 8 units of credit, and a reader holds one. A writer asks for all 8,
    /// so it has to wait, and pins the 7 free units. A second reader now finds nothing free and
    /// waits too. When the first reader leaves, the writer gets all 8. Without the pin, overlapping
    /// readers could keep the writer waiting forever.
    ///
    /// The readers may be on other nodes. The writer's recall then acts as its pin there (see
    /// [`Owner::visit_step`](super::Owner::visit_step)).
    ///
    /// The pin is not stored. The credit stays in the owner's cache, and the next pass over the
    /// queue computes all pins again. Cancelling a request therefore needs no cleanup, and an older
    /// request that arrives late can still take the credit, because it is processed first.
    pub(super) fn pin_barrier(&mut self, credit: &T::Credit) {
        self.free = self.free.less(credit);
        self.note_size(credit);
    }
}
