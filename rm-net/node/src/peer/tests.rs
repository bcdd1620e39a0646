//! Tests of a creditor session across successive connections, with the test acting as the debtor.

use std::io::Write as _;
use std::time::Duration;

use bytes::BytesMut;
use rm_core::id::Boot;
use rm_core::lease::LeaseTerms;
use rm_protocol::session::packet::{Hello, Release, WIRE_VERSION};
use rm_protocol::session::{CreditorConfig, CreditorSession};
use rm_wire::frame::PacketCodec;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::codec::{Decoder as _, Encoder as _};

use super::*;
use crate::context::NodeContext;
use crate::sys::executor::{Executor, Threads};
use crate::transport::Transport;

const TIMEOUT: Duration = Duration::from_secs(120);

/// A handler that sends each connection its number, in the `part` field of a `ReportAck`.
struct Greeter {
    peer: Arc<Peer>,
    connections: u32,
}

impl Handler for Greeter {
    fn on_connection(&mut self) {
        self.connections += 1;
        self.peer.send_out_of_band(Body::ReportAck {
            epoch: 1,
            reg: 1,
            part: self.connections,
            is_active: false,
            borrowers: None,
        });
    }

    fn on_head(&mut self, _: Time, _: &Packet) {}

    fn on_out_of_band(&mut self, _: Body) -> ProtocolResult {
        Ok(())
    }

    fn on_effects(&mut self, _: Time, fx: &mut SessionEffects) -> ProtocolResult {
        fx.drain().for_each(drop);
        Ok(())
    }

    fn on_broken(&mut self, _: &io::Error) {}
}

/// Returns a pending connection whose first packet was `hello`, and the debtor's end of the
/// connection.
async fn connect(context: &NodeContext, hello: &Hello) -> (PendingConnection, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let stream = Transport::default()
        .dial(&address)
        .await
        .expect("it listens");
    let mut pending = PendingConnection::dialed(&context.self_connections, stream);
    pending.hello = Some(hello.clone());
    (pending, listener.accept().await.expect("accepted").0)
}

/// Reads a welcome and a greeting. Returns the number in the greeting.
async fn greeting(debtor: &mut TcpStream) -> u32 {
    let (mut codec, mut input, mut heard) = (PacketCodec::new(), BytesMut::new(), Vec::new());
    while heard.len() < 2 {
        match codec.decode(&mut input).expect("a packet") {
            Some(packet) => heard.push(packet.body),
            None => {
                let read = tokio::time::timeout(TIMEOUT, debtor.read_buf(&mut input)).await;
                assert!(matches!(read, Ok(Ok(1..))), "{read:?} after {heard:?}");
            }
        }
    }
    let [Body::Welcome(_), Body::ReportAck { part, .. }] = heard[..] else {
        panic!("{heard:?}");
    };
    part
}

/// Returns a server's context, a debtor's hello, and the session that the hello has opened.
fn accept() -> (Arc<NodeContext>, Hello, Arc<Peer>) {
    let executor = Executor::for_client(Threads::Present).expect("a runtime");
    let context = NodeContext::new("server", executor);
    let hello = Hello {
        version: WIRE_VERSION,
        release: Release::CURRENT,
        name: b"debtor".to_vec(),
        boot: Boot(2),
        ticket: context.ticket,
        session: 1,
        reg: 0,
        next_expected: 1,
        capitals: Vec::new(),
        options: Default::default(),
    };
    let config = CreditorConfig {
        name: b"server".to_vec(),
        boot: Boot(1),
        reg: 1,
        terms: LeaseTerms::new(5 * TIMEOUT).expect("a lease"),
        claimed: Duration::ZERO,
        window: WINDOW,
    };
    let session = CreditorSession::accept(read_lease_clock(), &config, &hello);
    let (id, incarnation) = (context.peers.fresh_id(), session.party());
    let peer = Peer::new(
        &context.node_state,
        id,
        incarnation,
        "debtor".to_owned(),
        Identity::anonymous(),
        Session::Creditor(session),
    );
    (context, hello, peer)
}

#[tokio::test]
async fn handler_can_send_on_first_and_later_connections() {
    let (context, hello, peer) = accept();
    let mut greeter = Greeter {
        peer: Arc::clone(&peer),
        connections: 0,
    };
    let (first, mut debtor) = connect(&context, &hello).await;
    let debtor = async {
        assert_eq!(greeting(&mut debtor).await, 1);
        let (second, mut debtor) = connect(&context, &hello).await;
        peer.offer(second);
        assert_eq!(greeting(&mut debtor).await, 2);
    };
    tokio::select! {
        () = peer.run(Some(first), &mut greeter) => panic!("the session is over"),
        () = debtor => {}
    }
}

/// A handler that makes the debtor send a `Bye` and exit between a read and the next write.
struct ExitingDebtor {
    peer: Arc<Peer>,
    socket: Option<std::net::TcpStream>,
}

impl Handler for ExitingDebtor {
    fn on_head(&mut self, _: Time, _: &Packet) {
        if let Some(mut debtor) = self.socket.take() {
            let (reason, is_final) = ("done".into(), true);
            send(&mut debtor, Body::Bye { reason, is_final });
            // The welcome is unread, so closing the socket resets the connection.
            drop(debtor);
            assert!(self.peer.send_out_of_band(Body::ListTypes { id: 1 }));
        }
    }

    fn on_out_of_band(&mut self, _: Body) -> ProtocolResult {
        Ok(())
    }

    fn on_effects(&mut self, _: Time, fx: &mut SessionEffects) -> ProtocolResult {
        fx.drain().for_each(drop);
        Ok(())
    }

    fn on_broken(&mut self, _: &io::Error) {}
}

fn send(debtor: &mut std::net::TcpStream, body: Body) {
    let (packet, mut bytes) = (SharedNodeState::default().packet(0, body), BytesMut::new());
    let encoded = PacketCodec::new().encode(&packet, &mut bytes);
    encoded.expect("encoded");
    debtor.write_all(&bytes).expect("written");
}

#[tokio::test]
async fn bye_is_read_even_if_a_write_fails_first() {
    let (context, hello, peer) = accept();
    let (connection, debtor) = connect(&context, &hello).await;
    debtor.set_nodelay(true).expect("set");
    let mut debtor = debtor.into_std().expect("a socket");
    send(&mut debtor, Body::Renew { sent: 1, heard: 0 });

    let mut handler = ExitingDebtor {
        peer: Arc::clone(&peer),
        socket: Some(debtor),
    };
    let session = tokio::spawn(async move { peer.run(Some(connection), &mut handler).await });
    let ended = tokio::time::timeout(TIMEOUT, session).await;
    ended.expect("the session ends").expect("no panic");
}

#[cfg(target_os = "linux")]
mod unsent_data {
    use rm_core::id::{LoanId, ResourceKey, TypeId};
    use rustix::net::sockopt::set_socket_send_buffer_size;

    use super::*;

    /// The send buffer that the tests request. Linux doubles the request, up to at least 416 KiB.
    const SEND_BUFFER_BYTES: usize = 1 << 20;
    /// A size between the send buffer and the limit. The limit is exceeded by one segment, and by
    /// the receive buffer of a peer that does not read.
    const THRESHOLD_BYTES: usize = 300 << 10;

    /// Queues a megabyte for a debtor that does not read, and calls `write`. Returns the number of
    /// bytes that the socket has accepted.
    async fn accepted_bytes(write: impl FnOnce(&Peer)) -> usize {
        let (context, hello, peer) = accept();
        let mut greeter = Greeter {
            peer: Arc::clone(&peer),
            connections: 0,
        };
        let (pending, mut debtor) = connect(&context, &hello).await;
        set_socket_send_buffer_size(&pending.stream, SEND_BUFFER_BYTES).expect("set");
        tokio::select! {
            () = peer.run(Some(pending), &mut greeter) => panic!("the session is over"),
            _ = greeting(&mut debtor) => {}
        }

        for counter in 0..4_000 {
            let loan = LoanId { epoch: 1, counter };
            peer.queue(Item {
                type_id: TypeId(1),
                key: ResourceKey::new(format!("{counter:0250}").as_bytes()).expect("a name"),
                message: Message::Limit { loan, limit: 1 },
                let_go: None,
                capital: None,
            });
        }
        write(&peer);
        peer.connection().expect("connected").close();

        let mut received = Vec::new();
        let read = tokio::time::timeout(TIMEOUT, debtor.read_to_end(&mut received)).await;
        read.expect("the stream ends").expect("read")
    }

    #[tokio::test]
    async fn backlog_stays_in_the_session_where_a_renewal_can_overtake_it() {
        let bytes = accepted_bytes(Peer::write_now).await;
        assert!((1..THRESHOLD_BYTES).contains(&bytes), "{bytes}");
    }

    #[tokio::test]
    async fn backlog_is_not_encoded_while_the_socket_is_full() {
        accepted_bytes(|peer| {
            peer.write_now();
            let connection = peer.connection().expect("connected");
            assert_eq!(connection.output.inspect(|output| output.bytes.len()), 0);
        })
        .await;
    }

    #[tokio::test]
    async fn last_write_fills_the_whole_send_buffer() {
        let bytes = accepted_bytes(Peer::write_last).await;
        assert!(bytes > THRESHOLD_BYTES, "{bytes}");
    }
}
