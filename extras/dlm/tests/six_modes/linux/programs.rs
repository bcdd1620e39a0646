//! The processes of a script, running against the real lock manager.

use rm_dlm::manager::{Call, CallError, Callback, Flags, LockId, Notice, Session, Status, Unlock};

use super::hosts::Hosts;
use super::script::{Action, EAGAIN, EBUSY, EINVAL, ENOENT, Event, Events, PROCESSES, Step};

pub(super) struct Programs {
    pub(super) hosts: Hosts,
    sessions: [Session; PROCESSES],
    locks: [Option<LockId>; PROCESSES],
    /// The value buffer of each process whose last lock call had `VALBLK`.
    buffers: [Option<u8>; PROCESSES],
}

fn open(hosts: &Hosts, process: usize) -> Session {
    hosts.spaces[process % hosts.spaces.len()].session(process as u32 + 1)
}

impl Programs {
    pub(super) fn new(hosts: Hosts) -> Self {
        Self {
            sessions: core::array::from_fn(|process| open(&hosts, process)),
            hosts,
            locks: [None; PROCESSES],
            buffers: [None; PROCESSES],
        }
    }

    /// Makes a call, and returns all events that follow from it.
    pub(super) fn apply(&mut self, step: &Step) -> Events {
        let rejection = self.call(step).err().map(|error| match error {
            CallError::Busy => EBUSY,
            CallError::NoSuchLock => ENOENT,
            CallError::OtherMode => EAGAIN,
            _ => EINVAL,
        });
        self.hosts.settle();
        let mut events = self.events();
        events[step.process].extend(rejection.map(Event::Rejected));
        events
    }

    pub(super) fn call(&mut self, step: &Step) -> Result<(), CallError> {
        let &Step {
            process,
            mode,
            flags,
            value,
            ..
        } = step;
        let session = &self.sessions[process];
        let id = self.locks[process].ok_or(CallError::NoSuchLock);
        match step.action {
            Action::Lock => {
                let call = if flags.contains(Flags::CONVERT) {
                    Call::convert(id?, mode)
                } else {
                    Call::lock("name", mode)
                };
                let callback = Callback {
                    blocking: 1,
                    ..Callback::NONE
                };
                let call = call.flags(flags).value([value]).callback(callback);
                self.locks[process] = Some(session.lock(call)?);
                self.buffers[process] = flags.contains(Flags::VALBLK).then_some(value);
            }
            Action::Unlock => {
                _ = session.unlock(id?, Unlock::release().flags(flags).value([value]))?
            }
            Action::EndDeadlock => _ = session.unlock(id?, Unlock::end_deadlock())?,
            Action::Exit => self.sessions[process] = open(&self.hosts, process),
            Action::Purge => session.purge(0),
        }
        Ok(())
    }

    /// Reads the notices that have arrived.
    pub(super) fn events(&self) -> Events {
        core::array::from_fn(|process| {
            let notices = core::iter::from_fn(|| self.sessions[process].try_next());
            let events = notices.filter_map(|notice| match notice {
                Notice::Completed(done) => {
                    let read = done
                        .value
                        .map(|value| value.bytes.first().copied().unwrap_or(0));
                    let kept = self.buffers[process].filter(|_| done.status == Status::Granted);
                    Some(Event::Completed(done.status, done.flags, read.or(kept)))
                }
                Notice::Blocking { .. } => Some(Event::Blocking),
                _ => None,
            });
            events.collect()
        })
    }
}
