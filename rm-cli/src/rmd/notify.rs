//! Notifications to the service manager: ready, reloading, stopping and watchdog.
//!
//! This module implements the `sd_notify` protocol. Without a service manager, it does nothing.

#[cfg(target_os = "linux")]
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use std::{env, io};

use sd_notify::NotifyState;

const LOG_TARGET: &str = "rm_net::cli::serve::notify";

/// Reports that the server is accepting connections, and is granting locks or will do so as soon as
/// it is allowed to.
pub(super) fn ready(status: &str) {
    send_state(&[NotifyState::Ready, NotifyState::Status(status)]);
}

/// Reports that a reload has started. Call [`ready`] when it has finished.
pub(super) fn reloading() {
    match NotifyState::monotonic_usec_now() {
        Ok(now) => send_state(&[NotifyState::Reloading, now]),
        Err(error) => {
            tracing::warn!(target: LOG_TARGET, %error, "cannot notify the service manager of the reload")
        }
    }
}

/// Reports that the server is shutting down, which may take up to `within`.
pub(super) fn stopping(within: Duration) {
    let within = u32::try_from(within.as_micros()).unwrap_or(u32::MAX);
    send_state(&[
        NotifyState::Stopping,
        NotifyState::ExtendTimeoutUsec(within),
    ]);
}

/// Sends a watchdog notification.
pub(super) fn alive() {
    send_state(&[NotifyState::Watchdog]);
}

/// Returns the interval between watchdog notifications, or `None` if the watchdog is disabled.
pub(super) fn watchdog_interval() -> Option<Duration> {
    // Notify twice as often as required, so that one late notification does not get the server
    // killed.
    sd_notify::watchdog_enabled().map(|every| every / 2)
}

fn send_state(state: &[NotifyState<'_>]) {
    if let Err(error) = send(state) {
        tracing::warn!(target: LOG_TARGET, %error, "cannot notify the service manager");
    }
}

/// Sends one notification. `sd_notify::notify` is not used, because it takes the name of an
/// abstract socket for a path.
fn send(state: &[NotifyState<'_>]) -> io::Result<()> {
    let Some(socket) = env::var_os("NOTIFY_SOCKET") else {
        return Ok(());
    };
    let address = match socket.as_encoded_bytes() {
        #[cfg(target_os = "linux")]
        [b'@', name @ ..] => SocketAddr::from_abstract_name(name)?,
        _ => SocketAddr::from_pathname(&socket)?,
    };
    let lines: Vec<_> = state.iter().map(|line| format!("{line}\n")).collect();
    let sent = UnixDatagram::unbound()?.send_to_addr(lines.concat().as_bytes(), &address);
    sent.map(drop)
}
