//! Host name resolution through the system resolver.
//!
//! The system resolver blocks, so each lookup runs on its own thread. If no thread can be started,
//! the lookup runs on the current thread, whereas tokio's lookup would panic.
//!
//! A lookup outlives the connection attempt that started it, and later attempts wait for the same
//! lookup. Its result is reused for as long as the lookup took. A slow resolver therefore delays a
//! connection, but cannot prevent it.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rm_process::{ProcessLocal, Unpoisoned as _};
use tokio::sync::watch;

use super::HostPort;

/// Maximum number of host names that a process remembers. At the limit, it forgets all of them.
const NAMES_MAX: usize = 1_024;
/// Minimum time for which a lookup is reused, so that the steps of one connection share it.
const REUSE_MIN: Duration = Duration::from_millis(50);
/// Maximum time for which a failed lookup is reused.
const FAILURE_REUSE_MAX: Duration = Duration::from_secs(1);

static NAMES: ProcessLocal<Mutex<HashMap<String, KnownName>>> = ProcessLocal::new(Mutex::default);

/// What this process knows about one host name and port.
#[derive(Default)]
struct KnownName {
    /// The most recent lookup, which has no result while it is running.
    lookup: Option<watch::Receiver<Option<LookupResult>>>,
    /// Until this time, the next attempt uses `lookup` regardless of its age.
    reserved_until: Option<Instant>,
    last: Option<LastAddress>,
    /// The address at which the expected service most recently answered.
    confirmed: Option<SocketAddr>,
}

#[derive(Clone)]
struct LookupResult {
    sockets: Result<Vec<SocketAddr>, Arc<io::Error>>,
    reusable_until: Instant,
}

/// The address that most recently accepted a connection.
#[derive(Clone, Copy)]
enum LastAddress {
    /// The next attempt starts with this address.
    Good(SocketAddr),
    /// The server did not answer, so the next attempt starts after this address.
    Hung(SocketAddr),
}

impl LastAddress {
    const fn socket(self) -> SocketAddr {
        let (Self::Good(socket) | Self::Hung(socket)) = self;
        socket
    }
}

/// Calls `f` with the entry of `address`. Returns `None` if the host is an IP address.
fn with_name<R>(address: &HostPort, f: impl FnOnce(&mut KnownName) -> R) -> Option<R> {
    if address.as_str().parse::<SocketAddr>().is_ok() {
        return None;
    }
    let mut names = NAMES.lock().unpoisoned();
    if names.len() >= NAMES_MAX && !names.contains_key(address.as_str()) {
        names.clear();
    }
    Some(f(names.entry(address.as_str().into()).or_default()))
}

/// Returns all addresses of a host. Cancel safe.
pub(super) async fn resolve(address: &HostPort) -> io::Result<Vec<SocketAddr>> {
    let text = address.as_str();
    let joined = with_name(address, |name| {
        let now = Instant::now();
        let is_reserved = name.reserved_until.take().is_some_and(|end| now < end);
        let is_fresh = |result: &LookupResult| now < result.reusable_until;
        let is_usable = |lookup: &watch::Receiver<Option<LookupResult>>| {
            is_reserved || lookup.borrow().as_ref().is_none_or(is_fresh)
        };
        name.lookup = name.lookup.take().filter(is_usable).or_else(|| start(text));
        name.lookup.clone()
    });
    let Some(mut lookup) = joined.flatten() else {
        return look_up(text);
    };
    let result = lookup.wait_for(Option::is_some).await;
    match result.ok().and_then(|result| result.clone()) {
        Some(result) => (result.sockets).map_err(|error| io::Error::new(error.kind(), error)),
        None => Err(io::Error::other("the host name lookup failed")),
    }
}

/// Starts the lookup for one attempt that will begin within `delay_max`.
pub(super) fn resolve_ahead(address: &HostPort, delay_max: Duration) {
    with_name(address, |name| {
        name.lookup = start(address.as_str());
        name.reserved_until = Some(Instant::now() + delay_max);
    });
}

/// Starts a lookup. Returns `None` if no thread is available.
fn start(text: &str) -> Option<watch::Receiver<Option<LookupResult>>> {
    let (text, (sender, receiver)) = (text.to_owned(), watch::channel(None));
    let thread = rm_process::spawn_thread("rm-resolve", move || {
        let started = Instant::now();
        let sockets = look_up(&text).map_err(Arc::new);
        let most = sockets
            .as_ref()
            .map_or(FAILURE_REUSE_MAX, |_| Duration::MAX);
        let reusable_until = Instant::now() + started.elapsed().clamp(REUSE_MIN, most);
        sender.send_replace(Some(LookupResult {
            sockets,
            reusable_until,
        }));
    });
    thread.ok().map(|_| receiver)
}

fn look_up(text: &str) -> io::Result<Vec<SocketAddr>> {
    text.to_socket_addrs().map(Vec::from_iter)
}

/// Returns `true` if the most recent lookup of `address` is still running or has failed.
pub(super) fn is_unresolved(address: &HostPort) -> bool {
    let lookup = with_name(address, |name| name.lookup.clone()).flatten();
    lookup.is_some_and(|it| it.borrow().as_ref().is_none_or(|it| it.sockets.is_err()))
}

/// Returns the address of the host that worked last, unless the most recent lookup has returned it.
pub(super) fn unlisted_address(address: &HostPort) -> Option<SocketAddr> {
    let unlisted = with_name(address, |name| {
        let socket = name.confirmed.or(name.last.map(LastAddress::socket))?;
        let result = name.lookup.as_ref()?.borrow();
        let listed = result.as_ref().and_then(|it| it.sockets.as_ref().ok());
        (!listed.is_some_and(|all| all.contains(&socket))).then_some(socket)
    });
    unlisted.flatten()
}

/// Returns `true` if the last connection to the host proved useless, and went to another address
/// than the one that worked last.
pub(super) fn has_misled(address: &HostPort) -> bool {
    let has_misled = with_name(address, |name| match (name.last, name.confirmed) {
        (Some(LastAddress::Hung(last)), Some(confirmed)) => last != confirmed,
        _ => false,
    });
    has_misled == Some(true)
}

/// Records that the expected service has answered at `socket`, and [prefers](prefer) that address.
pub(super) fn confirm(address: &HostPort, socket: SocketAddr) {
    with_name(address, |name| name.confirmed = Some(socket));
    prefer(address, socket);
}

/// Makes `socket` the first address of the next attempt.
pub(super) fn prefer(address: &HostPort, socket: SocketAddr) {
    with_name(address, |name| name.last = Some(LastAddress::Good(socket)));
}

/// Makes the address that most recently accepted a connection the last one of the next attempt.
pub(super) fn avoid_last(address: &HostPort) {
    with_name(address, |name| {
        name.last = name.last.map(|last| LastAddress::Hung(last.socket()));
    });
}

/// Returns the addresses of a host in the order in which to try them. The address families
/// alternate, as in RFC 8305.
pub(super) fn in_order(address: &HostPort, mut sockets: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let mut counts = [0_usize; 2];
    sockets.sort_by_cached_key(|socket| {
        let count = &mut counts[usize::from(socket.is_ipv4())];
        *count += 1;
        *count
    });
    let last = with_name(address, |name| name.last).flatten();
    let place = last.and_then(|last| sockets.iter().position(|&it| it == last.socket()));
    let skipped = usize::from(matches!(last, Some(LastAddress::Hung(_))));
    sockets.rotate_left(place.map_or(0, |place| place + skipped));
    sockets
}

#[cfg(all(test, feature = "etcd"))]
pub(super) fn fix(address: &HostPort, sockets: &[SocketAddr]) {
    let sockets = match sockets {
        [] => Err(Arc::new(io::Error::other("the name server is down"))),
        sockets => Ok(sockets.to_vec()),
    };
    let (_, lookup) = watch::channel(Some(LookupResult {
        sockets,
        reusable_until: Instant::now() + Duration::from_secs(600),
    }));
    with_name(address, |name| name.lookup = Some(lookup));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Address;

    fn host(text: &str) -> HostPort {
        match text.parse() {
            Ok(Address::Tcp(address)) => address,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn ip_addresses_are_parsed_and_names_are_resolved() {
        let resolved = resolve(&host("[::1]:7")).await.expect("an address");
        assert_eq!(resolved, ["[::1]:7".parse().expect("an address")]);
        let resolved = resolve(&host("localhost:7")).await.expect("a name");
        assert!(resolved.iter().all(|one| one.ip().is_loopback()));
        assert!(!resolved.is_empty());
    }

    fn sockets<const N: usize>(texts: [&str; N]) -> Vec<SocketAddr> {
        texts.map(|text| text.parse().expect("an address")).into()
    }

    #[test]
    fn address_families_alternate() {
        let given = sockets(["[::1]:7", "[::2]:7", "127.0.0.1:7", "127.0.0.2:7"]);
        let expected = sockets(["[::1]:7", "127.0.0.1:7", "[::2]:7", "127.0.0.2:7"]);
        assert_eq!(in_order(&host("families.test:7"), given), expected);
    }

    #[test]
    fn last_address_comes_first_unless_its_server_hung() {
        let (name, all) = (
            host("hung.test:7"),
            ["127.0.0.1:7", "127.0.0.2:7", "127.0.0.3:7"],
        );
        let all = sockets(all);
        prefer(&name, all[1]);
        assert_eq!(in_order(&name, all.clone())[0], all[1]);
        avoid_last(&name);
        assert_eq!(in_order(&name, all.clone()), [all[2], all[0], all[1]]);
    }

    #[tokio::test]
    async fn later_attempt_joins_the_lookup_of_an_abandoned_one() {
        let (name, (sender, lookup)) = (host("slow.test:7"), watch::channel(None));
        with_name(&name, |name| name.lookup = Some(lookup));
        assert!(futures_util::FutureExt::now_or_never(resolve(&name)).is_none());
        assert!(is_unresolved(&name));
        sender.send_replace(Some(LookupResult {
            sockets: Ok(sockets(["127.0.0.9:7"])),
            reusable_until: Instant::now() + Duration::from_secs(600),
        }));
        assert_eq!(resolve(&name).await.ok(), Some(sockets(["127.0.0.9:7"])));
    }
}
