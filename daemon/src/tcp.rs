//! The TCP listener for remote clients. A connected client has root access to this machine, so every client must
//! present a certificate from the daemon's CA.

use std::net::SocketAddr;
use std::sync::Arc;

use api::listener::{Client, Stage};
use api::tls::ServerConfig;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_stream::wrappers::ReceiverStream;

use crate::error::{Error, Result};

/// The TCP addresses to listen on, and their TLS configuration.
pub struct TcpConfig {
    pub addresses: Vec<SocketAddr>,
    /// The server's TLS configuration. It must require a client certificate, because every client that completes the
    /// handshake is trusted.
    pub tls: Arc<ServerConfig>,
}

impl TcpConfig {
    /// Binds the ports without accepting connections yet. Called before the rest of the daemon starts.
    pub(crate) async fn bind(self) -> Result<BoundListeners> {
        let mut listeners = Vec::new();
        for address in self.addresses {
            let listener = TcpListener::bind(address).await.map_err(|source| Error::ListenTcp { address, source })?;
            listeners.push(listener);
        }
        Ok(BoundListeners { listeners, config: self.tls })
    }
}

/// TCP ports that are bound but not yet accepting connections.
pub struct BoundListeners {
    listeners: Vec<TcpListener>,
    config: Arc<ServerConfig>,
}

impl BoundListeners {
    /// Starts accepting connections. The stream yields only authenticated clients.
    pub fn accept(self) -> ReceiverStream<Client> {
        for listener in &self.listeners {
            tracing::info!(address = ?listener.local_addr().ok(), "listening for remote clients");
        }
        let (_, config) = watch::channel(self.config);
        // The handshake fails unless the client presents a certificate from the CA.
        ReceiverStream::new(api::listener::accept("tcp://", self.listeners, config, |_| Stage::Trusted))
    }
}
