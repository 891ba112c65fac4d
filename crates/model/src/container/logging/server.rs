//! The addresses of log servers.

use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

/// The resolved address of a log server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LogAddress {
    /// The path of a Unix datagram socket.
    Unixgram(String),
    /// The path of a Unix stream socket.
    Unix(String),
    Udp(SocketAddr),
    Tcp(SocketAddr),
    Tls(SocketAddr),
}

/// The address of a log server as the user specified it. The hostname is not resolved yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogServer {
    /// The path of a Unix datagram socket.
    Unixgram(String),
    /// The path of a Unix stream socket.
    Unix(String),
    /// A server reached over the network.
    Remote {
        transport: LogTransport,
        /// A hostname or IP address.
        host: String,
        port: u16,
    },
}

/// The transport protocol for a remote log server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogTransport {
    Udp,
    Tcp,
    /// TLS over TCP.
    Tls,
}

impl LogServer {
    /// Parses `HOST[:PORT]`. The port is required if there is no `default_port`.
    pub(super) fn remote(transport: LogTransport, text: &str, default_port: Option<u16>) -> Result<Self, String> {
        let (host, port) = host_and_port(text)?;
        Ok(Self::Remote { transport, host, port: port.or(default_port).ok_or("expected HOST:PORT")? })
    }
}

/// Formats the address as a URL.
impl fmt::Display for LogAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unixgram(path) => write!(f, "unixgram://{path}"),
            Self::Unix(path) => write!(f, "unix://{path}"),
            Self::Udp(address) => write!(f, "udp://{address}"),
            Self::Tcp(address) => write!(f, "tcp://{address}"),
            Self::Tls(address) => write!(f, "tcp+tls://{address}"),
        }
    }
}

fn host_and_port(text: &str) -> Result<(String, Option<u16>), String> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok((address.ip().to_string(), Some(address.port())));
    }
    if let Ok(address) = text.trim_start_matches('[').trim_end_matches(']').parse::<IpAddr>() {
        return Ok((address.to_string(), None));
    }

    let (host, port) = text.split_once(':').unwrap_or((text, ""));
    let port = (!port.is_empty()).then(|| port.parse().map_err(|_| format!("invalid port {port:?}"))).transpose()?;
    // As in Go, an empty host is the local machine.
    let host = if host.is_empty() { "127.0.0.1" } else { host };
    let is_name = |part: &str| {
        (1..=63).contains(&part.len()) && part.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    let name = host.strip_suffix('.').unwrap_or(host);
    if name.len() > 253 || !name.split('.').all(is_name) {
        return Err("expected a hostname or IP address, optionally followed by :PORT".into());
    }
    Ok((host.to_owned(), port))
}
