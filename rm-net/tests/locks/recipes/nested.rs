//! The recipe that nests work under one lock.

use rm_net::WriteGuard;
use rm_net::rwlock::fencing::{HighWaterMark, Refused};

pub(super) fn resize(guard: &WriteGuard<'_>, storage: &mut HighWaterMark) -> Result<(), Refused> {
    grow_disk(guard, storage)?;
    *storage = storage.admit_write(guard.fence())?;
    Ok(())
}

fn grow_disk(guard: &WriteGuard<'_>, storage: &mut HighWaterMark) -> Result<(), Refused> {
    *storage = storage.admit_write(guard.fence())?;
    Ok(())
}
