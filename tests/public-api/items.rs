//! Code that uses each documented item, and stops compiling if the item is removed or changed.

#![allow(warnings, let_underscore_lock, unused_must_use, clippy::all)]

include!("prelude.rs");
#[cfg(feature = "integrations")]
include!("generated/integrations.rs");
include!("generated/rm_core.rs");
include!("generated/rm_dlm.rs");
include!("generated/rm_file.rs");
include!("generated/rm_net.rs");
include!("generated/rm_rwlock.rs");
include!("generated/rm_types.rs");

/// Handwritten checks for methods that the generator reports as "not pinned". Their bounds refer to
/// private traits, or to types that have no compatibility guarantee.
mod written_manually {
    use std::time::{Duration, Instant};

    use rm_core::runtime::Resource;
    use rm_rwlock::guarded::{
        DataGuard, DataReadGuard, DataWriteGuard, Opening, OwnedDataReadGuard, OwnedDataWriteGuard,
    };
    use rm_rwlock::{AcquireError, RwLockType};

    use super::any;

    fn resource(resource: &Resource<RwLockType>) -> u8 {
        resource.with_owner(|_| 0)
    }

    fn opened(
        read: fn() -> DataReadGuard<'static, [u8; 1]>,
        write: fn() -> DataWriteGuard<'static, [u8; 1]>,
    ) {
        DataGuard::map(read(), |data| &data[0]);
        DataGuard::filter_map(read(), |data| data.first());
        DataGuard::map_mut(write(), |data| &mut data[0]);
        DataGuard::filter_map_mut(write(), |data| data.first_mut());
    }

    fn opening(
        opening: Opening<OwnedDataReadGuard<u8>>,
    ) -> Result<OwnedDataReadGuard<u8>, AcquireError> {
        opening
            .deadline(Instant::now())
            .group(any())
            .label("")
            .priority(Duration::ZERO)
            .timeout(Duration::ZERO)
            .trace(any())
            .transaction(any())
            .yields_within(Duration::ZERO)
            .blocking()
    }

    fn opening_traits(
        opening: Opening<OwnedDataWriteGuard<u8>>,
    ) -> impl Future + Send + Unpin + std::fmt::Debug {
        opening
    }
}

/// Checks that requests and the async methods of guards are `Send`, which rustdoc does not state.
fn futures_can_move_between_threads(client: rm_net::Client) -> impl Send {
    use rm_net::types::path::{PathMode, PathType};
    use rm_net::{Guarded, LockSpec, dlm::Mode};

    macro_rules! guards {
        ($($request:expr => $release:ident,)+) => {$(
            let guard = $request.await?;
            let _ = (guard.wanted().await, guard.lost().await, guard.loss_signal().await);
            guard.$release().await?;
        )+};
    }

    async move {
        guards! {
            client.rw_lock("a").write_owned() => release,
            client.resource::<PathType>("a").acquire_owned(PathMode::Read) => release,
            client.path_lock("a").write() => release,
            client.byte_range("a").write_owned(..) => release,
            client.dlm_lock("a").lock_owned(Mode::Ex) => release,
            client.semaphore("a", 1).acquire_owned(1) => release_all,
        }
        let lock = client.resource::<PathType>("a");
        lock.acquire(PathMode::Read)
            .await?
            .convert(PathMode::Write)
            .await;
        client
            .rw_lock("a")
            .upgradable_read()
            .await?
            .upgrade()
            .or_release()
            .await;
        client.byte_range("a").read(..).await?.upgrade(..).await;
        client.path_lock("a").read().await?.upgrade().await;
        client
            .dlm_lock("a")
            .lock(Mode::Pr)
            .await?
            .convert(Mode::Ex)
            .await;
        Guarded::new(client.rw_lock("a"), 0).write().await;
        client.lock_all([LockSpec::write("a")]).await;
        client.id_range("a").next().await;
        client.sequence("a").next().await;
        client.counter("a").add(1).await;
        client.transaction().await;
        client.snapshot([]).await;
        client.operation("a").await;
        rm_file::FileLock::new("a").write().await;
        Ok::<_, Box<dyn std::error::Error + Send + Sync>>(())
    }
}
