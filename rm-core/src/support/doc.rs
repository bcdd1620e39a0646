//! A test fixture for documentation examples: an in-process node without a network.

use core::future::Future;
use core::task::{Context, Poll, Waker};
use std::pin::pin;
use std::sync::Arc;

use crate::fake::FakeHost;
use crate::owner::Settings;
use crate::runtime::{Domain, DomainSettings, Role};
use crate::time::Time;

/// Returns a domain that is the root of every resource and has no registered types.
#[must_use]
pub fn domain() -> Domain {
    let settings = DomainSettings::new("example", Settings::default());
    let role = Role::Root {
        epoch: 1,
        grace: false,
    };
    Domain::new(settings, role, Arc::new(FakeHost::discarding(Time::ZERO)))
}

/// Polls a future that must be ready immediately, and returns its output.
///
/// # Panics
///
/// Panics if the future is pending.
pub fn block_on<F: Future>(future: F) -> F::Output {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the example's future is pending and would never complete"),
    }
}
