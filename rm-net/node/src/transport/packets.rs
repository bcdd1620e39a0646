//! Packets that are exchanged outside a session.

use std::io;

use bytes::BytesMut;
use rm_core::id::Stamp;
use rm_protocol::session::packet::{Body, Hello, Packet};
use rm_wire::frame::PacketCodec;
use tokio_util::codec::{Decoder as _, Encoder as _};

use super::Stream;

/// Wraps `body` in a packet without an epoch or timestamps.
pub(crate) const fn bare(body: Body) -> Packet {
    Packet {
        epoch: 0,
        stamp: Stamp(0),
        wall_nanos: 0,
        body,
    }
}

/// Sends `body` in a [`bare`] packet.
pub(crate) async fn send(stream: &Stream, body: Body) -> io::Result<()> {
    let mut bytes = BytesMut::new();
    let encoded = PacketCodec::new().encode(&bare(body), &mut bytes);
    encoded.map_err(io::Error::other)?;
    stream.write_all(&bytes).await
}

/// Sends `hello` and returns the answer, or `None` if the server closes the connection first. Any
/// bytes after the answer remain in `input`.
pub(crate) async fn greet(
    stream: &Stream,
    hello: Hello,
    input: &mut BytesMut,
) -> io::Result<Option<Body>> {
    send(stream, Body::Hello(hello)).await?;

    // A view can exceed the frame limit for peers without a session.
    let mut codec = PacketCodec::new();
    codec.on_session();
    loop {
        if let Some(packet) = codec.decode(input).map_err(io::Error::other)? {
            return Ok(Some(packet.body));
        }
        if stream.read_buf(input).await? == 0 {
            return Ok(None);
        }
    }
}
