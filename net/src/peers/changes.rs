//! Computes the updates that bring the kernel's WireGuard peers to the desired state, and detects drift. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use model::{IpSubnet, MeshKey};

use super::{Peer, inner_address};

/// The time without a handshake after which a peer's session has expired (WireGuard's `REJECT_AFTER_TIME`). Its last
/// known endpoint may then be stale.
const SILENT: Duration = Duration::from_secs(180);

/// A WireGuard peer as reported by the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Known {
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
pub enum Step {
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
pub struct Changes {
    /// The updates, in the order in which to apply them.
    pub steps: Vec<Step>,
    /// One message for each peer that was changed outside Orca.
    pub drift: Vec<String>,
}

/// Returns the allowed IPs of each peer. The kernel assigns a prefix to only one peer, so the first peer that claims it
/// wins.
fn claims(peers: &[Peer]) -> BTreeMap<MeshKey, (&Peer, BTreeSet<IpSubnet>)> {
    let mut taken = BTreeSet::new();
    let mut all = BTreeMap::new();
    for peer in peers {
        let inner = IpSubnet::new(inner_address(peer.node).into(), 128);
        let own = peer.prefixes.iter().copied().chain(inner).filter(|prefix| taken.insert(*prefix));
        all.insert(peer.key, (peer, own.collect()));
    }
    all
}

/// Computes the updates that turn the kernel's current peers into the desired peers.
///
/// The first argument is the last applied configuration. If it is `None`, no drift is reported. `now` is the time since
/// the Unix epoch.
pub fn changes(told: Option<&[Peer]>, wanted: &[Peer], held: &[Known], now: Duration) -> Changes {
    let (is_known, told) = (told.is_some(), claims(told.unwrap_or_default()));
    let wanted = claims(wanted);
    let held: BTreeMap<MeshKey, &Known> = held.iter().map(|known| (known.key, known)).collect();
    let mut changes = Changes::default();
    for key in held.keys().filter(|key| !wanted.contains_key(key)) {
        if is_known && !told.contains_key(key) {
            changes
                .drift
                .push(format!("peer {key}, which is not a cluster node, was added to the node's WireGuard device"));
        }
        changes.steps.push(Step::Remove(*key));
    }
    for (key, (peer, prefixes)) in wanted {
        let (before, found) = (told.get(&key), held.get(&key));
        let what = match (before, found) {
            (Some(_), None) => Some("removed from"),
            (Some((_, had)), Some(found)) if *had != found.prefixes => Some("changed in"),
            _ => None,
        };
        changes.drift.extend(what.map(|what| format!("node {} was {what} the node's WireGuard device", peer.node)));
        let has_moved = before.is_some_and(|(before, _)| before.endpoint != peer.endpoint);
        let is_lost =
            |found: &&Known| found.endpoint != Some(peer.endpoint) && now.saturating_sub(found.handshake) > SILENT;
        let moves = has_moved || found.is_none_or(is_lost);
        if moves || found.is_some_and(|found| found.prefixes != prefixes) {
            changes.steps.push(Step::Set { key, endpoint: moves.then_some(peer.endpoint), prefixes });
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use model::NodeId;
    use proptest::prelude::*;

    use super::*;
    use crate::peers::Zone;

    const NOW: Duration = Duration::from_secs(1_000_000);

    fn peer(key: u8, port: u16, parts: BTreeSet<u8>) -> Peer {
        let part = |part: u8| IpSubnet::new([10, 0, part, 0].into(), 24).unwrap();
        Peer {
            node: NodeId::from_random(key.into()),
            key: MeshKey::new([key; 32]),
            endpoint: ([192, 0, 2, 1], port).into(),
            prefixes: parts.into_iter().map(part).collect(),
            zone: Zone::NONE,
        }
    }

    fn peers() -> impl Strategy<Value = Vec<Peer>> {
        let one = (1u16..3, proptest::collection::btree_set(0u8..4, 0..3));
        proptest::collection::btree_map(0u8..6, one, 0..6)
            .prop_map(|all| all.into_iter().map(|(key, (port, parts))| peer(key, port, parts)).collect())
    }

    /// Applies updates like the kernel does: assigning a prefix to one peer removes it from the others.
    fn carry_out(steps: Vec<Step>, held: &mut Vec<Known>) {
        for step in steps {
            match step {
                Step::Remove(gone) => held.retain(|known| known.key != gone),
                Step::Set { key, endpoint, prefixes } => {
                    held.iter_mut().for_each(|known| known.prefixes.retain(|prefix| !prefixes.contains(prefix)));
                    let before = held.iter().position(|known| known.key == key).map(|at| held.remove(at));
                    let endpoint = endpoint.or(before.and_then(|known| known.endpoint));
                    held.push(Known { key, endpoint, prefixes, handshake: NOW, received: 0 });
                }
            }
        }
    }

    proptest! {
        #[test]
        fn whatever_the_kernel_has_it_comes_to_what_is_wanted((told, wanted, other) in (peers(), peers(), peers())) {
            // Include cases in which the applied peers were replaced outside Orca.
            for (begin, told) in [(&told, Some(&told[..])), (&other, Some(&told[..])), (&other, None)] {
                let mut held = Vec::new();
                carry_out(changes(None, begin, &held, NOW).steps, &mut held);
                let first = changes(told, &wanted, &held, NOW);
                prop_assert!(first.drift.is_empty() || told.is_some_and(|told| told != &begin[..]));
                carry_out(first.steps, &mut held);
                let has: BTreeMap<_, _> = held.iter().map(|known| (known.key, known.prefixes.clone())).collect();
                let all: BTreeMap<_, _> = claims(&wanted).into_iter().map(|(key, (_, own))| (key, own)).collect();
                prop_assert_eq!(has, all);
                prop_assert_eq!(changes(Some(&wanted), &wanted, &held, NOW), Changes::default());
            }
        }
    }

    #[test]
    fn what_others_have_changed_is_named() {
        let told = [peer(1, 1, [1].into()), peer(2, 1, [2].into())];
        let mut held = Vec::new();
        carry_out(changes(None, &told, &[], NOW).steps, &mut held);
        held.remove(0);
        held[0].prefixes.clear();
        held.push(Known { key: MeshKey::new([9; 32]), ..held[0].clone() });
        let drift = changes(Some(&told), &told, &held, NOW).drift;
        let words = ["was added to", "was removed from", "was changed in"];
        let who = [MeshKey::new([9; 32]).to_string(), told[0].node.to_string(), told[1].node.to_string()];
        let is_named = |(found, (what, who)): (&String, (&str, String))| found.contains(what) && found.contains(&who);
        assert!(drift.len() == 3 && drift.iter().zip(words.into_iter().zip(who)).all(is_named), "{drift:?}");
    }

    #[test]
    fn who_is_elsewhere_is_looked_for_where_it_says_once_it_is_silent() {
        let told = [peer(1, 1, [1].into())];
        let mut held = Vec::new();
        carry_out(changes(None, &told, &[], NOW).steps, &mut held);
        held[0].endpoint = Some(([203, 0, 113, 7], 40_000).into());
        assert_eq!(changes(Some(&told), &told, &held, NOW + SILENT).steps, []);
        let steps = changes(Some(&told), &told, &held, NOW + SILENT * 2).steps;
        assert!(matches!(&steps[..], [Step::Set { endpoint: Some(at), .. }] if *at == told[0].endpoint), "{steps:?}");
    }
}
