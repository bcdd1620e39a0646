//! A simulated caller that converts its hold instead of releasing it.

use core::future::Future as _;
use core::pin::Pin;
use core::task::{Context, Poll};
use std::rc::Rc;
use std::sync::Arc;

use rm_core::credit::{Classes, Credit as _, Level as _};
use rm_core::owner::Precedence;
use rm_core::resource::ResourceType;
use rm_core::runtime::{Convert, Handle, Held, WaitMode};
use rm_core::time::Time;

use super::super::Extra;
use super::{Caller, Denial, Fault, HURRIED, HoldRecord, Holding, Local, Stage, WakeFlag, begin};

/// A conversion in progress. The hold keeps its credit until the conversion is granted.
pub(in crate::failover) struct Conversion<T: ResourceType> {
    future: Convert<T, Handle<T>, Held<T, Handle<T>>>,
    pub(super) bell: Arc<WakeFlag>,
    pub(super) record: HoldRecord<T>,
    target: T::Credit,
    target_classes: Classes,
    former_token: u64,
    pub(super) since: Time,
    is_bounded: bool,
}

impl<T: ResourceType> Conversion<T> {
    /// Starts to convert a hold. Releases the hold and returns `None` if it cannot be converted.
    pub(super) fn start(
        holding: Holding<T>,
        name: (usize, usize),
        stage: &mut Stage<'_, T>,
    ) -> Option<Self> {
        drop(holding.listener);
        let mut held = Rc::into_inner(holding.held).expect("only the listener shares the hold");
        held.isolate().ok()?;

        let level = (stage.plan.ask)(stage.random);
        let target = level.draw(held.resource().capital());
        let target_classes = T::classes_of(&level);
        stage
            .out
            .note(|| format!("  caller {name:?} converts to {level:?} instead"));

        let former_token = held.fence();
        stage.on_demand(name, holding.record.resource, &level);
        let choice = stage.random.below(8);
        let wait_mode = stage.draw_wait_mode(choice);
        let mut future = held.into_convert(level).wait_mode(wait_mode);
        if stage.plan.has(Extra::ConversionsInTurn) && stage.random.percent(70) {
            stage.out.count("conversion in turn");
        } else {
            future.set_precedence(Precedence::First);
        }
        Some(Self {
            future,
            bell: WakeFlag::woken(),
            record: holding.record,
            target,
            target_classes,
            former_token,
            since: stage.now,
            is_bounded: wait_mode != WaitMode::Forever,
        })
    }

    pub(super) fn held(&self) -> &Held<T, Handle<T>> {
        self.future.held().expect("the future owns the hold")
    }

    /// Polls the conversion, and returns the caller's next state.
    pub(super) fn poll(
        mut self,
        name: (usize, usize),
        local: &Local<'_, T>,
        stage: &mut Stage<'_, T>,
    ) -> Result<Caller<T>, Fault> {
        self.bell.take_woken();
        let waker = self.bell.waker();
        let poll = Pin::new(&mut self.future).poll(&mut Context::from_waker(&waker));
        let Poll::Ready(outcome) = poll else {
            return Ok(Caller::Converting(self));
        };

        let (held, former) = (self.future.into_held(), self.record);
        if let Err(why) = outcome {
            stage.on_denial(Denial {
                caller: name,
                resource: former.resource,
                since: self.since,
                is_bounded: self.is_bounded,
                why,
            });
            return Ok(resume(Holding::new(held, former, HURRIED, stage)));
        }

        // A hold that only shrinks may keep its token.
        let is_reduced = former.credit.covers(&self.target);
        let is_new_token = !is_reduced || held.fence() != self.former_token;
        stage.out.count("conversion");

        let record = HoldRecord::new(
            former.resource,
            self.target,
            self.target_classes,
            former.since,
        );
        record.promised.set(former.promised.get());
        record.is_lost.set(former.is_lost.get());
        begin(name, held, record, is_new_token, local, stage).map(resume)
    }
}

/// Returns the state of a caller whose conversion has ended.
fn resume<T: ResourceType>(mut holding: Holding<T>) -> Caller<T> {
    if let Some(listener) = &mut holding.listener {
        listener.resume();
    }
    Caller::Holding(holding)
}
