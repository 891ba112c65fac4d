//! Logs that a security default has blocked a container's connection, and how to allow such connections.

use std::time::{Duration, Instant};

use net::ruleset::Protected;

/// Minimum interval between two warnings about the same destination.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

/// Watches the counter of rejected packets to one destination.
pub struct BlockedTraffic {
    destination: Protected,
    /// The count at the last poll. It starts at 0 again whenever the rules are replaced.
    packets: u64,
    last_warning: Option<Instant>,
}

impl BlockedTraffic {
    pub const fn new(destination: Protected) -> Self {
        Self { destination, packets: 0, last_warning: None }
    }

    /// Logs a warning if packets were rejected since the last call.
    pub fn poll(&mut self, kernel: &net::Network) {
        let Ok(packets) = kernel.rejected_packets(self.destination) else { return };
        let has_grown = std::mem::replace(&mut self.packets, packets) != packets && packets > 0;
        if !has_grown || self.last_warning.is_some_and(|at| at.elapsed() < WARNING_INTERVAL) {
            return;
        }

        self.last_warning = Some(Instant::now());
        let (destination, entry) = match self.destination {
            Protected::Metadata => ("a cloud metadata address", "metadata:169.254.169.254"),
            Protected::DaemonPort => ("a port of the daemon", "host.docker.internal:host-gateway"),
        };
        tracing::warn!(
            "blocked a container's connection to {destination}; to allow it, add the address to the container's extra_hosts, as with --add-host {entry}"
        );
    }
}
