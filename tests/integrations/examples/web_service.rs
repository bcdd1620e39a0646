//! An example of a web service with several instances that modify the same volumes. Run it with
//! `cargo run -p rm-integrations --example web_service`.
//!
//! The reusable parts are [`Service`], [`grow`] and [`Failure`]:
//!
//! - A handler acquires the lock with a timeout. If that fails, it responds with 503 and
//!   `Retry-After`, and names the current holder.
//! - A handler that writes passes its fencing token to the store, starting with its first read.
//! - If the lock is lost while a handler is working, the handler stops. Its response states that
//!   the outcome is unknown.
//! - If an HTTP client disconnects, the handler's future is dropped, which cancels the lock request
//!   or releases the lock.
//!
//! The rest of the file is a demonstration with two instances on loopback. It sends twenty
//! concurrent requests, one request that times out on a held lock, and one whose lock is revoked by
//! an operator.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use rm_core::command::{Action, Command, Force};
use rm_core::id::ResourceKey;
use rm_core::resource::ResourceType as _;
use rm_net::{Client, Node, Operator};
use rm_rwlock::fencing::{HighWaterMark, Refused};
use rm_rwlock::{AcquireError, LostReason, RwLockType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

type Outcome = Result<(), Box<dyn Error + Send + Sync>>;

/// How long a request waits for the lock. This should be well below the callers' own timeout.
const WAIT: Duration = Duration::from_millis(500);
/// How long to spend identifying the blockers after a request has timed out.
const BLOCKER_QUERY_TIMEOUT: Duration = Duration::from_millis(250);
/// The number of seconds after which a caller that did not get the lock should retry.
const RETRY_AFTER: &str = "1";

/// An instance of the service, with its own lock client and the store that all instances share.
#[derive(Clone)]
struct Service {
    locks: Client,
    store: Arc<Store>,
}

impl Service {
    fn router(self) -> Router {
        Router::new()
            .route("/volumes/{name}", get(size))
            .route("/volumes/{name}/grow", post(grow))
            .with_state(self)
    }
}

/// Returns the size of a volume. Readers do not block each other.
async fn size(State(service): State<Service>, Path(name): Path<String>) -> Result<String, Failure> {
    let lock = service.locks.rw_lock(format!("volumes/{name}"));
    let mut reader = lock.read().timeout(WAIT).label("GET size").await;
    if is_timeout(&reader) {
        reader = named(reader, lock.try_read().label("GET size")).await;
    }
    let reader = reader?;
    let size = service.store.size(&name);
    reader.release().await.map_err(Failure::Lost)?;
    Ok(format!("{size}\n"))
}

/// Increases the size of a volume by one. This is a read-modify-write operation, so the store must
/// raise its mark before the read.
async fn grow(State(service): State<Service>, Path(name): Path<String>) -> Result<String, Failure> {
    let lock = service.locks.rw_lock(format!("volumes/{name}"));
    let mut writer = lock.write().timeout(WAIT).label("POST grow").await;
    if is_timeout(&writer) {
        writer = named(writer, lock.try_write().label("POST grow")).await;
    }
    let writer = writer?;
    let work = async {
        let size = service.store.load(&name, writer.fence());
        service.store.work(&name).await;
        service.store.resize(&name, writer.fence(), size + 1)?;
        Ok(format!("{}\n", size + 1))
    };
    tokio::select! {
        done = work => done,
        why = writer.lost() => Err(Failure::Lost(why)),
    }
}

/// Returns `true` if the request timed out. The handler then tries once more without waiting. That
/// costs a round trip, but the resulting error also names blockers on other nodes, which a timeout
/// error does not.
const fn is_timeout<G>(outcome: &Result<G, AcquireError>) -> bool {
    matches!(outcome, Err(AcquireError::Timeout { .. }))
}

/// Returns the result of the second attempt, or the original result if the second attempt takes too
/// long.
async fn named<G>(
    late: Result<G, AcquireError>,
    again: impl IntoFuture<Output = Result<G, AcquireError>>,
) -> Result<G, AcquireError> {
    let again = tokio::time::timeout(BLOCKER_QUERY_TIMEOUT, again.into_future()).await;
    again.unwrap_or(late)
}

/// The reason why a request was not served.
#[derive(Debug)]
enum Failure {
    /// The lock was not acquired, so nothing was changed.
    NoLock(AcquireError),
    /// The lock was lost during the work, so the volume may have changed.
    Lost(LostReason),
    /// The store has seen the token of a later holder.
    Late(Refused),
}

impl From<AcquireError> for Failure {
    fn from(error: AcquireError) -> Self {
        Self::NoLock(error)
    }
}

impl From<Refused> for Failure {
    fn from(error: Refused) -> Self {
        Self::Late(error)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The error names the blockers.
            Self::NoLock(error) => write!(f, "nothing was changed: {error}"),
            Self::Lost(why) => write!(f, "check the volume before retrying: {why}"),
            Self::Late(refused) => write!(f, "check the volume before retrying: {refused}"),
        }
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = match &self {
            // The lock name is invalid or too long, so a retry cannot succeed.
            Self::NoLock(AcquireError::BadName(_)) => StatusCode::BAD_REQUEST,
            Self::NoLock(_) | Self::Lost(_) | Self::Late(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        let retry: [(HeaderName, &str); 1] = [(header::RETRY_AFTER, RETRY_AFTER)];
        (status, retry, format!("{self}\n")).into_response()
    }
}

/// A stand-in for a database. It atomically updates each volume's size together with the high-water
/// mark of its fencing tokens.
struct Store {
    volumes: Mutex<BTreeMap<String, (HighWaterMark, u64)>>,
    /// Blocks work on the volume named `slow` until a permit is added.
    go_on: Semaphore,
}

impl Store {
    fn size(&self, name: &str) -> u64 {
        self.with(name, |_, size| *size)
    }

    /// Returns the volume's size to a writer, and rejects earlier holders' writes from now on.
    fn load(&self, name: &str, token: u64) -> u64 {
        self.with(name, |mark, size| {
            *mark = mark.raise_for_load(token);
            *size
        })
    }

    fn resize(&self, name: &str, token: u64, new: u64) -> Result<(), Refused> {
        self.with(name, |mark, size| {
            *mark = mark.admit_write(token)?;
            *size = new;
            Ok(())
        })
    }

    async fn work(&self, name: &str) {
        if name == "slow"
            && let Ok(permit) = self.go_on.acquire().await
        {
            permit.forget(); // each permit unblocks one request
        }
        tokio::task::yield_now().await;
    }

    fn with<R>(&self, name: &str, act: impl FnOnce(&mut HighWaterMark, &mut u64) -> R) -> R {
        let mut volumes = self.volumes.lock().unwrap_or_else(PoisonError::into_inner);
        let (mark, size) = volumes.entry(name.to_owned()).or_default();
        act(mark, size)
    }
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
pub(crate) async fn main() -> Outcome {
    let dir = tempfile::tempdir()?;
    let server = Node::builder().listen("127.0.0.1:0").data_dir(dir.path());
    let server = server.start().await?;
    let endpoint = server
        .local_addr()
        .ok_or("the server has no address")?
        .to_string();
    let store = Arc::new(Store {
        volumes: Mutex::default(),
        go_on: Semaphore::new(0),
    });
    let mut instances = Vec::new();
    for name in ["web-1", "web-2"] {
        let locks = Client::from_env().name(name).endpoint(&endpoint).await?;
        locks.connected().await?;
        let store = Arc::clone(&store);
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        instances.push(listener.local_addr()?.to_string());
        let service = Service { locks, store };
        tokio::spawn(async move { axum::serve(listener, service.router()).await });
    }
    let [one, other] = &instances[..] else {
        return Err("expected two instances".into());
    };

    concurrent_requests(&instances).await?;
    held_for_too_long(one, other, &store).await?;
    taken_away(one, &endpoint).await?;
    server.stop().await;
    Ok(())
}

/// Shows that concurrent read-modify-write requests lose no updates.
async fn concurrent_requests(instances: &[String]) -> Outcome {
    let mut requests = JoinSet::new();
    for turn in 0..20 {
        let instance = instances[turn % instances.len()].clone();
        requests.spawn(async move { http(&instance, "POST /volumes/v1/grow").await });
    }
    let mut grown = 0;
    while let Some(answer) = requests.join_next().await {
        grown += usize::from(answer??.starts_with("HTTP/1.0 200"));
    }
    let size = http(&instances[0], "GET /volumes/v1").await?;
    println!(
        "{grown} of 20 requests were served, and the size is {}",
        body(&size)
    );
    expect(body(&size) == grown.to_string(), "no update was lost")
}

/// Shows that the response to a timed-out request names the lock holder.
async fn held_for_too_long(one: &str, other: &str, store: &Store) -> Outcome {
    let slow = start(one, "POST /volumes/slow/grow");
    let answer = poll_until(other, "GET /volumes/slow", |it| it.contains(" 503 ")).await?;
    println!("503: {}", body(&answer));
    expect(
        answer.contains("retry-after: 1"),
        "the response says when to retry",
    )?;
    expect(
        answer.contains("web-1") && answer.contains("POST grow"),
        "the response names the holder",
    )?;
    store.go_on.add_permits(1);
    let answer = slow.await??;
    println!("then the first one ends, and the size is {}", body(&answer));
    expect(body(&answer) == "1", "the first request succeeded")
}

/// Shows that a request stops when it loses its lock.
async fn taken_away(one: &str, endpoint: &str) -> Outcome {
    let slow = start(one, "POST /volumes/slow/grow");
    poll_until(one, "GET /volumes/slow", |it| it.contains(" 503 ")).await?;
    let mut operator = Operator::connect(endpoint, Duration::from_secs(5)).await?;
    let action = Action::Release {
        type_id: RwLockType::ID,
        key: ResourceKey::new(b"volumes/slow")?,
        force: Force::Polite,
    };
    let (reason, by) = ("it hangs".into(), "the operator".into());
    operator.order(Command { action, reason, by }).await?;
    let answer = slow.await??;
    println!("503: {}", body(&answer));
    expect(
        answer.contains("released by force"),
        "the response reports the forced release",
    )?;
    operator.close().await;
    Ok(())
}

/// Sends a request from a new task.
fn start(
    address: &str,
    line: &'static str,
) -> tokio::task::JoinHandle<Result<String, std::io::Error>> {
    let address = address.to_owned();
    tokio::spawn(async move { http(&address, line).await })
}

/// Repeats a request until the response satisfies `is_right`.
async fn poll_until(
    address: &str,
    line: &str,
    is_right: impl Fn(&str) -> bool,
) -> Result<String, Box<dyn Error + Send + Sync>> {
    for _ in 0..1_000 {
        let answer = http(address, line).await?;
        if is_right(&answer) {
            return Ok(answer);
        }
    }
    Err(format!("{line} never returned the expected response").into())
}

/// Sends a minimal HTTP request and returns the raw response.
async fn http(address: &str, line: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("{line} HTTP/1.0\r\nHost: {address}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

fn body(answer: &str) -> &str {
    answer.split("\r\n\r\n").nth(1).unwrap_or_default().trim()
}

fn expect(is_so: bool, what: &str) -> Outcome {
    if is_so { Ok(()) } else { Err(what.into()) }
}
