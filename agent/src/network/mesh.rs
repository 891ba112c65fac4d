//! This node's WireGuard endpoint as advertised to other nodes, and path MTU discovery for the mesh.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use model::MeshEnd;
use net::netd::{Client, MeshReport};
use net::peers::{LEAST_MTU, Lengths, OVERHEAD, PeerState};
use net::plan::{Difference, Part};
use tokio::sync::watch;
use tokio::time::Instant;

use super::Networks;
use crate::executor::blocking;

/// Upper limit of the mesh MTU regardless of the underlying network, so that a packet still fits where packets are
/// coalesced.
const LARGEST_MTU: u32 = 8_920;
/// Interval between path MTU probes when no node's address has changed. It is shorter than the ten minutes for which
/// the kernel caches the result (ip(7)).
const AGAIN: Duration = Duration::from_secs(300);
/// Initial retry interval for path MTU probes while some nodes do not respond. Those nodes may not know this node yet.
const SOON: Duration = Duration::from_secs(5);
/// Nodes that join within this interval are probed together.
const TOGETHER: Duration = Duration::from_secs(1);

impl Networks {
    /// Sets the address at which other nodes reach this node.
    pub fn set_reached(&self, address: Option<IpAddr>) {
        *self.reached.lock().unwrap_or_else(PoisonError::into_inner) = address;
        if self.assigned().data_path_port.is_some() {
            self.want();
        }
    }

    fn reached(&self) -> Option<IpAddr> {
        *self.reached.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Subscribes to this node's WireGuard endpoint, so that the caller can advertise it.
    pub fn mesh(&self) -> watch::Receiver<Option<MeshEnd>> {
        self.mesh.subscribe()
    }

    /// Returns netd's cached state of the peers without probing them. Returns an empty list if netd cannot be queried.
    pub async fn known_peers(&self) -> Vec<PeerState> {
        if self.assigned().peers.is_empty() {
            return Vec::new();
        }
        let known = async { Client::connect(self.paths.run()).await?.known_peers().await };
        known.await.unwrap_or_else(|error| {
            tracing::debug!(%error, "failed to get peer state from netd");
            Vec::new()
        })
    }

    /// Returns the name of the interface that carries container traffic to other nodes, or `None` outside a cluster.
    pub fn mesh_device(&self) -> Option<String> {
        self.assigned().data_path_port.map(|_| self.key.mesh())
    }

    /// Returns the mesh MTU in bytes, derived from the MTU of the advertised interface and the path MTU to other nodes.
    pub(super) fn mesh_mtu(&self) -> u32 {
        let way = Some(self.way.load(Ordering::Relaxed)).filter(|way| *way != 0);
        let found = self.device_mtu().into_iter().chain(way).min();
        found.map_or(net::peers::MTU, within)
    }

    fn device_mtu(&self) -> Option<u32> {
        net::netlink::mtu_at(self.reached()?).ok().flatten()
    }

    /// Measures the path MTU to the other nodes periodically and whenever a node's address changes. Runs until the
    /// agent shuts down.
    pub async fn follow_ways(self: Arc<Self>) {
        let mut wanted = self.wanted.subscribe();
        let (mut asked, mut again, mut pause) = (None, Instant::now(), SOON);
        loop {
            let ends: BTreeSet<SocketAddr> = self.assigned().peers.values().map(MeshEnd::endpoint).collect();
            let now = Some((self.reached(), ends.clone()));
            if asked != now || Instant::now() >= again {
                let longest = self.device_mtu().filter(|_| !ends.is_empty());
                let look = move || Ok(longest.and_then(|longest| net::probe::longest_to(&ends, longest)));
                let way = blocking("probing the path MTU to other nodes", look).await.ok().flatten();
                let (way, is_all) = self.try_way(way.unwrap_or_default()).await;
                let next = if asked == now { AGAIN.min(pause * 2) } else { SOON };
                pause = if is_all { AGAIN } else { next };
                if self.way.swap(way, Ordering::Relaxed) != way {
                    tracing::debug!(bytes = way, "path MTU to other nodes changed");
                    self.want();
                }
                (asked, again) = (now, Instant::now() + pause);
            }
            tokio::select! {
                // This cannot fail, because `self` owns the sender.
                _ = wanted.changed() => tokio::time::sleep(TOGETHER).await,
                () = tokio::time::sleep_until(again) => {}
            }
        }
    }

    /// Verifies the path MTU that routers report by sending probes through the mesh. Returns the confirmed MTU and
    /// whether all peers responded. Probing is needed because oversized packets can be dropped without an ICMP error
    /// (RFC 8899).
    async fn try_way(&self, way: u32) -> (u32, bool) {
        if way == 0 {
            return (way, true);
        }
        let longest = within(way);
        let measured = async { Client::connect(self.paths.run()).await?.measure(longest).await };
        match measured.await {
            Ok(Lengths { longest: Some(came), silent }) if came < longest => (way.min(came + OVERHEAD), silent == 0),
            Ok(Lengths { silent, .. }) => (way, silent == 0),
            Err(error) => {
                tracing::debug!(%error, "netd failed to probe the path MTU");
                (way, false)
            }
        }
    }

    /// Generates a new WireGuard key for this node. Called when the managers reject the current key because another
    /// node uses it.
    pub async fn renew_key(&self) {
        let renewed = async { Client::connect(self.paths.run()).await?.renew_key().await };
        match renewed.await {
            Ok(()) => {
                let what = "another node was using this node's WireGuard key; generated a new key".into();
                self.repairs.note(&Difference { part: Part::Peer, what });
                self.apply_now().await;
            }
            Err(error) => tracing::warn!(%error, "failed to generate a new WireGuard key"),
        }
    }

    /// Warns if another node advertises the same endpoint as this node.
    fn note_twin(&self, own: Option<MeshEnd>) {
        let assigned = self.assigned();
        let at = own.map(|own| own.endpoint());
        let twin = assigned.peers.iter().find(|(_, end)| Some(end.endpoint()) == at).map(|(node, _)| *node);
        let before = std::mem::replace(&mut *self.twin.lock().unwrap_or_else(PoisonError::into_inner), twin);
        if let Some((node, at)) = twin.zip(at).filter(|_| before != twin) {
            self.repairs.complain("conflict", format!(
                "node {node} advertises the same address as this node, {at}, so other nodes can reach at most one of the two. If that node no longer exists, remove it (`orca node rm`). Otherwise give each machine a unique address, or set `--data-path-addr` when joining"
            ));
        }
    }

    /// Records the mesh status reported by netd and publishes this node's endpoint.
    pub(super) fn note_mesh(&self, report: Option<MeshReport>) {
        let port = self.assigned().data_path_port;
        let (end, failure) = match (report, port, self.reached()) {
            (Some(MeshReport::Up(key)), Some(port), Some(address)) => {
                (Some(MeshEnd { key, address, port, images: None, mtu: Some(self.mesh_mtu()) }), None)
            }
            (Some(MeshReport::Down(reason)), ..) => (None, Some(reason)),
            _ => (None, None),
        };
        self.note_twin(end);
        self.mesh.send_if_modified(|known| std::mem::replace(known, end) != end);
        let before =
            std::mem::replace(&mut *self.mesh_failure.lock().unwrap_or_else(PoisonError::into_inner), failure.clone());
        if let Some(reason) = failure.filter(|reason| before.as_ref() != Some(reason)) {
            tracing::error!(reason, "containers on this node cannot reach containers on other nodes");
        }
    }
}

/// Returns the mesh MTU for a given path MTU, after subtracting the tunnel overhead.
fn within(way: u32) -> u32 {
    way.saturating_sub(OVERHEAD).clamp(LEAST_MTU, LARGEST_MTU)
}
