//! A single connection of a session. A session uses one connection at a time.
//!
//! Connections are numbered, and the session stores the number of the current one. The writer of an
//! earlier connection sees the mismatch and sends nothing, so no packet is dequeued for an
//! abandoned stream.

use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use rm_core::access::Identity;
use rm_core::sync::{Mutex, MutexGuard};
use rm_protocol::session::packet::{Hello, Packet};
use rm_wire::frame::PacketCodec;
use tokio::sync::Notify;
use tokio_util::codec::{Decoder as _, Encoder as _};

use crate::handoff::writers::SharedWriter;
use crate::peer::connection_limiter::ConnectionPermit;
use crate::peer::inbox::Inbox;
use crate::peer::self_connections::{MadeConnection, SelfConnections};
use crate::sys::{AsFd, BorrowedFd};
use crate::transport::Stream;

/// The first bytes of a TLS handshake. A plaintext `Hello` packet never starts with them.
const TLS_HANDSHAKE: &[u8] = &[22, 3];

/// How long to keep a rejected connection open so that the peer can read the reason.
const LINGER: Duration = Duration::from_millis(300);

/// Maximum number of unsent bytes in a session's socket.
///
/// A renewal overtakes the session's send queue, but not the data in the socket. The kernel enlarges
/// the send buffer while a link is fast. If the link then slows down, sending a full buffer can take
/// longer than a lease. The limit excludes data in flight, so it does not slow a distant link.
const UNSENT_BYTES_MAX: i32 = 16 << 10;

/// A connection that is not attached to a session yet, with the data already read from it.
pub(crate) struct PendingConnection {
    pub(crate) stream: Stream,
    /// The authenticated identity of the other end. For an outgoing connection this is anonymous,
    /// even if the server's certificate was verified.
    pub(crate) identity: Identity,
    pub(crate) codec: PacketCodec,
    /// Bytes that were read but not decoded yet.
    pub(crate) input: BytesMut,
    /// The peer's `Hello` packet, or `None` for an outgoing connection.
    pub(crate) hello: Option<Hello>,
    /// The permit from the server's connection limiter.
    pub(crate) permit: Option<ConnectionPermit>,
    /// The record of an outgoing connection, used to recognize connections to this node itself.
    pub(crate) outgoing: Option<MadeConnection>,
}

impl PendingConnection {
    /// Wraps an incoming connection, before anything has been read from it.
    pub(crate) fn accepted(stream: Stream, identity: Identity) -> Self {
        Self {
            stream,
            identity,
            codec: PacketCodec::new(),
            input: BytesMut::new(),
            hello: None,
            permit: None,
            outgoing: None,
        }
    }

    /// Wraps an outgoing connection.
    pub(crate) fn dialed(own_connections: &Arc<SelfConnections>, stream: Stream) -> Self {
        let outgoing = own_connections.note(&stream);
        let mut pending = Self::accepted(stream, Identity::anonymous());
        pending.outgoing = outgoing;

        // Raise the frame limit now, because the first packet may be a view, which exceeds the
        // limit for untrusted peers.
        pending.codec.on_session();
        pending
    }

    /// Sends the rejection `packet` and closes the connection, then releases its permit.
    pub(crate) async fn turn_away(self, packet: Packet) {
        send_and_close(self.stream, &[packet]).await;
        drop(self.permit);
    }

    /// Reads the first packet of the connection.
    pub(crate) async fn first_packet(&mut self) -> Result<Packet, String> {
        let input = &mut self.input;
        let received = self.stream.receive_exit_proof(input).await;
        received.map_err(|error| error.to_string())?;

        loop {
            let is_tls = input.starts_with(TLS_HANDSHAKE);
            match self.codec.decode(input) {
                Ok(Some(packet)) => return Ok(packet),
                Ok(None) => {}
                Err(_) if is_tls => {
                    return Err(
                        "this port does not speak TLS: connect without TLS, or give the server a \
                         certificate with --tls-cert and --tls-key"
                            .into(),
                    );
                }
                Err(error) => return Err(error.to_string()),
            }

            match self.stream.read_buf(input).await {
                Ok(0) => return Err("the connection ended before a hello".into()),
                Ok(_) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}

/// Sends the final packets, then briefly reads and discards input. Closing a connection with unread
/// data resets it, which could prevent the peer from seeing the packets.
pub(crate) async fn send_and_close(stream: Stream, packets: &[Packet]) {
    let mut codec = PacketCodec::new();
    let mut bytes = BytesMut::new();
    let encode = |packet| codec.encode(packet, &mut bytes);
    if packets.iter().try_for_each(encode).is_ok() {
        let sent = async {
            stream.write_all(&bytes).await?;
            stream.finish();
            while stream.read_buf(&mut bytes).await? > 0 {
                bytes.clear();
            }
            std::io::Result::Ok(())
        };
        let _ = tokio::time::timeout(LINGER, sent).await;
    }
}

/// Encoded bytes waiting to be written to the socket.
pub(crate) struct WriteBuffer {
    pub(crate) codec: PacketCodec,
    pub(crate) bytes: BytesMut,
    /// The epoch of the last cluster view that was sent over this connection.
    pub(crate) sent_epoch: u32,
    pub(super) pacing: Pacing,
}

/// How a connection takes packets from its session's send queue.
///
/// A renewal cannot overtake a [`WriteBuffer`] either, and the kernel exceeds [`UNSENT_BYTES_MAX`]
/// by a segment of up to 64 KiB. On a slow link, each of them delays a renewal by seconds. A backlog
/// is therefore encoded in small portions, and only when the socket has nearly run out of data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pacing {
    /// The socket has no limit on unsent data, so the connection fills its send buffer.
    Off,
    /// The last write emptied the send queue.
    Ready,
    /// The last write left packets in the send queue, or was blocked.
    Backlog,
}

impl Pacing {
    /// Records whether output is left after a write.
    pub(super) const fn set_backlog(&mut self, has_backlog: bool) {
        *self = match (*self, has_backlog) {
            (Self::Off, _) => Self::Off,
            (Self::Ready | Self::Backlog, true) => Self::Backlog,
            (Self::Ready | Self::Backlog, false) => Self::Ready,
        };
    }
}

/// A current or former connection of a session.
pub(crate) struct Connection {
    /// The record of an outgoing connection. It is declared before `stream`, so that it is dropped
    /// before the socket's address can be reused.
    _outgoing: Option<MadeConnection>,
    /// The connection's number within its session, starting at 1.
    pub(crate) number: u64,
    pub(crate) stream: Stream,
    inbox: Mutex<Inbox>,
    pub(super) output: SharedWriter<WriteBuffer, Notify>,
    /// The connection permit, held as long as the stream is open.
    _permit: Option<ConnectionPermit>,
}

impl Connection {
    /// Takes over `pending`. Its identity is not kept, because only the session's own identity may
    /// resume the session.
    pub(super) fn new(number: u64, mut pending: PendingConnection) -> Self {
        // The peer has been admitted, so it may now send large frames.
        if pending.hello.is_some() {
            pending.codec.on_session();
        }

        let pacing = match pending.stream.limit_unsent(UNSENT_BYTES_MAX) {
            true => Pacing::Ready,
            false => Pacing::Off,
        };

        let mut codec = PacketCodec::new();
        codec.on_session();
        Self {
            _outgoing: pending.outgoing,
            number,
            stream: pending.stream,
            inbox: Mutex::new(Inbox::new(pending.codec, pending.input)),
            output: SharedWriter::new(WriteBuffer {
                codec,
                bytes: BytesMut::new(),
                sent_epoch: 0,
                pacing,
            }),
            _permit: pending.permit,
        }
    }

    pub(super) fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock()
    }

    /// Shuts down reading and writing.
    pub(crate) fn close(&self) {
        self.stream.close();
    }
}

impl AsFd for Connection {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }
}
