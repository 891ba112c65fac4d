//! Decides which peers to probe, which are unreachable, and which backends this node therefore skips. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Assignments, Backend, MeshKey, NodeId};

use super::detect::Debounced;

/// The maximum number of peers per round that are probed in turn, and of those that are probed to confirm a change.
const PROBES_MAX: usize = 64;
/// The number of responding peers that are probed again, to show that the mesh works at all.
const WITNESSES: usize = 3;

#[derive(Debug, Default)]
struct Link {
    broken: Debounced<3, 2>,
    /// The last round in which the peer was probed.
    round: u64,
}

/// The state of the links to the peers that have backends for this node. A peer with a new key starts as reachable.
#[derive(Debug, Default)]
pub struct Links {
    links: BTreeMap<(NodeId, MeshKey), Link>,
    round: u64,
    /// The peers whose responses the next round collects.
    probed: BTreeSet<MeshKey>,
    responded: BTreeSet<MeshKey>,
}

impl Links {
    /// Starts a round, and returns the peers to probe. Their number is bounded as long as any peer responds.
    pub fn targets(&mut self, assigned: &Assignments) -> BTreeSet<MeshKey> {
        let backends = assigned.endpoints.values().flat_map(|endpoint| &endpoint.backends);
        let nodes = BTreeSet::from_iter(backends.map(|backend| backend.node));
        let watched = nodes.into_iter().filter_map(|node| Some((node, assigned.peers.get(&node)?.key)));
        self.links = watched.map(|peer| (peer, self.links.remove(&peer).unwrap_or_default())).collect();

        if self.responded.is_empty() {
            return assigned.peers.values().map(|peer| peer.key).collect();
        }

        let mut oldest_first = Vec::from_iter(&self.links);
        oldest_first.sort_by_key(|(_, link)| link.round);
        let changing = oldest_first.iter().filter(|(_, link)| link.broken.disagreeing > 0).take(PROBES_MAX);
        let chosen = oldest_first.iter().take(PROBES_MAX).chain(changing).map(|((_, key), _)| key);
        chosen.chain(self.responded.iter().take(WITNESSES)).copied().collect()
    }

    /// Ends a round in which `targets` were probed. `responded` holds the responses to the previous round.
    pub fn record(&mut self, targets: BTreeSet<MeshKey>, responded: BTreeSet<MeshKey>) {
        self.round += 1;
        for ((_, key), link) in &mut self.links {
            if self.probed.contains(key) {
                link.broken.update(Some(!responded.contains(key)));
            }
            if targets.contains(key) {
                link.round = self.round;
            }
        }

        self.probed = targets;
        self.responded = responded;
    }

    /// Returns the peers whose links are broken.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.links.iter().filter(|(_, link)| link.broken.is_set).map(|((node, _), _)| *node).collect()
    }
}

/// Returns the assignments from which VIPs, published ports, DNS and the proxy are configured. The backends on
/// `unreachable` nodes get no traffic, unless their service has no other.
pub fn avoid_unreachable(assigned: &Arc<Assignments>, unreachable: &BTreeSet<NodeId>) -> Arc<Assignments> {
    if unreachable.is_empty() {
        return assigned.clone();
    }

    let is_usable = |it: &Backend| it.is_serving && !it.is_unready && !unreachable.contains(&it.node);
    let mut routed = Assignments::clone(assigned);
    for endpoint in routed.endpoints.values_mut().filter(|endpoint| endpoint.backends.iter().any(is_usable)) {
        // Traffic on macvlan and ipvlan networks does not pass through the mesh.
        let uses_mesh = endpoint.networks.is_empty() || endpoint.networks.iter().any(|on| !on.bypasses_host);
        for backend in endpoint.backends.iter_mut().filter(|it| uses_mesh && unreachable.contains(&it.node)) {
            backend.is_serving = false;
            backend.is_unready = true;
        }
    }
    Arc::new(routed)
}

#[cfg(test)]
mod tests {
    use model::{EndpointMode, WireGuardEndpoint};

    use super::*;

    fn node(number: u16) -> NodeId {
        NodeId::from_random(number.into())
    }

    fn key(number: u16) -> MeshKey {
        MeshKey::new(std::array::from_fn(|at| number.to_be_bytes()[at % 2]))
    }

    /// Returns the assignments for a service with one backend on each of `peers` nodes.
    fn assignments(peers: u16) -> Arc<Assignments> {
        let mut endpoint = crate::network::tests::endpoint(EndpointMode::Vip, Vec::new());
        endpoint.backends = (0..peers).map(|it| Backend { node: node(it), ..endpoint.backends[0].clone() }).collect();
        let peer = |it| WireGuardEndpoint {
            key: key(it),
            address: [192, 0, 2, 1].into(),
            port: 2378,
            images: None,
            mtu: None,
            stale_since: None,
            terminates_tls: false,
        };

        Arc::new(Assignments {
            endpoints: [(endpoint.service, endpoint)].into(),
            peers: (0..peers).map(|it| (node(it), peer(it))).collect(),
            ..Assignments::default()
        })
    }

    /// Runs a round in which every peer but `silent` responds, and returns the number of probes.
    fn round(links: &mut Links, assigned: &Assignments, silent: Option<u16>) -> usize {
        let targets = links.targets(assigned);
        links.record(targets, links.probed.iter().copied().filter(|it| Some(*it) != silent.map(key)).collect());
        links.probed.len()
    }

    #[test]
    fn link_breaks_after_three_lost_echoes_and_heals_after_two_responses() {
        let mut links = Links::default();
        let step = |it| {
            round(&mut links, &assignments(2), (it == 'x').then_some(1));
            if links.unreachable().is_empty() { '.' } else { '!' }
        };
        assert_eq!(String::from_iter("-xx-xxx-x--".chars().map(step)), "......!!!!.");
    }

    #[test]
    fn large_cluster_finds_a_broken_link_with_few_probes_per_round() {
        let assigned = assignments(500);
        let mut links = Links::default();
        round(&mut links, &assigned, None);
        round(&mut links, &assigned, None);

        for silent in [Some(499), Some(200), None] {
            for _ in 0..13 {
                assert!(round(&mut links, &assigned, silent) < 70);
            }
            assert_eq!(links.unreachable(), BTreeSet::from_iter(silent.map(node)));
        }
    }

    #[test]
    fn unreachable_backends_are_skipped_unless_none_would_be_left() {
        let assigned = assignments(2);
        let routed = avoid_unreachable(&assigned, &[node(1)].into());
        let backends = routed.endpoints.values().flat_map(|endpoint| &endpoint.backends);

        assert_eq!(Vec::from_iter(backends.map(|it| it.is_serving || it.accepts_requests())), [true, false]);
        assert_eq!(avoid_unreachable(&assigned, &[node(0), node(1)].into()), assigned);
    }
}
