//! Simulated callers, which acquire locks, check that their holds are still valid, read and write
//! values, and release the locks.
//!
//! The simulated callers use only the public API of `Domain`, and poll its futures manually.

use core::cell::Cell;
use core::future::Future as _;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use core::time::Duration;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Wake;

use super::checks::Oracle;
use super::driver::{Fault, Outbox};
use super::listener::{Listener, SharedHold};
use super::plan::Plan;
use super::report::Counts;
use crate::credit::Classes;
use crate::credit::Level as _;
use crate::id::ResourceKey;
use crate::resource::ResourceType;
use crate::runtime::{Acquire, AcquireError, Ask, Domain, FastPath, Handle, Held, WaitMode};
use crate::testing::random::Random;
use crate::time::Time;
use crate::value::READ_ONLY_LABEL;

/// A wake flag that is set when a process has a future to poll.
#[derive(Debug, Default)]
pub(super) struct WakeFlag(AtomicBool);

impl WakeFlag {
    pub(super) fn waker(self: &Arc<Self>) -> Waker {
        Waker::from(Arc::clone(self))
    }

    pub(super) fn take_woken(&self) -> bool {
        // `Relaxed` is sufficient because the simulation is single-threaded.
        self.0.swap(false, Ordering::Relaxed)
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The context shared by all callers.
pub(super) struct Stage<'a, T: ResourceType> {
    pub(super) now: Time,
    pub(super) plan: &'a Plan<T>,
    pub(super) keys: &'a [ResourceKey],
    pub(super) random: &'a mut Random,
    pub(super) oracle: &'a mut Oracle<T>,
    pub(super) out: &'a mut Outbox,
    /// Whether the simulation is ending, in which case callers start no new requests.
    pub(super) is_closing: bool,
}

/// The state of a simulated caller.
pub(super) enum Caller<T: ResourceType> {
    Idle(Time),
    Asking(PendingCall<T>),
    Holding(Holding<T>),
}

pub(super) struct PendingCall<T: ResourceType> {
    future: Acquire<T, Handle<T>>,
    pub(super) resource: usize,
    credit: T::Credit,
    classes: Classes,
    pub(super) since: Time,
    /// When the caller drops the request if it is still waiting.
    drop_at: Time,
    /// Whether the request is a `try` or has a timeout.
    is_bounded: bool,
    /// For a read-only request, the number that was last written to the resource before the request
    /// was made, or 0 if unknown.
    read_since: Option<u64>,
}

pub(super) struct Holding<T: ResourceType> {
    pub(super) held: SharedHold<T>,
    pub(super) listener: Option<Listener<T>>,
    pub(super) resource: usize,
    pub(super) credit: T::Credit,
    pub(super) classes: Classes,
    /// The latest deadline that the hold has had, on the holder's clock.
    pub(super) promised: Cell<Time>,
    until: Time,
    check_at: Time,
    wrote: Option<u64>,
}

impl<T: ResourceType> Caller<T> {
    /// Returns the time of the caller's next scheduled action, on the simulator's global clock.
    pub(super) fn next_at(&self, is_closing: bool) -> Time {
        match self {
            Self::Idle(_) if is_closing => Time::MAX,
            Self::Idle(at) => *at,
            Self::Asking(asking) => asking.drop_at,
            Self::Holding(holding) => holding.until.min(holding.check_at),
        }
    }

    pub(super) const fn is_idle(&self) -> bool {
        matches!(self, Self::Idle(_))
    }

    /// Polls the `lost()` and `wanted()` futures of the caller's hold. Returns the deadline, on the
    /// caller's clock, by which they must report that the hold is lost.
    pub(super) fn listen(&mut self, counts: &mut Counts) -> Result<Option<Time>, Fault> {
        let Self::Holding(Holding {
            listener: Some(listener),
            ..
        }) = self
        else {
            return Ok(None);
        };
        listener.poll(counts)?;
        Ok(listener.deadline())
    }

    /// Makes the caller release its hold within 10 ms.
    pub(super) fn hurry(&mut self, now: Time) {
        if let Self::Holding(holding) = self {
            holding.until = holding.until.min(now.after(Duration::from_millis(10)));
        }
    }

    /// Performs any action that is due, and polls the pending request.
    pub(super) fn step(
        &mut self,
        name: (usize, usize),
        domain: &Domain,
        waker: &Waker,
        stage: &mut Stage<'_, T>,
    ) -> Result<(), Fault> {
        match self {
            Self::Idle(at) if stage.now >= *at && !stage.is_closing => {
                *self = ask(name, domain, stage)?;
                self.poll(name, waker, stage)
            }
            Self::Idle(_) => Ok(()),
            Self::Asking(asking) if stage.now >= asking.drop_at => {
                stage.out.note(|| format!("  caller {name:?} gives up"));
                *self = rest(stage);
                Ok(())
            }
            Self::Asking(_) => self.poll(name, waker, stage),
            Self::Holding(holding) => {
                if holding.step(name, stage)? {
                    *self = rest(stage);
                }
                Ok(())
            }
        }
    }

    fn poll(
        &mut self,
        name: (usize, usize),
        waker: &Waker,
        stage: &mut Stage<'_, T>,
    ) -> Result<(), Fault> {
        let Self::Asking(asking) = self else {
            return Ok(());
        };
        let Poll::Ready(outcome) =
            Pin::new(&mut asking.future).poll(&mut Context::from_waker(waker))
        else {
            return Ok(());
        };
        let waited = stage.now.since(asking.since);
        match outcome {
            Ok(held) => {
                let (resource, credit, classes) =
                    (asking.resource, asking.credit.clone(), asking.classes);
                if !asking.is_bounded {
                    stage.out.counts.on_wait(waited);
                }
                stage.out.note(|| {
                    let token = held.fence();
                    format!("  caller {name:?} holds {credit:?} of {resource}, token {token:#x}")
                });
                *self = Self::Holding(begin(held, resource, credit, classes, stage)?);
                Ok(())
            }
            Err(AcquireError::Busy { holders }) if asking.read_since.is_some() => {
                let value = holders.iter().find_map(|holder| holder.value.as_deref());
                let since = asking.read_since.unwrap_or_default();
                stage
                    .oracle
                    .on_answered_read(asking.resource, value, since)?;
                stage.out.counts.answered_reads += 1;
                *self = rest(stage);
                Ok(())
            }
            Err(why) => {
                stage
                    .out
                    .note(|| format!("  caller {name:?} is denied: {why}"));
                stage.out.counts.denied += 1;
                let is_expected = match &why {
                    AcquireError::SessionLost(_) => true,
                    AcquireError::Timeout { .. }
                    | AcquireError::Busy { .. }
                    | AcquireError::Unavailable => asking.is_bounded,
                    _ => stage.plan.expects_refusals,
                };
                *self = rest(stage);
                if is_expected {
                    return Ok(());
                }
                Err(Fault(format!("caller {name:?} is denied: {why}")))
            }
        }
    }
}

fn rest<T: ResourceType>(stage: &mut Stage<'_, T>) -> Caller<T> {
    let think = stage.plan.think.draw(stage.random);
    Caller::Idle(stage.now.after(think))
}

fn ask<T: ResourceType>(
    name: (usize, usize),
    domain: &Domain,
    stage: &mut Stage<'_, T>,
) -> Result<Caller<T>, Fault> {
    let resource = stage.random.below(stage.keys.len() as u64) as usize;
    let handle = domain.resource::<T>(&stage.keys[resource]);
    let handle = handle.map_err(|why| Fault(format!("cannot open the resource: {why}")))?;
    let level = (stage.plan.ask)(stage.random);
    let (credit, classes) = (level.draw(handle.capital()), T::classes_of(&level));
    let mut ask = Ask::new(level);
    let mut drop_at = Time::MAX;
    match stage.random.below(16) {
        0 => ask = ask.wait_mode(WaitMode::Try),
        1 => {
            let most = Duration::from_millis(1 + stage.random.below(10_000));
            ask = ask.wait_mode(WaitMode::AtMost(most));
        }
        2 => drop_at = stage.now.after(stage.plan.think.draw(stage.random)),
        3..=6 if T::PROTECTS_VALUE => ask.options().label = Some(READ_ONLY_LABEL.into()),
        _ => {}
    }
    if stage.random.percent(50) {
        let path = [
            (FastPath::Shared, T::shared(handle.capital())),
            (FastPath::Sole, T::exclusive(handle.capital())),
        ];
        let mut paths = path.into_iter();
        let found = paths.find(|(_, level)| level.as_ref() == Some(&ask.level));
        if let Some((path, _)) = found {
            ask = ask.fast_path(path);
        }
    }
    stage.out.counts.asked += 1;
    stage
        .out
        .note(|| format!("  caller {name:?} asks {resource} for {:?}", ask.level));
    let is_bounded = ask.patience != WaitMode::Forever;
    let is_read_only = ask.options.is_some();
    Ok(Caller::Asking(PendingCall {
        read_since: is_read_only.then(|| stage.oracle.written(resource)),
        future: Acquire::new(handle, ask),
        resource,
        credit,
        classes,
        since: stage.now,
        drop_at,
        is_bounded,
    }))
}

fn begin<T: ResourceType>(
    held: Held<T, Handle<T>>,
    resource: usize,
    credit: T::Credit,
    classes: Classes,
    stage: &mut Stage<'_, T>,
) -> Result<Holding<T>, Fault> {
    stage.out.counts.granted += 1;
    stage
        .oracle
        .on_grant(stage.now, resource, (&credit, classes), held.fence())?;
    if let Ok(value) = held.value() {
        stage
            .oracle
            .on_read(resource, value.as_deref(), &mut stage.out.counts)?;
    }
    let mut wrote = None;
    if credit == *held.resource().capital() && stage.random.percent(60) {
        let number = stage.oracle.fresh_value();
        if held.set_value(number.to_le_bytes()).is_ok() {
            wrote = Some(number);
            stage.out.note(|| format!("    and writes {number}"));
        }
    }
    let duration = if stage.is_closing {
        Duration::from_millis(10)
    } else {
        stage.plan.hold.draw(stage.random)
    };
    let held = Rc::new(held);
    // A lock is never compacted in memory while its holder listens for notifications. Give only
    // every second hold a listener, so that compacted locks are tested too.
    let listens = stage.out.counts.granted.is_multiple_of(2);
    Ok(Holding {
        listener: listens.then(|| Listener::new(&held)),
        held,
        resource,
        credit,
        classes,
        promised: Cell::new(Time::ZERO),
        until: stage.now.after(duration),
        check_at: stage.now.after(stage.plan.look.draw(stage.random)),
        wrote,
    })
}

impl<T: ResourceType> Holding<T> {
    /// Performs any action that is due. Returns `true` if the hold has ended.
    fn step(&mut self, name: (usize, usize), stage: &mut Stage<'_, T>) -> Result<bool, Fault> {
        let is_due = stage.now >= self.until || stage.now >= self.check_at;
        if !is_due {
            return Ok(false);
        }
        self.check_at = stage.now.after(stage.plan.look.draw(stage.random));
        if !self.held.is_valid() {
            stage
                .out
                .note(|| format!("  caller {name:?} finds its hold of {} lost", self.resource));
            stage.out.counts.lost += 1;
            if stage.plan.keeps_holds && name.0 >= stage.plan.members {
                return Err(Fault(format!("the client {name:?} lost a hold")));
            }
            return Ok(true);
        }
        if stage.now < self.until {
            return Ok(false);
        }
        stage
            .out
            .note(|| format!("  caller {name:?} releases {}", self.resource));
        if let Some(number) = self.wrote {
            stage.oracle.on_written(stage.now, self.resource, number);
        }
        Ok(true)
    }
}
