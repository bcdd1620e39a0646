//! Cooperative scheduling. This module makes a task yield periodically even if its requests always
//! succeed immediately, and checks that no task blocks its thread.
//!
//! A request served from the cache never waits. A loop that repeatedly takes a lock would therefore
//! starve all other tasks on its thread, including the timer of any enclosing timeout. To prevent
//! this, requests periodically ask the host, which knows the async runtime, whether to yield.
//!
//! **Cost.** The host is asked whether to yield for one in
//! [sixteen](crate::runtime::fast_path::STRETCH) fast-path requests, and for every request that
//! takes the resource's mutex.

use core::task::{Context, Poll};

use super::Driver;
use crate::resource::ResourceType;
use crate::runtime::context::DomainContext;
use crate::runtime::resource::Resource;
use crate::sync::IS_MODELLED;

#[track_caller]
fn assert_may_block(context: &DomainContext) {
    assert!(
        crate::monitor::current().is_none(),
        "`blocking` cannot be used in a model; await the request"
    );

    // Skip the assertion in a forked child, where a request fails without blocking.
    assert!(
        context.is_inherited() || context.host.may_block(),
        "`blocking` would stall every other task on this thread; await the request, or call \
         it in `spawn_blocking`"
    );
}

impl<T: ResourceType> Resource<T> {
    /// Returns `Ready` if a task that is about to take the [fast path](crate::runtime::Held::pass)
    /// may proceed. Otherwise the task is woken after other tasks have run.
    /// [`Acquire`](crate::runtime::Acquire) performs this check itself.
    #[doc(hidden)]
    #[inline(always)]
    pub fn poll_pass(&self, cx: &mut Context<'_>) -> Poll<()> {
        // Skip the yield check in loom models. They have no async runtime, and each access to the
        // fast path's atomic word enlarges their state space.
        if !IS_MODELLED && self.fast_path().is_yield_check_due() {
            return self.poll_proceed(cx);
        }
        Poll::Ready(())
    }

    /// Like `poll_pass`, but for a task that may have to take the resource's mutex.
    #[inline]
    pub(in crate::runtime) fn poll_ask(&self, cx: &mut Context<'_>) -> Poll<()> {
        if !IS_MODELLED && self.fast_path().is_closed() {
            return self.poll_proceed(cx);
        }
        self.poll_pass(cx)
    }

    #[cold]
    #[inline(never)]
    fn poll_proceed(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.context().host.poll_proceed(cx)
    }

    /// Asserts that a request may [block](crate::runtime::block_on) the current thread.
    ///
    /// # Panics
    ///
    /// Panics if the current thread runs tasks of an async runtime.
    #[track_caller]
    pub fn assert_may_block(&self) {
        assert_may_block(self.context());
    }
}

impl Driver<'_> {
    /// Asserts that a request may block the current thread, like [`Resource::assert_may_block`].
    ///
    /// # Panics
    ///
    /// Panics if the current thread runs tasks of an async runtime.
    #[track_caller]
    pub fn assert_may_block(self) {
        assert_may_block(self.context());
    }
}
