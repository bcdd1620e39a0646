//! Supervisor tests, with the test acting as the server.

use bytes::BytesMut;
use rm_core::id::{Boot, Stamp};
use rm_core::owner::Settings;
use rm_core::runtime::{Domain, DomainSettings, Role};
use rm_core::session::packet::{Body, Packet, WIRE_VERSION, Welcome};
use rm_core::time::Time;
use rm_rwlock::RwLockType;
use rm_wire::frame::PacketCodec;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::{Decoder as _, Encoder as _};

use super::*;
use crate::sys::executor::{Executor, Threads};
use crate::transport::Transport;

const TIMEOUT: Duration = Duration::from_secs(20);
const LEASE: Duration = Duration::from_secs(1);

/// The server's end of one connection.
struct Server {
    stream: TcpStream,
    codec: PacketCodec,
    input: BytesMut,
}

impl Server {
    async fn hear(&mut self) -> Body {
        loop {
            if let Some(packet) = self.codec.decode(&mut self.input).expect("a packet") {
                return packet.body;
            }
            let count = self
                .stream
                .read_buf(&mut self.input)
                .await
                .expect("connected");
            assert!(count > 0, "the client is there");
        }
    }

    async fn say(&mut self, body: Body) {
        let packet = Packet {
            epoch: 1,
            stamp: Stamp(0),
            wall_nanos: 0,
            body,
        };
        let mut bytes = BytesMut::new();
        self.codec.encode(&packet, &mut bytes).expect("fits");
        self.stream.write_all(&bytes).await.expect("connected");
    }

    async fn welcome(&mut self) {
        assert!(matches!(self.hear().await, Body::Hello(_)));
        self.say(Body::Welcome(Welcome {
            version: WIRE_VERSION,
            name: b"server".to_vec(),
            boot: Boot(1),
            reg: 1,
            next_expected: 1,
            lease: LEASE,
            accepts_fragments: true,
        }))
        .await;
    }

    async fn renew(&mut self) {
        let body = self.hear().await;
        self.answer(body).await;
    }

    async fn answer(&mut self, body: Body) {
        let Body::Renew { sent, .. } = body else {
            panic!("a renewal, not {body:?}");
        };
        let length = LEASE;
        self.say(Body::RenewAck { sent, length }).await;
    }

    /// Answers every renewal until the client closes the connection.
    async fn renew_to_the_end(mut self) {
        loop {
            if let Some(packet) = self.codec.decode(&mut self.input).expect("a packet") {
                self.answer(packet.body).await;
            } else if !matches!(self.stream.read_buf(&mut self.input).await, Ok(1..)) {
                return;
            }
        }
    }
}

async fn within<F: Future>(future: F) -> F::Output {
    tokio::time::timeout(TIMEOUT, future)
        .await
        .expect("in time")
}

#[tokio::test]
async fn lease_observed_as_expired_is_not_revived_and_new_session_starts() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let endpoint = listener.local_addr().expect("bound").to_string();
    let executor = Executor::for_client(Threads::Present).expect("a runtime");
    let context = NodeContext::new("client", executor);
    let host: Arc<NodeContext> = Arc::clone(&context);
    let settings = DomainSettings::new("client", Settings::default());
    let domain = Domain::new(settings, Role::Debtor, host).with_type(RwLockType::default());
    context.serve(&domain);
    let (cluster, mut phase) = ClusterSessions::new(
        Arc::clone(&context),
        Transport::default(),
        vec![endpoint],
        None,
    );
    let running = tokio::spawn(cluster.run());
    let accept = async || {
        let (stream, _) = listener.accept().await.expect("accepted");
        Server {
            stream,
            codec: PacketCodec::new(),
            input: BytesMut::new(),
        }
    };
    let mut server = within(accept()).await;
    within(server.welcome()).await;
    within(server.renew()).await;
    let connected = phase.wait_for(|phase| matches!(phase, ClientPhase::Connected { .. }));
    let ClientPhase::Connected { peer, .. } = *within(connected).await.expect("running") else {
        unreachable!("waited for");
    };
    let peer = context.peers.get(peer).expect("connected");
    // Simulate a task that checks the lease after the deadline but before the renewal is answered.
    assert!(!peer.lease().expect("acknowledged").is_good(Time::MAX));
    // The session ends even though the server keeps answering renewals.
    within(server.renew_to_the_end()).await;
    let mut next = within(accept()).await;
    within(next.welcome()).await;
    within(next.renew()).await;
    context.stopping.cancel();
    within(running).await.expect("no panic");
}
