//! The fixture of the examples of lock types: a node in one process, without a network.

use core::future::Future;
use core::task::{Context, Poll, Waker};
use std::pin::pin;
use std::sync::Arc;

use crate::fake::FakeHost;
use crate::owner::Settings;
use crate::runtime::{Domain, DomainSettings, Role};
use crate::time::Time;

/// The domain of a node that is the root of every resource, without types.
#[must_use]
pub fn domain() -> Domain {
    let settings = DomainSettings::new("example", Settings::default());
    let role = Role::Root {
        epoch: 1,
        grace: false,
    };
    Domain::new(settings, role, Arc::new(FakeHost::discarding(Time::ZERO)))
}

/// Polls a future that never waits.
///
/// # Panics
/// If it waits.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    match future
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
    {
        Poll::Ready(output) => output,
        Poll::Pending => panic!("the example waits for something that does not come"),
    }
}
