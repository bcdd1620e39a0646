//! Compile-only checks that requests and guards work in the code of a typical service.
//!
//! Each case holds its guards across an `.await`, and returns errors with `?`.

#![expect(dead_code, reason = "the functions only have to compile")]

use std::error::Error;
use std::pin::Pin;
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use rm_net::framework::resource::ResourceType;
use rm_net::rwlock::guarded::{DataGuard, Exclusive, Guarded};
use rm_net::{AcquireError, Client, LockSpec};
use tokio::task::{JoinHandle, yield_now};

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

const TIMEOUT: Duration = Duration::from_secs(5);

rm_net::lock_type! {
    struct Journal { id: 5_001, name: "journal" }
    enum Mode {
        Read: read, conflicts [Append];
        Append: write, conflicts [Read, Append];
    }
}

trait Service: Send + Sync {
    fn call(&self) -> impl Future<Output = Outcome> + Send;
}

trait DynService: Send + Sync {
    fn call(&self) -> Pin<Box<dyn Future<Output = Outcome> + Send + '_>>;
}

/// Keeps `guard` alive across an `.await`.
async fn hold<G>(guard: G) {
    yield_now().await;
    drop(guard);
}

/// Compiles each body in a spawned task, a generic function, two traits and an axum handler.
macro_rules! cases {
    ($($name:ident($client:ident) $body:block)*) => {$(
        mod $name {
            use super::*;

            fn spawned($client: Client) -> JoinHandle<Outcome> {
                tokio::spawn(async move {
                    $body
                    Ok(())
                })
            }

            fn generic<F, W>($client: Client, work: F) -> JoinHandle<Outcome>
            where
                F: FnOnce() -> W + Send + 'static,
                W: Future<Output = Outcome> + Send,
            {
                tokio::spawn(async move {
                    $body
                    work().await
                })
            }

            struct Handler(Client);

            impl Service for Handler {
                async fn call(&self) -> Outcome {
                    let $client = &self.0;
                    $body
                    Ok(())
                }
            }

            impl DynService for Handler {
                fn call(&self) -> Pin<Box<dyn Future<Output = Outcome> + Send + '_>> {
                    Box::pin(async move {
                        let $client = &self.0;
                        $body
                        Ok(())
                    })
                }
            }

            async fn handle(State($client): State<Client>) -> Result<(), StatusCode> {
                let outcome: Outcome = async {
                    $body
                    Ok(())
                }
                .await;
                outcome.map_err(|_| StatusCode::SERVICE_UNAVAILABLE)
            }

            fn router() -> Router<Client> {
                Router::new().route("/", axum::routing::post(handle))
            }
        }
    )*};
}

cases! {
    borrowed(client) {
        let lock = client.rw_lock("a");
        hold(lock.read().await?).await;
        hold(lock.write().timeout(TIMEOUT).label("label").await?).await;
        hold(lock.upgradable_read().await?).await;
        hold(tokio::time::timeout(TIMEOUT, lock.write()).await??).await;
    }
    owned(client) {
        hold(client.rw_lock("a").read_owned().await?).await;
        hold(client.rw_lock("a").write_owned().timeout(TIMEOUT).await?).await;
        hold(client.rw_lock("a").upgradable_read_owned().await?).await;
    }
    attempts(client) {
        let lock = client.rw_lock("a");
        hold(lock.try_read().await?).await;
        hold(lock.try_write().await?).await;
        hold(lock.try_read_owned().await?).await;
        hold(lock.try_write_owned().await?).await;
        hold(lock.try_read_cached().ok_or("not cached")?).await;
        hold(lock.try_write_cached().ok_or("not cached")?).await;
    }
    upgrades(client) {
        let lock = client.rw_lock("a");
        hold(lock.upgradable_read().await?.upgrade().or_release().await?).await;
        hold(lock.upgradable_read_owned().await?.upgrade().or_release().await?).await;
        hold(lock.upgradable_read_owned().await?.upgrade().await?).await;
        hold(lock.write().await?.downgrade()).await;
        hold(lock.write_owned().await?.downgrade()).await;
        hold(lock.read().await?.read_recursive()).await;
    }
    guard_methods(client) {
        let lock = client.rw_lock("a");
        let guard = lock.write().await?;
        tokio::spawn(guard.loss_signal());
        tokio::select! {
            reason = guard.lost() => return Err(reason.into()),
            _ = guard.wanted() => {}
        }
        guard.set_value("value")?;
        hold(guard.value()?).await;
        guard.release().await?;
    }
    guarded(client) {
        let data = Guarded::new(client.rw_lock("a"), vec![0_u8]);
        hold(data.read().await?).await;
        hold(data.read_owned().await?).await;
        hold(data.write_owned().await?).await;
        hold(DataGuard::downgrade(data.write().await?)).await;
        hold(DataGuard::map(data.read().await?, |bytes| &bytes[0])).await;
        hold(DataGuard::map_mut(data.write().await?, |bytes| &mut bytes[0])).await;
    }
    exclusive(client) {
        let data = Exclusive::new(client.rw_lock("a"), std::cell::Cell::new(0));
        hold(data.write().await?).await;
        hold(data.write_owned().await?).await;
    }
    lock_all(client) {
        let specs = [LockSpec::read("a"), LockSpec::write("b")];
        hold(client.lock_all(specs).timeout(TIMEOUT).await?).await;
        let names = ["a".to_owned(), "b".to_owned()];
        hold(client.lock_all(names.iter().map(|name| LockSpec::write(name.as_str()))).await?).await;
    }
    custom_type(client) {
        let journal = client.resource::<Journal>("a");
        hold(journal.acquire(Mode::Read).await?).await;
        hold(journal.acquire_owned(Mode::Append).timeout(TIMEOUT).await?).await;
        hold(journal.try_acquire(Mode::Read).await?).await;
    }
    conversions(client) {
        let journal = client.resource::<Journal>("a");
        let mut borrowed = journal.acquire(Mode::Read).await?;
        borrowed.convert(Mode::Append).timeout(TIMEOUT).await?;
        borrowed.downgrade(Mode::Read)?;
        hold(borrowed).await;
        let mut owned = journal.acquire_owned(Mode::Read).await?;
        owned.convert(Mode::Append).await?;
        hold(owned).await;
    }
    path_lock(client) {
        hold(client.path_lock("a/b").read().await?).await;
        hold(client.path_lock("a/b").write().timeout(TIMEOUT).await?).await;
    }
    semaphore(client) {
        let slots = client.semaphore("a", 4);
        hold(slots.acquire(1).timeout(TIMEOUT).await?).await;
        hold(slots.acquire_owned(1).await?).await;
        hold(slots.try_acquire(1).await?).await;
        slots.acquire(1).await?.release_all().await?;
        slots.acquire(1).await?.forget()?;
        slots.refill(1)?;
    }
    byte_range(client) {
        let file = client.byte_range("a");
        hold(file.read(0..4).await?).await;
        hold(file.write(0..4).timeout(TIMEOUT).await?).await;
        hold(file.read_owned(0..4).await?).await;
        hold(file.write_owned(0..4).await?).await;
    }
    numbers(client) {
        hold(client.id_range("a").next().await?).await;
        hold(client.sequence("a").next().timeout(TIMEOUT).await?).await;
    }
    lock_transaction(client) {
        let (lock, journal) = (client.rw_lock("a"), client.resource::<Journal>("b"));
        let mut transaction = client.lock_transaction().label("label");
        loop {
            let first = lock.write().transaction(&transaction).await?;
            let mut second = journal.acquire_owned(Mode::Read).transaction(&transaction).await?;
            match second.convert(Mode::Append).transaction(&transaction).await {
                Ok(()) => break hold((first, second)).await,
                Err(AcquireError::WouldDeadlock { .. }) => drop((first, second)),
                Err(error) => return Err(error.into()),
            }
            transaction = transaction.retry();
        }
    }
}

async fn any_type<T: ResourceType>(client: Client, level: T::Level) -> Outcome {
    let resource = client.resource::<T>("a");
    hold(resource.acquire(level.clone()).timeout(TIMEOUT).await?).await;
    hold(resource.try_acquire(level.clone()).await?).await;
    let mut guard = resource.acquire_owned(level.clone()).await?;
    guard.convert(level).await?;
    hold(guard).await;
    Ok(())
}

fn spawn_any_type<T: ResourceType>(client: Client, level: T::Level) -> JoinHandle<Outcome> {
    tokio::spawn(any_type::<T>(client, level))
}

async fn with_lock(client: &Client, work: impl AsyncFnOnce(u64) -> Outcome) -> Outcome {
    let lock = client.rw_lock("a");
    let guard = lock.write().await?;
    tokio::select! {
        outcome = work(guard.fence()) => outcome,
        reason = guard.lost() => Err(reason.into()),
    }
}

fn spawn_nested_closures(client: Client) -> JoinHandle<Outcome> {
    tokio::spawn(async move {
        let journal = client.resource::<Journal>("b");
        with_lock(&client, async |_token| {
            hold(journal.acquire(Mode::Append).await?).await;
            Ok(())
        })
        .await
    })
}
