//! Limits the connections and flows that netd relays for a published port.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::sources::{self, SourceLimits};

/// Minimum interval between warnings that a port has reached its limit.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// The limit on proxied connections or UDP flows for one port.
#[derive(Debug)]
pub(super) struct PortLimit {
    pub(super) port: u16,
    pub(super) port_free: Arc<Semaphore>,
    pub(super) node_free: Arc<Semaphore>,
    pub(super) sources: SourceLimits,
    /// The time of the last warning that the limit was reached.
    pub(super) last_warning: Option<Instant>,
}

impl PortLimit {
    /// Admits one more connection or flow, unless the client, the port or the node is at its limit.
    pub(super) fn try_acquire(&mut self, client: IpAddr) -> Option<([OwnedSemaphorePermit; 2], sources::Permit)> {
        let permits = [&self.port_free, &self.node_free].map(|limit| Arc::clone(limit).try_acquire_owned().ok());
        if let [Some(port_free), Some(free)] = permits
            && let Some(source) = self.sources.try_acquire(client)
        {
            return Some(([port_free, free], source));
        }

        if self.last_warning.is_none_or(|at| at.elapsed() >= WARN_INTERVAL) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(
                port = self.port,
                %client,
                "connection limit reached for a published port; the limit applies only to a rootless daemon, and to IPv6 clients of containers without IPv6"
            );
        }
        None
    }
}
