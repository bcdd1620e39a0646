//! Delivers the final packets of a session that cannot be resumed.
//!
//! Closing a socket that has unread data resets the connection, which can discard packets that the
//! peer has not read yet. The session's task therefore waits for the peer to close first.

use std::io;
use std::time::Duration;

use bytes::BytesMut;

use super::Peer;
use super::connection::Connection;
use super::inbox::READ_BYTES;
use crate::sys::executor::AbortOnDrop;

/// The timeout for writing a `Bye` to a debtor. The same timeout then applies to waiting for the
/// debtor to receive it.
const DISCONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for a creditor to receive a `Bye`.
const BYE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the creditor to make progress when other messages are queued ahead of the
/// `Bye` packet. After this timeout, those messages may be lost.
const DISCONNECT_STEP: Duration = Duration::from_secs(15);
/// Maximum total duration of a disconnect from a creditor.
pub(crate) const DISCONNECT_MAX: Duration = Duration::from_secs(60);

/// The output that has not reached the peer. It changes as long as the socket accepts data.
#[derive(PartialEq, Eq)]
struct Backlog {
    items_in_flight: usize,
    unwritten_bytes: usize,
}

impl Peer {
    /// Waits until the final packets are written and the peer has received them. The wait is short,
    /// unless the peer is a creditor that is still processing earlier messages.
    pub(super) async fn deliver_final_packets(
        &self,
        writer: &mut AbortOnDrop<()>,
        connection: &Connection,
    ) {
        // A withdrawal on a new connection follows, because this connection may be stuck.
        if self.as_debtor(|session| session.may_withdraw()) == Some(true) {
            return self.write_last();
        }

        let (stall_timeout, total_timeout) = if self.is_creditor() {
            (DISCONNECT_TIMEOUT, 2 * DISCONNECT_TIMEOUT)
        } else if self.state().is_bye_early {
            (DISCONNECT_STEP, DISCONNECT_MAX)
        } else {
            (BYE_TIMEOUT, DISCONNECT_MAX)
        };

        // No renewal follows, so fill the socket. The kernel keeps sending after a timeout.
        self.write_last();

        let disconnecting = async {
            loop {
                let backlog = self.backlog(connection);
                let written = tokio::time::timeout(stall_timeout, writer.ended()).await;
                if written.is_ok() {
                    // A runtime that shuts down may have canceled the writer task early.
                    self.write_last();
                    return wait_for_peer_close(connection, stall_timeout).await;
                }
                if self.backlog(connection) == backlog {
                    return;
                }
            }
        };
        let _ = tokio::time::timeout(total_timeout, disconnecting).await;
    }

    fn backlog(&self, connection: &Connection) -> Backlog {
        Backlog {
            unwritten_bytes: connection.output.inspect(|output| output.bytes.len()),
            items_in_flight: self.state().session.in_flight(),
        }
    }
}

/// Waits until the peer closes its end, which confirms that it received the final packets. Gives up
/// if the peer sends nothing for `timeout`.
async fn wait_for_peer_close(connection: &Connection, timeout: Duration) {
    let input = &mut BytesMut::new();
    connection.stream.finish();
    loop {
        input.clear();
        let Ok(ready) = tokio::time::timeout(timeout, connection.stream.readable()).await else {
            return;
        };
        match ready.and_then(|()| connection.stream.try_read_buf(input, READ_BYTES)) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return,
            // Yield explicitly. A peer that keeps sending keeps the socket readable, so this loop
            // would never wait, the caller's timeout would never fire, and the runtime thread would
            // be monopolized.
            Ok(_) => tokio::task::yield_now().await,
        }
    }
}
