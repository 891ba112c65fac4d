//! Computes the updates that bring the kernel's WireGuard peers to the desired state, and detects drift. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use model::{IpSubnet, MeshKey};

use super::{Peer, tunnel_address};

/// The time without a handshake after which a peer's session has expired (WireGuard's `REJECT_AFTER_TIME`). Its last
/// known endpoint may then be stale.
const SESSION_TIMEOUT: Duration = Duration::from_secs(180);

/// A WireGuard peer as reported by the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KernelPeer {
    /// The peer's public key.
    pub key: MeshKey,
    /// The peer's last known endpoint.
    pub endpoint: Option<SocketAddr>,
    /// The peer's allowed IPs.
    pub prefixes: BTreeSet<IpSubnet>,
    /// The time of the last handshake, since the Unix epoch. Zero if there was none.
    pub handshake: Duration,
    /// The number of bytes received from the peer.
    pub received: u64,
}

/// One update to the kernel's WireGuard peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeerUpdate {
    /// Removes the peer.
    Remove(MeshKey),
    /// Adds or updates the peer.
    Set {
        /// The peer's public key.
        key: MeshKey,
        /// The peer's advertised endpoint, or `None` to keep the last known endpoint.
        endpoint: Option<SocketAddr>,
        /// The peer's allowed IPs.
        prefixes: BTreeSet<IpSubnet>,
    },
}

/// The peer updates to apply, and the drift that was detected.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PeerDiff {
    /// The updates, in the order in which to apply them.
    pub steps: Vec<PeerUpdate>,
    /// One message for each peer that was changed outside Orca.
    pub drift: Vec<String>,
}

/// Returns the allowed IPs of each peer. The kernel assigns a prefix to only one peer, so the first peer that claims it
/// wins.
fn allowed_ips_by_peer(peers: &[Peer]) -> BTreeMap<MeshKey, (&Peer, BTreeSet<IpSubnet>)> {
    let mut taken = BTreeSet::new();
    let mut all = BTreeMap::new();
    for peer in peers {
        let inner = IpSubnet::new(tunnel_address(peer.node).into(), 128);
        let own = peer.prefixes.iter().copied().chain(inner).filter(|prefix| taken.insert(*prefix));
        all.insert(peer.key, (peer, own.collect()));
    }
    all
}

/// Computes the updates that turn the kernel's `current` peers into the `desired` peers.
///
/// `applied` is the last applied configuration. If it is `None`, no drift is reported. `now` is the time since the Unix
/// epoch.
pub fn diff_peers(applied: Option<&[Peer]>, desired: &[Peer], current: &[KernelPeer], now: Duration) -> PeerDiff {
    let is_known = applied.is_some();
    let applied = allowed_ips_by_peer(applied.unwrap_or_default());
    let desired = allowed_ips_by_peer(desired);
    let current: BTreeMap<MeshKey, &KernelPeer> = current.iter().map(|known| (known.key, known)).collect();
    let mut changes = PeerDiff::default();
    for key in current.keys().filter(|key| !desired.contains_key(key)) {
        if is_known && !applied.contains_key(key) {
            changes
                .drift
                .push(format!("peer {key}, which is not a cluster node, was added to the node's WireGuard device"));
        }
        changes.steps.push(PeerUpdate::Remove(*key));
    }

    for (key, (peer, prefixes)) in desired {
        let before = applied.get(&key);
        let found = current.get(&key);
        let what = match (before, found) {
            (Some(_), None) => Some("removed from"),
            (Some((_, had)), Some(found)) if *had != found.prefixes => Some("changed in"),
            _ => None,
        };

        changes.drift.extend(what.map(|what| format!("node {} was {what} the node's WireGuard device", peer.node)));
        let has_moved = before.is_some_and(|(before, _)| before.endpoint != peer.endpoint);
        let is_stale = |found: &&KernelPeer| {
            found.endpoint != Some(peer.endpoint) && now.saturating_sub(found.handshake) > SESSION_TIMEOUT
        };
        let moves = has_moved || found.is_none_or(is_stale);
        if moves || found.is_some_and(|found| found.prefixes != prefixes) {
            changes.steps.push(PeerUpdate::Set { key, endpoint: moves.then_some(peer.endpoint), prefixes });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use model::NodeId;
    use proptest::prelude::*;

    use super::*;
    use crate::peers::ConntrackZone;

    const NOW: Duration = Duration::from_secs(1_000_000);

    fn peer(key: u8, port: u16, parts: BTreeSet<u8>) -> Peer {
        let part = |part: u8| IpSubnet::new([10, 0, part, 0].into(), 24).unwrap();
        Peer {
            node: NodeId::from_random(key.into()),
            key: MeshKey::new([key; 32]),
            endpoint: ([192, 0, 2, 1], port).into(),
            prefixes: parts.into_iter().map(part).collect(),
            zone: ConntrackZone::NONE,
        }
    }

    fn peers() -> impl Strategy<Value = Vec<Peer>> {
        let one = (1u16..3, proptest::collection::btree_set(0u8..4, 0..3));
        proptest::collection::btree_map(0u8..6, one, 0..6)
            .prop_map(|all| all.into_iter().map(|(key, (port, parts))| peer(key, port, parts)).collect())
    }

    /// Applies updates like the kernel does: assigning a prefix to one peer removes it from the others.
    fn apply_updates(steps: Vec<PeerUpdate>, current: &mut Vec<KernelPeer>) {
        for step in steps {
            match step {
                PeerUpdate::Remove(gone) => current.retain(|known| known.key != gone),
                PeerUpdate::Set { key, endpoint, prefixes } => {
                    current.iter_mut().for_each(|known| known.prefixes.retain(|prefix| !prefixes.contains(prefix)));
                    let before = current.iter().position(|known| known.key == key).map(|at| current.remove(at));
                    let endpoint = endpoint.or(before.and_then(|known| known.endpoint));
                    current.push(KernelPeer { key, endpoint, prefixes, handshake: NOW, received: 0 });
                }
            }
        }
    }

    proptest! {
        #[test]
        fn any_kernel_state_converges_to_desired_peers((applied, desired, other) in (peers(), peers(), peers())) {
            // Include cases in which the applied peers were replaced outside Orca.
            for (begin, applied) in [(&applied, Some(&applied[..])), (&other, Some(&applied[..])), (&other, None)] {
                let mut current = Vec::new();
                apply_updates(diff_peers(None, begin, &current, NOW).steps, &mut current);
                let first = diff_peers(applied, &desired, &current, NOW);
                prop_assert!(first.drift.is_empty() || applied.is_some_and(|applied| applied != &begin[..]));
                apply_updates(first.steps, &mut current);
                let has: BTreeMap<_, _> = current.iter().map(|known| (known.key, known.prefixes.clone())).collect();
                let all: BTreeMap<_, _> = allowed_ips_by_peer(&desired).into_iter().map(|(key, (_, own))| (key, own)).collect();
                prop_assert_eq!(has, all);
                prop_assert_eq!(diff_peers(Some(&desired), &desired, &current, NOW), PeerDiff::default());
            }
        }
    }

    #[test]
    fn external_peer_changes_are_reported_as_drift() {
        let applied = [peer(1, 1, [1].into()), peer(2, 1, [2].into())];
        let mut current = Vec::new();
        apply_updates(diff_peers(None, &applied, &[], NOW).steps, &mut current);
        current.remove(0);
        current[0].prefixes.clear();
        current.push(KernelPeer { key: MeshKey::new([9; 32]), ..current[0].clone() });

        let drift = diff_peers(Some(&applied), &applied, &current, NOW).drift;
        let words = ["was added to", "was removed from", "was changed in"];
        let ids = [MeshKey::new([9; 32]).to_string(), applied[0].node.to_string(), applied[1].node.to_string()];
        let is_named = |(found, (what, ids)): (&String, (&str, String))| found.contains(what) && found.contains(&ids);
        assert!(drift.len() == 3, "{drift:?}");
        assert!(drift.iter().zip(words.into_iter().zip(ids)).all(is_named), "{drift:?}");
    }

    #[test]
    fn peer_endpoint_reverts_to_advertised_address_after_session_timeout() {
        let applied = [peer(1, 1, [1].into())];
        let mut current = Vec::new();
        apply_updates(diff_peers(None, &applied, &[], NOW).steps, &mut current);
        current[0].endpoint = Some(([203, 0, 113, 7], 40_000).into());
        assert_eq!(diff_peers(Some(&applied), &applied, &current, NOW + SESSION_TIMEOUT).steps, []);
        let steps = diff_peers(Some(&applied), &applied, &current, NOW + SESSION_TIMEOUT * 2).steps;
        assert!(
            matches!(&steps[..], [PeerUpdate::Set { endpoint: Some(at), .. }] if *at == applied[0].endpoint),
            "{steps:?}"
        );
    }
}
