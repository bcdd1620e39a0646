//! Cooperation with an async runtime: a task that is always served yields now and then, and none blocks its thread.
//!
//! Whoever is served from the cache never waits. A loop that takes a lock again and again would keep its thread from every
//! other task, and from the timer of the time-out around it. So the host is asked now and then, which knows the runtime.
//!
//! **Cost.** One request in [sixteen](crate::runtime::fast_path::STRETCH) that pass the gate asks the host, and each that goes to the lock.

use core::task::{Context, Poll};

use super::Domain;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::resource::Resource;
use crate::sync::IS_MODELLED;

#[track_caller]
fn assert_may_block(context: &DomainContext) {
    // An inherited request fails without blocking.
    assert!(
        context.is_inherited() || context.host.may_block(),
        "`blocking` would hold up every other task of this thread: await the request, or call it in `spawn_blocking`"
    );
}

impl<T: ResourceType> Resource<T> {
    /// Returns `Ready` if a task that is about to [pass](crate::runtime::Held::pass) may go on. If not, it is woken as soon as others had
    /// their turn. [`Acquire`](crate::runtime::Acquire) asks by itself.
    #[doc(hidden)]
    #[inline(always)]
    pub fn poll_pass(&self, cx: &mut Context<'_>) -> Poll<()> {
        // Models have no runtime, and pay for each look at a gate.
        if !IS_MODELLED && self.gate().ends_stretch() {
            return self.poll_proceed(cx);
        }
        Poll::Ready(())
    }

    /// The same for a task that may have to go to the lock.
    #[inline]
    pub(in crate::runtime) fn poll_ask(&self, cx: &mut Context<'_>) -> Poll<()> {
        if !IS_MODELLED && self.gate().is_closed() {
            return self.poll_proceed(cx);
        }
        self.poll_pass(cx)
    }

    #[cold]
    #[inline(never)]
    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.context().host.poll_proceed(cx)
    }

    /// For requests that are about to [block](crate::runtime::block_on) this thread.
    ///
    /// # Panics
    /// If the thread drives tasks of an async runtime.
    #[track_caller]
    pub fn assert_may_block(&self) {
        assert_may_block(self.context());
    }
}

impl Domain {
    /// As [`Resource::assert_may_block`].
    ///
    /// # Panics
    /// If the thread drives tasks of an async runtime.
    #[track_caller]
    pub fn assert_may_block(&self) {
        assert_may_block(self.context());
    }
}
