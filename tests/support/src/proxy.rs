//! A TCP proxy that delays, holds, discards or cuts the traffic between a client and a server.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// The condition of the simulated network link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Cable {
    /// Data flows in both directions.
    #[default]
    Good,
    /// Data is held back in both directions until the link recovers.
    Held,
    /// Data from the server to the client is held back.
    Deaf,
    /// Data from the client to the server is held back.
    Mute,
    /// Existing connections are closed, and so is each new one.
    Cut,
}

/// A TCP proxy on a free loopback port. Its tasks run on the runtime that created it.
#[derive(Debug)]
pub struct Proxy {
    /// The address that clients connect to.
    pub endpoint: String,
    cable: watch::Sender<Cable>,
    state: Arc<ProxyState>,
}

/// The state that a proxy shares with its tasks.
#[derive(Debug, Default)]
struct ProxyState {
    /// The servers, which get new connections in turn.
    servers: Mutex<Vec<String>>,
    /// The number of connections so far. They are numbered from 1.
    connections: AtomicU64,
    /// The number of chunks of data that were forwarded.
    chunks: AtomicU64,
    /// Data is discarded on every connection whose number is at most this value.
    forgotten: AtomicU64,
    /// The delay of each [`Direction`].
    delays: Mutex<[Duration; 2]>,
}

#[derive(Clone, Copy, Debug)]
enum Direction {
    ToServer,
    ToClient,
}

impl Proxy {
    /// Starts a proxy that forwards connections to `server`.
    pub async fn to(server: &str) -> Self {
        let proxy = Self::bind().await.expect("a port");
        proxy.lead_to(server);
        proxy
    }

    /// Starts a proxy that closes each connection until [`lead_to`](Self::lead_to) is called.
    pub async fn bind() -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = listener.local_addr()?.to_string();
        let cable = watch::Sender::new(Cable::Good);
        let state = Arc::<ProxyState>::default();
        tokio::spawn(accept(listener, Arc::clone(&state), cable.subscribe()));
        Ok(Self {
            endpoint,
            cable,
            state,
        })
    }

    /// Silently discards all further data on existing connections, like a middlebox that lost its
    /// state. New connections work.
    pub fn forget(&self) {
        self.state
            .forgotten
            .store(self.connections(), Ordering::SeqCst);
    }

    /// Forwards new connections to `server`.
    pub fn lead_to(&self, server: &str) {
        self.balance(&[server]);
    }

    /// Forwards new connections to each of `servers` in turn.
    pub fn balance(&self, servers: &[&str]) {
        let servers = servers.iter().map(|&server| server.into()).collect();
        *self.state.servers.lock().expect("no panic") = servers;
    }

    /// Sets the condition of existing and new connections.
    pub fn set(&self, cable: Cable) {
        self.cable.send_replace(cable);
    }

    /// Returns the current condition.
    pub fn cable(&self) -> Cable {
        *self.cable.borrow()
    }

    /// Sets how long the proxy sleeps before it forwards each chunk of data.
    pub fn set_delays(&self, to_server: Duration, to_client: Duration) {
        *self.state.delays.lock().expect("no panic") = [to_server, to_client];
    }

    /// Returns the number of connections that the proxy has forwarded.
    pub fn connections(&self) -> u64 {
        self.state.connections.load(Ordering::SeqCst)
    }

    /// Returns the number of chunks of data that the proxy has forwarded, in both directions.
    pub fn chunks(&self) -> u64 {
        self.state.chunks.load(Ordering::SeqCst)
    }
}

/// Accepts connections, and starts one task for each direction of each connection.
async fn accept(listener: TcpListener, state: Arc<ProxyState>, cable: watch::Receiver<Cable>) {
    let mut turn = 0;
    while let Ok((client, _)) = listener.accept().await {
        if *cable.borrow() == Cable::Cut {
            continue;
        }
        let servers = state.servers.lock().expect("no panic").clone();
        turn += 1;
        let Some(address) = servers.get(turn % servers.len().max(1)) else {
            continue;
        };
        let Ok(server) = TcpStream::connect(address).await else {
            continue;
        };
        for stream in [&client, &server] {
            // A failure only adds latency to small packets.
            let _ = stream.set_nodelay(true);
        }
        let number = state.connections.fetch_add(1, Ordering::SeqCst) + 1;
        let (from_client, to_client) = client.into_split();
        let (from_server, to_server) = server.into_split();
        for (from, to, direction) in [
            (from_client, to_server, Direction::ToServer),
            (from_server, to_client, Direction::ToClient),
        ] {
            let (state, cable) = (Arc::clone(&state), cable.clone());
            tokio::spawn(pump(from, to, direction, number, state, cable));
        }
    }
}

/// Forwards one direction of connection `number` until it closes or the proxy is dropped.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    direction: Direction,
    number: u64,
    state: Arc<ProxyState>,
    mut cable: watch::Receiver<Cable>,
) {
    let held = match direction {
        Direction::ToServer => Cable::Mute,
        Direction::ToClient => Cable::Deaf,
    };
    let mut bytes = vec![0; 16 << 10];
    loop {
        let passes = |now: &Cable| *now != Cable::Held && *now != held;
        let count = tokio::select! {
            count = from.read(&mut bytes) => count.unwrap_or(0),
            _ = cable.wait_for(|now| *now == Cable::Cut) => return,
        };
        if count > 0 && number <= state.forgotten.load(Ordering::SeqCst) {
            continue;
        }
        let Ok(now) = cable.wait_for(passes).await.map(|now| *now) else {
            return;
        };
        let delay = state.delays.lock().expect("no panic")[direction as usize];
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if now == Cable::Cut || count == 0 || to.write_all(&bytes[..count]).await.is_err() {
            return;
        }
        state.chunks.fetch_add(1, Ordering::SeqCst);
    }
}
