//! This node's WireGuard endpoint as advertised to other nodes, and path MTU discovery for the mesh.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use model::{MeshKey, WireGuardEndpoint};
use net::netd::Client;
use net::peers::{MIN_MTU, OVERHEAD, PathMtu, PeerState};
use net::plan::{Drift, DriftKind};
use tokio::sync::watch;
use tokio::time::Instant;

use super::NetworkController;
use crate::offload::blocking;

/// The maximum mesh MTU in bytes, even if the underlying network allows more. It ensures that a packet still fits when
/// packets are coalesced.
const MAX_MTU: u32 = 8_920;
/// Interval between path MTU probes when no node's address has changed. The kernel caches a path MTU for ten minutes
/// (ip(7)), which is longer than this interval.
const MTU_PROBE_INTERVAL: Duration = Duration::from_secs(300);
/// Initial retry interval for path MTU probes while some nodes do not respond. Those nodes may not know this node yet.
const MTU_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before probing the path MTU after a change, so that nodes that join at about the same time are probed
/// together.
const MTU_PROBE_DEBOUNCE: Duration = Duration::from_secs(1);

impl NetworkController {
    /// Sets the address at which other nodes reach this node.
    pub fn set_advertise_addr(&self, address: Option<IpAddr>) {
        self.state.lock().advertise_addr = address;
        if self.assignments().data_path_port.is_some() {
            self.request_apply();
        }
    }

    /// Returns the address at which other nodes reach this node, if it is in a cluster.
    pub fn advertise_addr(&self) -> Option<IpAddr> {
        self.state.lock().advertise_addr
    }

    /// Subscribes to this node's WireGuard endpoint, so that the caller can advertise it.
    pub fn watch_mesh_endpoint(&self) -> watch::Receiver<Option<WireGuardEndpoint>> {
        self.mesh_endpoint.subscribe()
    }

    /// Returns netd's cached state of the peers without probing them. Returns an empty list if netd cannot be queried.
    pub async fn known_peers(&self) -> Vec<PeerState> {
        if self.assignments().peers.is_empty() {
            return Vec::new();
        }
        let known = async { Client::connect(self.paths.run()).await?.known_peers().await };
        known.await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to get peer state from netd");
            Vec::new()
        })
    }

    /// Sends echo requests to `targets`. Returns the peers that have responded since the previous call, or `None` if
    /// netd cannot be queried.
    pub async fn echo(&self, targets: BTreeSet<MeshKey>) -> Option<BTreeSet<MeshKey>> {
        let responded = async { Client::connect(self.paths.run()).await?.echo(targets).await }.await;
        responded.inspect_err(|error| tracing::debug!(%error, "netd failed to probe the mesh")).ok()
    }

    /// Returns the name of the interface that carries container traffic to other nodes, or `None` outside a cluster.
    pub fn mesh_device(&self) -> Option<String> {
        self.assignments().data_path_port.map(|_| self.key.mesh_device())
    }

    /// Returns the name of the interface through which the HTTP proxy reaches the tasks of other nodes.
    pub fn ingress_device(&self) -> String {
        self.key.ingress_device()
    }

    /// Returns the mesh MTU in bytes, derived from the MTU of the advertised interface and the path MTU to other nodes.
    pub(super) fn mesh_mtu(&self) -> u32 {
        let path_mtu = Some(self.state.lock().path_mtu).filter(|path_mtu| *path_mtu != 0);
        let found = self.device_mtu().into_iter().chain(path_mtu).min();
        found.map_or(net::peers::MTU, inner_mtu)
    }

    fn device_mtu(&self) -> Option<u32> {
        net::netlink::mtu_for_address(self.advertise_addr()?).ok().flatten()
    }

    /// Measures the path MTU to the other nodes periodically and whenever a node's address changes. Runs until the
    /// agent shuts down.
    pub async fn track_path_mtu(self: Arc<Self>) {
        let mut wanted = self.apply_requests.subscribe();
        let mut last_probed = None;
        let mut next_probe = Instant::now();
        let mut pause = MTU_RETRY_INTERVAL;
        loop {
            let endpoints: BTreeSet<SocketAddr> =
                self.assignments().peers.values().map(WireGuardEndpoint::endpoint).collect();
            let now = Some((self.advertise_addr(), endpoints.clone()));
            if last_probed != now || Instant::now() >= next_probe {
                let longest = self.device_mtu().filter(|_| !endpoints.is_empty());
                let probe = move || Ok(longest.and_then(|longest| net::probe::path_mtu(&endpoints, longest)));
                let path_mtu = blocking("probing the path MTU to other nodes", probe).await.ok().flatten();
                let (path_mtu, all_responded) = self.verify_path_mtu(path_mtu.unwrap_or_default()).await;
                let next = if last_probed == now { MTU_PROBE_INTERVAL.min(pause * 2) } else { MTU_RETRY_INTERVAL };
                pause = if all_responded { MTU_PROBE_INTERVAL } else { next };

                let before = std::mem::replace(&mut self.state.lock().path_mtu, path_mtu);
                if before != path_mtu {
                    tracing::debug!(bytes = path_mtu, "path MTU to other nodes changed");
                    self.request_apply();
                }
                (last_probed, next_probe) = (now, Instant::now() + pause);
            }

            tokio::select! {
                // This cannot fail, because `self` owns the sender.
                _ = wanted.changed() => tokio::time::sleep(MTU_PROBE_DEBOUNCE).await,
                () = tokio::time::sleep_until(next_probe) => {}
            }
        }
    }

    /// Verifies the path MTU that routers report by sending probes through the mesh. Returns the confirmed MTU and
    /// whether all peers responded. Probing is needed because oversized packets can be dropped without an ICMP error
    /// (RFC 8899).
    async fn verify_path_mtu(&self, path_mtu: u32) -> (u32, bool) {
        if path_mtu == 0 {
            return (path_mtu, true);
        }

        let longest = inner_mtu(path_mtu);
        let measured = async { Client::connect(self.paths.run()).await?.probe_mtu(longest).await };
        match measured.await {
            Ok(PathMtu { max_packet_bytes: Some(delivered), unresponsive_peers }) if delivered < longest => {
                (path_mtu.min(delivered + OVERHEAD), unresponsive_peers == 0)
            }
            Ok(PathMtu { unresponsive_peers, .. }) => (path_mtu, unresponsive_peers == 0),
            Err(error) => {
                tracing::debug!(%error, "netd failed to probe the path MTU");
                (path_mtu, false)
            }
        }
    }

    /// Generates a new WireGuard key for this node. Called when the managers reject the current key because another
    /// node uses it.
    pub async fn renew_key(&self) {
        let renewed = async { Client::connect(self.paths.run()).await?.renew_key().await };
        match renewed.await {
            Ok(()) => {
                let message = "another node was using this node's WireGuard key; generated a new key".into();
                self.drift.record_repair(&Drift { kind: DriftKind::Peer, message });
                self.apply_now().await;
            }
            Err(error) => tracing::warn!(%error, "failed to generate a new WireGuard key"),
        }
    }
}

/// Returns the mesh MTU for a given path MTU, after subtracting the tunnel overhead.
fn inner_mtu(path_mtu: u32) -> u32 {
    path_mtu.saturating_sub(OVERHEAD).clamp(MIN_MTU, MAX_MTU)
}
