//! The completions that the agent still owes, which the library delivers if the agent disconnects.

use std::collections::BTreeMap;

use crate::packet::{Callback, Code, Lock, Notice, Request, Unlock};

/// The flags that determine which completions follow a call.
pub(crate) const CANCEL: u32 = 0x2;
pub(crate) const CONVERT: u32 = 0x4;
const ORPHAN: u32 = 0x4000;

/// Maximum number of records for locks without a pending call. Such records accumulate if other
/// processes release the locks.
const IDLE_RECORDS_MAX: usize = 1 << 20;

/// The locks of one handle, by lock ID.
#[derive(Debug, Default)]
pub(crate) struct Outstanding(BTreeMap<u32, LockRecord>);

#[derive(Clone, Debug, Default)]
struct LockRecord {
    /// The callback of the latest call. An unlock reuses its completion function.
    callback: Callback,
    /// The number of requests and conversions whose completion has not been read.
    requests: u32,
    is_held: bool,
    is_unlocking: bool,
}

impl LockRecord {
    const fn is_pending(&self) -> bool {
        self.requests > 0 || self.is_unlocking
    }
}

/// Returns `true` if the call adopts an orphaned lock. No completion follows such a call.
pub(crate) const fn is_adoption(call: &Lock) -> bool {
    call.flags & (ORPHAN | CONVERT) == ORPHAN
}

impl Outstanding {
    /// Returns the records for a forked child. Omits calls for which a thread may be waiting,
    /// because the child can reuse that thread's stack.
    pub(crate) fn inherit(&self) -> Self {
        let mut records = self.0.clone();
        records.retain(|_, record| record.callback.completion != 0 && !record.is_unlocking);
        Self(records)
    }

    /// Records a call that has stored `ENOTCONN` in its status block. That status also ends an
    /// earlier call on the same lock and block, so the program may free the block.
    pub(crate) fn on_disconnected_call(&mut self, request: &Request) {
        let (lock, block) = match request {
            Request::Lock(call) => (call.lock, call.callback.status),
            Request::Unlock(call) => (call.lock, call.status),
            _ => return,
        };
        let record = self.0.get(&lock);
        if record.is_some_and(|record| record.callback.status == block) {
            self.0.remove(&lock);
        }
    }

    /// Records a lock call that the agent has accepted.
    pub(crate) fn on_lock(&mut self, lock: u32, call: &Lock) {
        let record = self.0.entry(lock).or_default();
        record.callback = call.callback;
        record.is_held = call.flags & (ORPHAN | CONVERT) != 0;
        record.requests = record.requests.saturating_add((!is_adoption(call)).into());
    }

    /// Records an unlock or a cancel for which the agent has announced a completion.
    pub(crate) fn on_unlock(&mut self, call: &Unlock) {
        let record = self.0.entry(call.lock).or_default();
        record.is_unlocking |= call.flags & CANCEL == 0;
        if call.status != 0 {
            record.callback.status = call.status;
        }
        if call.argument != 0 {
            record.callback.argument = call.argument;
        }
    }

    /// Records a notice from the agent.
    pub(crate) fn on_notice(&mut self, notice: &Notice) {
        let is_full = self.0.len() > IDLE_RECORDS_MAX;
        let Some(record) = self.0.get_mut(&notice.lock).filter(|_| notice.code != 0) else {
            return;
        };
        let code = Code::of(notice.code);
        record.requests = record.requests.saturating_sub(1);
        record.is_held |= code == Some(Code::Done);
        let has_ended =
            !record.is_held || matches!(code, Some(Code::Unlocked | Code::NotConnected));
        let is_needed = record.is_pending() || (record.callback.completion != 0 && !is_full);
        if has_ended || !is_needed {
            self.0.remove(&notice.lock);
        }
    }

    /// Removes one pending call, and returns a notice that fails it with `ENOTCONN`.
    pub(crate) fn fail_next(&mut self) -> Option<Notice> {
        let mut records = std::iter::from_fn(|| self.0.pop_first());
        let (lock, record) = records.find(|(_, record)| record.is_pending())?;
        Some(Notice {
            lock,
            code: Code::NotConnected as u32,
            callback: record.callback,
            ..Notice::default()
        })
    }
}
