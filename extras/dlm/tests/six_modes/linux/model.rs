//! A reference model of one resource in the lock manager of Linux 6.1.
//!
//! The model uses none of the product's tables. `kernel/run` checks it against a real kernel.

use rm_dlm::Mode::{self, Cr, Cw, Ex, Nl, Pr, Pw};
use rm_dlm::manager::{Flags, GrantFlags, Status};

use super::script::{Action, EAGAIN, EBUSY, EINVAL, ENOENT, Event, Events, Step};

pub(super) fn conflict(one: Mode, other: Mode) -> bool {
    let excluded: &[Mode] = match one {
        Nl => &[],
        Cr => &[Ex],
        Cw => &[Pr, Pw, Ex],
        Pr => &[Cw, Pw, Ex],
        Pw => &[Cw, Pr, Pw, Ex],
        Ex => &[Cr, Cw, Pr, Pw, Ex],
    };
    excluded.contains(&other)
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lock {
    /// `None` for an orphan, and for a lock that has ended.
    pub(super) process: Option<usize>,
    pub(super) host: usize,
    pub(super) held: Option<Mode>,
    pub(super) requested: Option<Mode>,
    pub(super) flags: Flags,
    pub(super) result: GrantFlags,
    /// The mode of the last blocking callback since the last grant.
    pub(super) notified: Mode,
    pub(super) buffer: u8,
}

impl Lock {
    pub(super) fn has(&self, flags: Flags) -> bool {
        self.flags.intersects(flags)
    }

    pub(super) fn blocks(&self, mode: Mode) -> bool {
        self.held.is_some_and(|held| conflict(held, mode))
    }

    /// Returns the requested mode, followed by the alternate mode.
    pub(super) fn modes(&self) -> Vec<Mode> {
        let mut others = [(Flags::ALTPR, Pr), (Flags::ALTCW, Cw)].into_iter();
        let other = others.find(|(flag, mode)| self.has(*flag) && self.requested != Some(*mode));
        self.requested
            .into_iter()
            .chain(other.map(|(_, mode)| mode))
            .collect()
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    /// The number of hosts. Process `n` runs on host `n % hosts`.
    pub(super) hosts: usize,
    /// All locks that were ever requested. The lists below contain indices into this one.
    pub(super) locks: Vec<Lock>,
    pub(super) converting: Vec<usize>,
    pub(super) waiting: Vec<usize>,
    pub(super) orphans: Vec<usize>,
    pub(super) value: Option<u8>,
    is_invalid: bool,
    events: Events,
}

impl Model {
    pub(super) fn new(hosts: usize) -> Self {
        Self {
            hosts,
            ..Self::default()
        }
    }

    pub(super) fn lock_of(&self, process: usize) -> Option<usize> {
        self.locks
            .iter()
            .position(|lock| lock.process == Some(process))
    }

    /// Lists the granted locks, followed by the queues.
    pub(super) fn describe(&self) -> String {
        let granted = self
            .locks
            .iter()
            .filter(|it| it.held.is_some() && it.requested.is_none());
        let queued = self
            .converting
            .iter()
            .chain(&self.waiting)
            .map(|id| &self.locks[*id]);
        let lines = granted.chain(queued).map(|it| {
            let Lock {
                process,
                host,
                held,
                requested,
                notified,
                flags,
                ..
            } = it;
            format!(
                "{process:?} on {host}: {held:?} to {requested:?}, notified {notified}, {flags:?}"
            )
        });
        lines.collect::<Vec<_>>().join("\n")
    }

    pub(super) fn apply(&mut self, step: &Step) -> Events {
        if let Err(errno) = self.call(step) {
            self.events[step.process].push(Event::Rejected(errno));
        }
        if self
            .locks
            .iter()
            .all(|lock| lock.held.or(lock.requested).is_none())
        {
            self.value = None;
        }
        core::mem::take(&mut self.events)
    }

    fn call(&mut self, step: &Step) -> Result<(), i32> {
        let host = step.process % self.hosts;
        match (step.action, self.lock_of(step.process)) {
            (Action::Lock, None) if step.flags.contains(Flags::ORPHAN) => self.adopt(step, host)?,
            (Action::Lock, id) => self.lock(id, step, host)?,
            (Action::Unlock, Some(id)) => self.unlock(id, step)?,
            (Action::EndDeadlock, Some(id)) => self.cancel(id, Status::Deadlock),
            (Action::Exit, Some(id)) => {
                self.locks[id].process = None;
                if self.locks[id].has(Flags::PERSISTENT) {
                    self.orphans.push(id);
                    self.cancel(id, Status::Cancelled);
                } else {
                    self.release(id, Flags::IVVALBLK);
                }
            }
            (Action::Purge, _) => {
                let local = self
                    .orphans
                    .extract_if(.., |id| self.locks[*id].host == host);
                for id in local.collect::<Vec<_>>() {
                    self.release(id, Flags::IVVALBLK);
                }
            }
            (_, None) => unreachable!("the script needs a lock for {step:?}"),
        }
        Ok(())
    }

    fn adopt(&mut self, step: &Step, host: usize) -> Result<(), i32> {
        let mut local = self
            .orphans
            .iter()
            .filter(|id| self.locks[**id].host == host);
        local.clone().next().ok_or(ENOENT)?;
        let id = *local
            .find(|id| self.locks[**id].held == Some(step.mode))
            .ok_or(EAGAIN)?;
        self.orphans.retain(|other| *other != id);
        (self.locks[id].process, self.locks[id].flags) = (Some(step.process), step.flags);
        Ok(())
    }

    fn validate(old: &Lock, &Step { mode, flags, .. }: &Step) -> Result<(), i32> {
        let has = |any| flags.intersects(any);
        if has(Flags::CANCEL)
            || (has(Flags::QUECVT | Flags::CONVDEADLK) && !has(Flags::CONVERT))
            || (has(Flags::CONVDEADLK) && has(Flags::NOQUEUE))
            || (has(Flags::EXPEDITE) && (mode != Nl || has(Flags::CONVERT | Flags::NOQUEUE)))
        {
            return Err(EINVAL);
        }
        if old.requested.is_some() {
            return Err(EBUSY);
        }
        let gains = old.held < Some(mode) || (old.held, mode) == (Some(Pr), Cw);
        if has(Flags::QUECVT) && !gains {
            Err(EINVAL)
        } else {
            Ok(())
        }
    }

    fn lock(&mut self, id: Option<usize>, step: &Step, host: usize) -> Result<(), i32> {
        let old = id.map_or_else(Lock::default, |id| self.locks[id]);
        Self::validate(&old, step)?;
        let id = id.unwrap_or_else(|| {
            self.locks.push(old);
            self.locks.len() - 1
        });
        let (mode, converts) = (step.mode, old.held.is_some());
        let lock = Lock {
            process: Some(step.process),
            host,
            requested: Some(mode),
            flags: step.flags,
            result: GrantFlags::empty(),
            buffer: if converts { step.value } else { 0 },
            ..old
        };
        self.locks[id] = lock;
        let mut granted = self.grantable_mode(id, true);
        if granted.is_none() && self.is_deadlocked(id) {
            if lock.has(Flags::CONVDEADLK) {
                self.demote(id);
                self.serve_conversions();
                granted = self.may_grant(id, mode, true).then_some(mode);
            } else if !lock.has(Flags::NODLCKWT) {
                self.complete(id, Status::Deadlock);
                return Ok(());
            }
        }
        if let Some(mode) = granted {
            self.grant(id, mode);
            if converts {
                self.serve();
            }
        } else if lock.has(Flags::NOQUEUE) {
            self.complete(id, Status::Busy);
            if lock.has(Flags::NOQUEUEBAST) {
                self.announce(id, mode, true);
            }
        } else {
            let queue = if converts {
                &mut self.converting
            } else {
                &mut self.waiting
            };
            let at = if lock.has(Flags::HEADQUE) {
                0
            } else {
                queue.len()
            };
            queue.insert(at, id);
            self.announce(id, mode, false);
        }
        Ok(())
    }

    fn unlock(&mut self, id: usize, step: &Step) -> Result<(), i32> {
        let lock = &mut self.locks[id];
        let is_cancel = step.flags.contains(Flags::CANCEL);
        let kind = if is_cancel {
            Flags::CANCEL
        } else {
            Flags::FORCEUNLOCK
        };
        let allowed = kind | Flags::VALBLK | Flags::IVVALBLK;
        if !allowed.contains(step.flags) || lock.has(step.flags & kind) {
            return Err(EINVAL);
        }
        if !is_cancel {
            lock.buffer = step.value;
            self.release(id, step.flags);
        } else if lock.requested.is_some() {
            lock.flags |= step.flags;
            self.cancel(id, Status::Cancelled);
        }
        Ok(())
    }

    fn cancel(&mut self, id: usize, status: Status) {
        if self.locks[id].requested.is_some() {
            self.locks[id].result = GrantFlags::empty();
            self.complete(id, status);
            self.serve();
        }
    }

    fn release(&mut self, id: usize, flags: Flags) {
        self.locks[id].flags |= flags;
        self.locks[id].result = GrantFlags::empty();
        if self.locks[id].held.take() >= Some(Pw) {
            self.write(id);
        }
        self.complete(id, Status::Unlocked);
        self.serve();
    }

    fn write(&mut self, id: usize) {
        let lock = self.locks[id];
        if lock.has(Flags::IVVALBLK) {
            self.is_invalid = true;
        } else if lock.has(Flags::VALBLK) {
            (self.value, self.is_invalid) = (Some(lock.buffer), false);
        }
    }

    /// Returns `true` if no lock other than `id` is held in a mode that conflicts with `mode`.
    pub(super) fn fits(&self, id: usize, mode: Mode) -> bool {
        let mut locks = self.locks.iter().enumerate();
        locks.all(|(other, lock)| other == id || !lock.blocks(mode))
    }

    fn may_grant(&self, id: usize, mode: Mode, is_new_call: bool) -> bool {
        let lock = &self.locks[id];
        let first = self.converting.first().or(self.waiting.first());
        let has_turn = if is_new_call && lock.held.is_some() {
            !lock.has(Flags::QUECVT) || self.converting.is_empty()
        } else {
            lock.has(Flags::NOORDER | Flags::EXPEDITE) || first.is_none_or(|first| *first == id)
        };
        has_turn && self.fits(id, mode)
    }

    fn grantable_mode(&self, id: usize, is_new_call: bool) -> Option<Mode> {
        let choices = if self.is_deadlocked(id) { 1 } else { 2 };
        let mut modes = self.locks[id].modes().into_iter().take(choices);
        modes.find(|mode| self.may_grant(id, *mode, is_new_call))
    }

    pub(super) fn is_deadlocked(&self, id: usize) -> bool {
        let blocks = |one: usize, other: usize| {
            let requested = self.locks[other].requested;
            requested.is_some_and(|mode| self.locks[one].blocks(mode))
        };
        let mut parts = self.converting.split(|other| *other == id);
        let (ahead, behind) = (parts.next().unwrap_or(&[]), parts.next().unwrap_or(&[]));
        !self.locks[id].has(Flags::NOQUEUE)
            && (ahead.iter().any(|other| blocks(id, *other))
                || behind
                    .iter()
                    .any(|other| blocks(id, *other) && blocks(*other, id)))
    }

    fn demote(&mut self, id: usize) {
        self.locks[id].held = Some(Nl);
        self.locks[id].result |= GrantFlags::DEMOTED;
    }

    fn grant(&mut self, id: usize, mode: Mode) {
        let lock = self.locks[id];
        let held = lock.held.unwrap_or(Nl);
        let mut reports_validity = true;
        if held >= Pw && mode <= held {
            self.write(id);
            reports_validity = false;
        } else if mode >= held {
            let value = self.value.filter(|_| lock.has(Flags::VALBLK));
            self.locks[id].buffer = value.unwrap_or(lock.buffer);
            reports_validity = value.is_some();
        }
        let lock = &mut self.locks[id];
        lock.result
            .set(GrantFlags::VALNOTVALID, reports_validity && self.is_invalid);
        lock.result
            .set(GrantFlags::ALTMODE, lock.requested != Some(mode));
        (lock.held, lock.notified) = (Some(mode), Nl);
        self.complete(id, Status::Granted);
    }

    fn complete(&mut self, id: usize, status: Status) {
        self.converting.retain(|other| *other != id);
        self.waiting.retain(|other| *other != id);
        let lock = &mut self.locks[id];
        lock.requested = None;
        if let Some(process) = lock.process {
            let has_value = status == Status::Granted && lock.has(Flags::VALBLK);
            let value = has_value.then_some(lock.buffer);
            self.events[process].push(Event::Completed(status, lock.result, value));
        }
        lock.process = lock.process.filter(|_| lock.held.is_some());
    }

    /// Grants queued conversions. Returns the modes of those that remain and are not deadlocked.
    fn serve_conversions(&mut self) -> Vec<Mode> {
        let (mut blocked, mut has_changed) = (Vec::new(), false);
        for id in self.converting.clone() {
            let lock = self.locks[id];
            let requested = lock.requested.expect("the lock is queued");
            if let Some(mode) = self.grantable_mode(id, false) {
                self.grant(id, mode);
                has_changed = true;
            } else if !self.is_deadlocked(id) {
                blocked.push(requested);
            } else if lock.has(Flags::CONVDEADLK) {
                self.demote(id);
                has_changed = true;
            } else if lock.has(Flags::NODLCKWT) && lock.notified < requested {
                self.notify(id, requested, requested);
            }
        }
        if has_changed {
            self.serve_conversions()
        } else {
            blocked
        }
    }

    /// Grants queued requests, and notifies the holders that block the remaining ones.
    fn serve(&mut self) {
        let mut blocked = self.serve_conversions();
        for id in self.waiting.clone() {
            match self.grantable_mode(id, false) {
                Some(mode) => self.grant(id, mode),
                None => blocked.extend(self.locks[id].requested),
            }
        }
        let strongest = blocked.iter().copied().max().unwrap_or(Nl);
        for (id, lock) in self.locks.clone().into_iter().enumerate() {
            let blocks_cw = lock.held == Some(Pr) && blocked.contains(&Cw);
            let mode = if blocks_cw && strongest == Pr {
                Cw
            } else {
                strongest
            };
            let limit = if blocks_cw { Ex } else { strongest };
            if lock.requested.is_none() && lock.blocks(mode) && lock.notified < limit {
                self.notify(id, mode, strongest);
            }
        }
    }

    /// Notifies the holders that block the request of `asker` for `mode`.
    fn announce(&mut self, asker: usize, mode: Mode, includes_converting: bool) {
        for (id, lock) in self.locks.clone().into_iter().enumerate() {
            let is_cross = matches!((lock.held, mode), (Some(Pr), Cw) | (Some(Cw), Pr));
            let limit = if is_cross { Ex } else { mode };
            let hears = id != asker && (includes_converting || lock.requested.is_none());
            if hears && lock.blocks(mode) && lock.notified < limit {
                self.notify(id, mode, mode);
            }
        }
    }

    fn notify(&mut self, id: usize, mode: Mode, recorded: Mode) {
        let lock = &mut self.locks[id];
        lock.notified = recorded;
        if let Some(process) = lock.process.filter(|_| lock.blocks(mode)) {
            self.events[process].push(Event::Blocking);
        }
    }
}
