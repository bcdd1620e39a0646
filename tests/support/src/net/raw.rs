//! A scripted peer that can violate the protocol.

use std::io;

use bytes::BytesMut;
use rm_core::credit::Opaque;
use rm_core::id::Stamp;
use rm_core::item::Item;
use rm_core::message::Message;
use rm_node::clock::stamp_now;
use rm_protocol::session::packet::{Body, Packet, RefuseCode};
use rm_wire::frame::PacketCodec;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_util::codec::{Decoder as _, Encoder as _};

use super::within;

/// One end of a connection on which a test sends and receives individual packets.
#[derive(Debug)]
pub struct Raw {
    /// The socket.
    pub stream: TcpStream,
    codec: PacketCodec,
    input: BytesMut,
    /// The timestamp for the header of each packet.
    pub stamp: Stamp,
    /// The wall-clock time for the header of each packet.
    pub wall_nanos: u64,
}

impl Raw {
    /// Connects to `endpoint`.
    pub async fn connect(endpoint: &str) -> Self {
        Self::over(TcpStream::connect(endpoint).await.expect("connected"))
    }

    /// Wraps an established connection.
    pub fn over(stream: TcpStream) -> Self {
        let mut codec = PacketCodec::new();
        codec.on_session();
        Self {
            stream,
            codec,
            input: BytesMut::new(),
            stamp: Stamp(stamp_now().as_nanos()),
            wall_nanos: 0,
        }
    }

    /// Writes `bytes`. Ignores errors, because the peer may close the connection at any point.
    pub async fn bytes(&mut self, bytes: &[u8]) {
        let _ = within("the bytes are taken", self.stream.write_all(bytes)).await;
    }

    /// Sends a packet.
    pub async fn say(&mut self, body: Body) {
        let bytes = self.packet(body);
        self.bytes(&bytes).await;
    }

    /// Encodes a packet without sending it.
    pub fn packet(&mut self, body: Body) -> BytesMut {
        let packet = Packet {
            epoch: 0,
            stamp: self.stamp,
            wall_nanos: self.wall_nanos,
            body,
        };
        let mut bytes = BytesMut::new();
        self.codec.encode(&packet, &mut bytes).expect("encoded");
        bytes
    }

    /// Sends `items`, numbered from `first`.
    pub async fn items(&mut self, first: u64, items: Vec<Item>) {
        let ack = 0;
        self.say(Body::Data { ack, first, items }).await;
    }

    /// Returns the next packet, or `None` if the connection is closed.
    pub async fn hear(&mut self) -> Option<Body> {
        within("a packet or the end", async {
            loop {
                if let Some(packet) = self.codec.decode(&mut self.input).expect("a packet") {
                    return Some(packet.body);
                }
                match self.stream.read_buf(&mut self.input).await {
                    Ok(0) => return None,
                    Ok(_) => {}
                    Err(error) if error.kind() == io::ErrorKind::ConnectionReset => return None,
                    Err(error) => panic!("{error}"),
                }
            }
        })
        .await
    }

    /// Skips packets until `f` returns `Some`.
    pub async fn hear_until<R>(&mut self, what: &str, mut f: impl FnMut(Body) -> Option<R>) -> R {
        loop {
            let body = self.hear().await;
            let body = body.unwrap_or_else(|| panic!("the connection ended before {what}"));
            if let Some(found) = f(body) {
                return found;
            }
        }
    }

    /// Skips items until `f` returns `Some`.
    pub async fn hear_item<R>(
        &mut self,
        what: &str,
        mut f: impl FnMut(&Message<Opaque>) -> Option<R>,
    ) -> R {
        self.hear_until(what, |body| match body {
            Body::Data { items, .. } => items.iter().find_map(|item| f(&item.message)),
            _ => None,
        })
        .await
    }

    /// Waits until the connection is closed, and returns the last refusal.
    pub async fn refusal(&mut self) -> (RefuseCode, String) {
        let mut refusal = None;
        while let Some(body) = self.hear().await {
            if let Body::Refuse { code, text } = body {
                refusal = Some((code, text));
            }
        }
        refusal.expect("a refusal before the end")
    }

    /// Discards packets until the connection is closed.
    pub async fn end(&mut self) {
        while self.hear().await.is_some() {}
    }
}
