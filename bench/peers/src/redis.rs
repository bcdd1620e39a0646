//! Two Redis locks: a script-based read-write lock modeled on Redisson, and the `SET NX PX` lock
//! from the Redis documentation.
//!
//! **Read-write.** A lock is a hash that stores the mode and one field per holder. The server runs
//! each script atomically. A blocked client subscribes to the lock's channel and retries when a
//! release is published or the lock's TTL expires. There is no queue, so the lock is not fair. Two
//! simplifications favor Redis. First, readers have no separate key with its own TTL, as they do in
//! Redisson. Second, the TTL is longer than any run, so locks are never renewed.
//!
//! **Exclusive.** The client creates a key if it does not exist. Otherwise it sleeps for 0.1 s, as
//! `redis-py` does, and retries.
//!
//! A client uses one connection for commands and another for subscriptions.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use futures_util::StreamExt as _;
use redis::aio::{MultiplexedConnection, PubSubSink, PubSubStream};
use redis::io::tcp::TcpSettings;
use redis::{
    AsyncConnectionConfig, Client, ClientTlsConfig, ConnectionAddr, IntoConnectionInfo as _,
    Script, TlsCertificates,
};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::cluster::Credentials;
use crate::peer::{Mode, Peer, failed};

/// Time until an unreleased lock expires, in milliseconds.
const TIME_TO_LIVE: u64 = 600_000;
/// The retry interval of `redis-py`.
const SLEEP: Duration = Duration::from_millis(100);

/// Acquires a read lock. Returns nil on success, or the remaining TTL of the conflicting lock.
static READ: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('hget', KEYS[1], 'mode') == 'write' then
            return redis.call('pttl', KEYS[1])
        end
        redis.call('hset', KEYS[1], 'mode', 'read', ARGV[1], '1')
        redis.call('pexpire', KEYS[1], ARGV[2])
        return nil",
    )
});

/// Acquires a write lock. Returns nil on success, or the remaining TTL of the conflicting lock.
static WRITE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('exists', KEYS[1]) == 1 then
            return redis.call('pttl', KEYS[1])
        end
        redis.call('hset', KEYS[1], 'mode', 'write', ARGV[1], '1')
        redis.call('pexpire', KEYS[1], ARGV[2])
        return nil",
    )
});

/// Releases a lock, and notifies the waiters if no holder remains. Returns 1 if the caller held the
/// lock.
static RELEASE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('hdel', KEYS[1], ARGV[1]) == 0 then
            return 0
        end
        if redis.call('hlen', KEYS[1]) == 1 then
            redis.call('del', KEYS[1])
            redis.call('publish', KEYS[1], '')
        end
        return 1",
    )
});

/// Deletes a key if it still belongs to the caller. Returns 1 if it did.
static DELETE: LazyLock<Script> = LazyLock::new(|| {
    Script::new(
        "if redis.call('get', KEYS[1]) == ARGV[1] then
            return redis.call('del', KEYS[1])
        end
        return 0",
    )
});

/// A client's command connection, and a counter that gives each acquire a unique holder ID.
#[derive(Debug)]
struct Session {
    connection: MultiplexedConnection,
    id: u64,
    holds: AtomicU64,
}

/// A held lock: the lock's name and the holder's ID.
#[derive(Debug)]
pub(crate) struct Guard {
    lock: String,
    holder: String,
}

impl Session {
    async fn connect(client: &Client) -> Result<Self, String> {
        Ok(Self {
            connection: connection_of(client).await?,
            id: fastrand::u64(..),
            holds: AtomicU64::new(0),
        })
    }

    fn hold(&self, lock: &str) -> Guard {
        // Relaxed is enough, because the numbers only have to be unique.
        let number = self.holds.fetch_add(1, Ordering::Relaxed);
        Guard {
            lock: lock.to_owned(),
            holder: format!("{}:{number}", self.id),
        }
    }

    /// Runs `script` with the lock name and holder ID of `hold`.
    async fn run<T: redis::FromRedisValue>(
        &self,
        script: &Script,
        hold: &Guard,
    ) -> Result<T, String> {
        let mut invocation = script.key(&hold.lock);
        invocation.arg(&hold.holder).arg(TIME_TO_LIVE);
        let answer = invocation.invoke_async(&mut self.connection.clone()).await;
        answer.map_err(failed("redis"))
    }

    async fn give_back(&self, script: &Script, hold: &Guard) -> Result<(), String> {
        let had: bool = self.run(script, hold).await?;
        had.then_some(())
            .ok_or_else(|| "redis: the lock was no longer held".into())
    }
}

/// Opens a connection to a loopback port.
pub(crate) async fn connect(port: u16) -> Result<MultiplexedConnection, String> {
    connection_of(&open(port)?).await
}

async fn connection_of(client: &Client) -> Result<MultiplexedConnection, String> {
    // Disable the library's 0.5 s response timeout. A server with 100,000 locks may take longer.
    let config = AsyncConnectionConfig::new().set_response_timeout(None);
    let connection = client.get_multiplexed_async_connection_with_config(&config);
    connection.await.map_err(failed("redis"))
}

/// Creates a client with Nagle's algorithm disabled. The library enables it by default.
///
/// The client does not announce its library, so its first command needs only one round trip.
pub(crate) fn open(port: u16) -> Result<Client, String> {
    let info = ("127.0.0.1", port).into_connection_info();
    let info = info.map_err(failed("redis"))?;
    let info =
        info.set_redis_settings(redis::RedisConnectionInfo::default().set_skip_set_lib_name());
    let settings = TcpSettings::default().set_nodelay(true);
    Client::open(info.set_tcp_settings(settings)).map_err(failed("redis"))
}

/// Like [`open`], for a port that requires TLS.
fn open_with_tls(port: u16, tls: &Credentials) -> Result<Client, String> {
    let address = ConnectionAddr::TcpTls {
        host: "127.0.0.1".into(),
        port,
        insecure: false,
        tls_params: None,
    };
    let info = open(port)?.get_connection_info().clone().set_addr(address);

    let certificates = TlsCertificates {
        client_tls: Some(ClientTlsConfig {
            client_cert: tls.certificate.clone().into(),
            client_key: tls.key.clone().into(),
        }),
        root_cert: Some(tls.certificate.clone().into()),
    };
    Client::build_with_tls(info, certificates).map_err(failed("redis"))
}

/// A client of the read-write lock.
#[derive(Debug)]
pub(crate) struct Redis {
    session: Session,
    channels: Channels,
}

impl Redis {
    pub(crate) async fn connect(port: u16) -> Result<Self, String> {
        Self::of(&open(port)?).await
    }

    pub(crate) async fn with_tls(port: u16, tls: &Credentials) -> Result<Self, String> {
        Self::of(&open_with_tls(port, tls)?).await
    }

    async fn of(client: &Client) -> Result<Self, String> {
        Ok(Self {
            session: Session::connect(client).await?,
            channels: Channels::connect(client).await?,
        })
    }

    /// Retries until the lock is acquired. Stays subscribed between attempts, so that no
    /// notification is missed.
    async fn wait(&self, script: &Script, hold: &Guard) -> Result<(), String> {
        let freed = self.channels.subscribe(&hold.lock).await?;
        let had = loop {
            match self.session.run::<Option<u64>>(script, hold).await {
                Ok(Some(left)) => {
                    // Retry after either a notification or a timeout.
                    let _ = timeout(Duration::from_millis(left), freed.notified()).await;
                }
                Ok(None) => break Ok(()),
                Err(error) => break Err(error),
            }
        };
        self.channels.unsubscribe(&hold.lock).await?;
        had
    }
}

impl Peer for Redis {
    type Lock = String;
    type Guard<'l> = Guard;

    fn lock(&self, name: &str) -> String {
        name.to_owned()
    }

    async fn acquire(&self, lock: &String, mode: Mode) -> Result<Guard, String> {
        let script = match mode {
            Mode::Read => &READ,
            Mode::Write => &WRITE,
        };
        let hold = self.session.hold(lock);
        if self
            .session
            .run::<Option<u64>>(script, &hold)
            .await?
            .is_some()
        {
            self.wait(script, &hold).await?;
        }
        Ok(hold)
    }

    async fn release(&self, guard: Self::Guard<'_>) -> Result<(), String> {
        self.session.give_back(&RELEASE, &guard).await
    }
}

/// A client's subscriptions. At most one task per client may wait for a given lock.
#[derive(Debug)]
struct Channels {
    sink: PubSubSink,
    waiting: Arc<Waiting>,
}

type Waiting = Mutex<HashMap<String, Arc<Notify>>>;

impl Channels {
    async fn connect(client: &Client) -> Result<Self, String> {
        let pubsub = client.get_async_pubsub().await.map_err(failed("redis"))?;
        let (sink, messages) = pubsub.split();
        let waiting = Arc::default();
        tokio::spawn(tell(messages, Arc::clone(&waiting)));
        Ok(Self { sink, waiting })
    }

    async fn subscribe(&self, channel: &str) -> Result<Arc<Notify>, String> {
        let freed = Arc::new(Notify::new());
        let earlier = lock(&self.waiting).insert(channel.to_owned(), Arc::clone(&freed));
        assert!(
            earlier.is_none(),
            "two tasks of a client wait for {channel}"
        );
        let subscribed = self.sink.clone().subscribe(channel).await;
        subscribed.map(|()| freed).map_err(failed("redis"))
    }

    async fn unsubscribe(&self, channel: &str) -> Result<(), String> {
        lock(&self.waiting).remove(channel);
        let unsubscribed = self.sink.clone().unsubscribe(channel).await;
        unsubscribed.map_err(failed("redis"))
    }
}

/// Wakes the task that waits for a lock when a release is published.
async fn tell(mut messages: PubSubStream, waiting: Arc<Waiting>) {
    while let Some(message) = messages.next().await {
        let freed = lock(&waiting).get(message.get_channel_name()).cloned();
        if let Some(freed) = freed {
            // `notify_one` stores a permit in case the task has not started waiting yet.
            freed.notify_one();
        }
    }
}

fn lock(waiting: &Waiting) -> std::sync::MutexGuard<'_, HashMap<String, Arc<Notify>>> {
    waiting.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A client of the exclusive lock.
#[derive(Debug)]
pub(crate) struct RedisExclusive {
    session: Session,
}

impl RedisExclusive {
    pub(crate) async fn connect(port: u16) -> Result<Self, String> {
        let session = Session::connect(&open(port)?).await?;
        Ok(Self { session })
    }

    pub(crate) async fn with_tls(port: u16, tls: &Credentials) -> Result<Self, String> {
        let session = Session::connect(&open_with_tls(port, tls)?).await?;
        Ok(Self { session })
    }
}

impl Peer for RedisExclusive {
    type Lock = String;
    type Guard<'l> = Guard;

    fn lock(&self, name: &str) -> String {
        name.to_owned()
    }

    async fn acquire(&self, lock: &String, _: Mode) -> Result<Guard, String> {
        let hold = self.session.hold(lock);
        let mut set = redis::cmd("SET");
        set.arg(&hold.lock).arg(&hold.holder).arg("NX");
        set.arg("PX").arg(TIME_TO_LIVE);
        loop {
            let done = set.query_async(&mut self.session.connection.clone()).await;
            let done: Option<String> = done.map_err(failed("redis"))?;
            if done.is_some() {
                return Ok(hold);
            }
            tokio::time::sleep(SLEEP).await;
        }
    }

    async fn release(&self, guard: Self::Guard<'_>) -> Result<(), String> {
        self.session.give_back(&DELETE, &guard).await
    }
}
