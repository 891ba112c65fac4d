//! Binds the optional TCP listeners, whose address may be missing or in use when the daemon starts.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::Node;
use tokio::net::TcpListener;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A listener that may still be waiting for its address. Meanwhile, `info` shows a warning.
pub struct LateListener {
    node: Arc<Node>,
    key: &'static str,
    address: SocketAddr,
    bound: Option<TcpListener>,
}

impl LateListener {
    /// Makes the first attempt, so that an available port is open before the daemon is ready. `key` names the setting.
    pub async fn bind(node: Arc<Node>, key: &'static str, address: SocketAddr) -> Self {
        let mut listener = Self { node, key, address, bound: None };
        listener.attempt().await;
        listener
    }

    /// Tries again until the address is bound.
    pub async fn wait(mut self) -> TcpListener {
        loop {
            if let Some(listener) = self.bound.take() {
                return listener;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.attempt().await;
        }
    }

    async fn attempt(&mut self) {
        let Self { key, address, .. } = *self;
        match TcpListener::bind(address).await {
            Ok(listener) => {
                self.node.listener_warnings.lock().remove(&(key, address));
                self.bound = Some(listener);
            }
            Err(error) => {
                let warning = format!(
                    "the daemon cannot listen on {address}, and keeps trying: {error}; make the address available, or change the setting {key}"
                );
                let previous = self.node.listener_warnings.lock().insert((key, address), warning.clone());
                if previous.as_ref() != Some(&warning) {
                    tracing::warn!("{warning}");
                }
            }
        }
    }
}

impl Drop for LateListener {
    fn drop(&mut self) {
        self.node.listener_warnings.lock().remove(&(self.key, self.address));
    }
}
