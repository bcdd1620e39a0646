//! A TLS connection.
//!
//! The TLS state is protected by a mutex. Writers hold it to encrypt and to write as many records
//! as the socket accepts, and readers hold it to decrypt. The mutex is held only briefly and never
//! across `.await`. Only rustls and the socket are called while it is held.
//!
//! **Bounds.** Plaintext is accepted only after all earlier records have been written, and then
//! only up to the rustls buffer limit (64 KiB). Decrypted data is returned immediately, so at most
//! one read's worth of records is buffered.
//!
//! **Closing.** The closing side sends `close_notify` if the socket accepts it. A connection that
//! ends without it was truncated, which the reader sees as an error. The session loses no data,
//! because unacknowledged messages are resent.

use std::io::{self, BufRead as _, IoSlice, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::SystemTime;

use bytes::{BufMut as _, BytesMut};
use rm_process::Unpoisoned as _;
use rustls::Connection;
use thiserror::Error;

use super::diagnosis::{self, TlsSide};
use super::{Loaded, files};
use crate::sys::os::socket::Socket;

/// Maximum number of bytes taken from the socket per read call. Limiting only the plaintext would
/// not bound the work, since records yield less plaintext than their size, and some yield none.
const READ_BYTES: usize = 64 << 10;

/// A TLS connection that has completed its handshake.
#[derive(Debug)]
pub(crate) struct TlsStream {
    socket: Socket,
    tls: Mutex<Connection>,
    pub(super) side: TlsSide,
    /// The configuration that was used for the handshake.
    loaded: Arc<Loaded>,
    #[cfg(feature = "objects")]
    pub(super) accepted: Mutex<Option<super::recheck::AcceptedCertificate>>,
}

/// A description of a TLS failure and its remedy, carried inside an [`io::Error`].
#[derive(Debug, Error)]
#[error("{0}")]
pub(crate) struct TlsProblem(pub(crate) String);

impl TlsStream {
    pub(super) const fn new(
        socket: Socket,
        tls: Connection,
        side: TlsSide,
        loaded: Arc<Loaded>,
    ) -> Self {
        Self {
            socket,
            tls: Mutex::new(tls),
            side,
            loaded,
            #[cfg(feature = "objects")]
            accepted: Mutex::new(None),
        }
    }

    pub(in crate::transport) const fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Returns the name and the expiry time of the peer's certificate, if it presented one. In a
    /// chain, this is the certificate that expires first.
    pub(in crate::transport) fn certificate(&self) -> Option<(String, SystemTime)> {
        let tls = self.tls();
        let chain = tls.peer_certificates()?.iter().filter_map(files::validity);
        chain.min_by_key(|(_, expires)| *expires)
    }

    pub(super) fn tls(&self) -> MutexGuard<'_, Connection> {
        self.tls.lock().unpoisoned()
    }

    /// Waits until the stream may be readable. Cancel safe.
    pub(in crate::transport) async fn readable(&self) -> io::Result<()> {
        // Check the TLS buffer first, because data that arrived with the end of the handshake has
        // already been read from the socket.
        let has_some = self.tls().reader().fill_buf().is_ok();
        if has_some {
            return Ok(());
        }
        self.socket.readable().await
    }

    /// Reads available data without blocking, until it has `room` bytes plus the rest of the last
    /// decrypted chunk. Returns 0 at the end of the stream.
    pub(in crate::transport) fn try_read_buf(
        &self,
        input: &mut BytesMut,
        room: usize,
    ) -> io::Result<usize> {
        let mut tls = self.tls();
        let before = input.len();
        let mut taken = 0;

        let ended = loop {
            let mut plain = tls.reader();
            match plain.fill_buf() {
                // The peer sent `close_notify`.
                Ok([]) => break Ok(0),
                Ok(bytes) => {
                    let count = bytes.len();
                    input.put_slice(bytes);
                    plain.consume(count);
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The connection was truncated.
                Err(error) => break Err(error),
            }

            if input.len() - before >= room || taken >= READ_BYTES {
                // More data may be available, in which case the socket is still ready. Use
                // `WouldBlock`, so that an empty result is not mistaken for the end of the stream.
                break Err(io::ErrorKind::WouldBlock.into());
            }

            match tls.read_tls(&mut Wire(&self.socket)) {
                Ok(count) => taken += count,
                Err(error) => break Err(error),
            }
            if let Err(error) = tls.process_new_packets() {
                // Send the alert to the peer if the socket accepts it.
                let _ = push(&mut tls, &self.socket);
                return Err(self.problem(&error));
            }
        };

        match input.len() - before {
            0 => ended,
            // Return the data first. If the stream has ended, the next read reports that again.
            count => Ok(count),
        }
    }

    /// Encrypts a prefix of `bytes`, and writes as much of it as the socket accepts.
    pub(in crate::transport) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut tls = self.tls();
        push(&mut tls, &self.socket)?;
        let count = tls.writer().write(bytes)?;
        match push(&mut tls, &self.socket) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ if count == 0 => Err(io::ErrorKind::BrokenPipe.into()),
            _ => Ok(count),
        }
    }

    /// Writes any buffered records.
    pub(in crate::transport) fn try_flush(&self) -> io::Result<()> {
        push(&mut self.tls(), &self.socket)
    }

    /// Sends `close_notify` if the socket accepts it.
    pub(in crate::transport) fn send_close_notify(&self) {
        let mut tls = self.tls();
        tls.send_close_notify();
        let _ = push(&mut tls, &self.socket);
    }

    fn problem(&self, error: &rustls::Error) -> io::Error {
        let why = diagnosis::explain(error, self.side, &self.loaded);
        io::Error::new(io::ErrorKind::InvalidData, TlsProblem(why))
    }
}

/// Writes all pending records to the socket.
fn push(tls: &mut Connection, socket: &Socket) -> io::Result<()> {
    while tls.wants_write() {
        if tls.write_tls(&mut Wire(socket))? == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
    }
    Ok(())
}

/// Adapts the socket to the `Read` and `Write` traits that rustls uses.
struct Wire<'a>(&'a Socket);

impl Read for Wire<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

impl Write for Wire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_vectored(parts)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
