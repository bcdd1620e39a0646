//! The porting guide's locks with an owner and a time to live.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rm_net::{AcquireError, Client, OwnedWriteGuard};
use tokio::task::JoinSet;
use tokio::time::Instant;

#[derive(Clone)]
pub(super) struct TtlLocks {
    pub(super) client: Client,
    pub(super) holds: Arc<Mutex<HashMap<String, Hold>>>,
}

pub(super) struct Hold {
    owner: String,
    guard: OwnedWriteGuard,
    expires: Instant,
    timer: JoinSet<()>, // dropping it cancels the timer
}

impl TtlLocks {
    /// Returns the fencing token, or `None` if the lock is busy.
    pub(super) async fn try_lock(
        &self,
        key: &str,
        owner: &str,
        ttl: Duration,
    ) -> Result<Option<u64>, AcquireError> {
        let request = self.client.rw_lock(key).try_write_owned();
        let guard = match request.label(owner).await {
            Err(AcquireError::Busy { .. }) => return Ok(None),
            outcome => outcome?,
        };

        let mut holds = self.holds.lock().unwrap();
        if !guard.is_valid() {
            return Ok(None); // a lost guard must not replace its successor
        }
        let token = guard.fence();
        let (expires, timer) = self.start_timer(key, ttl);
        let hold = Hold {
            owner: owner.into(),
            guard,
            expires,
            timer,
        };
        holds.insert(key.into(), hold);
        Ok(Some(token))
    }

    pub(super) fn renew(&self, key: &str, owner: &str, ttl: Duration) -> bool {
        let mut holds = self.holds.lock().unwrap();
        let Some(hold) = holds.get_mut(key).filter(|hold| hold.is_held_by(owner)) else {
            return false;
        };
        (hold.expires, hold.timer) = self.start_timer(key, ttl);
        true
    }

    pub(super) fn unlock(&self, key: &str, owner: &str) -> bool {
        self.remove_if(key, |hold| hold.is_held_by(owner))
    }

    fn start_timer(&self, key: &str, ttl: Duration) -> (Instant, JoinSet<()>) {
        let sleep = tokio::time::sleep(ttl);
        let expires = sleep.deadline();
        let (locks, key) = (self.clone(), key.to_owned());
        let mut timer = JoinSet::new();
        timer.spawn(async move {
            sleep.await;
            locks.remove_if(&key, |hold| hold.expires <= Instant::now());
        });
        (expires, timer)
    }

    fn remove_if(&self, key: &str, condition: impl FnOnce(&Hold) -> bool) -> bool {
        let mut holds = self.holds.lock().unwrap();
        holds.get(key).is_some_and(condition) && holds.remove(key).is_some()
    }
}

impl Hold {
    fn is_held_by(&self, owner: &str) -> bool {
        self.owner == owner && self.guard.is_valid() && Instant::now() < self.expires
    }
}
