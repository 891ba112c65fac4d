//! Notifies systemd of the daemon's state (sd_notify(3)) by sending datagrams to `NOTIFY_SOCKET`.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

/// The exit code that the unit lists in `SuccessExitStatus` and `RestartPreventExitStatus`.
const NO_RESTART: u8 = 100;

/// Sends `READY=1` if `NOTIFY_SOCKET` is set. A failure is only logged.
pub fn ready() {
    send("READY=1");
}

/// Sets the line that `systemctl status` shows. An empty text removes it.
pub fn status(text: &str) {
    send(&format!("STATUS={}", text.replace('\n', " ")));
}

/// Returns whether a service manager waits for this process's notifications.
pub fn is_supervised() -> bool {
    socket_name().is_some()
}

/// Asks systemd to wait for at least `time` from now before it kills a unit that is stopping.
pub fn extend_timeout(time: Duration) {
    send(&format!("EXTEND_TIMEOUT_USEC={}", time.as_micros()));
}

/// Returns the exit code of a daemon that systemd must not restart.
pub fn final_exit_code() -> u8 {
    if is_supervised() { NO_RESTART } else { 0 }
}

fn socket_name() -> Option<String> {
    std::env::var("NOTIFY_SOCKET").ok().filter(|name| !name.is_empty())
}

fn send(state: &str) {
    let Some(name) = socket_name() else { return };
    let address = match name.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&name),
    };
    let sent = address.and_then(|address| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address));
    if let Err(error) = sent {
        tracing::warn!(%error, state, "failed to notify systemd");
    }
}
