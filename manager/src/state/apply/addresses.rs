//! Static IP reservations (claims) that nodes make for standalone containers. A free address goes to the first node
//! that requests it (ADR 40).

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::{AddressClaim, ClaimVerdict, Network, NetworkId, Node, NodeId};

use super::claims::fixed_addresses;
use super::{BRIDGE, Draft};

/// Maximum number of claims by one node on one network. Each claim is a route on all other nodes.
const MOST: usize = 1024;
/// Maximum number of claims by all nodes on one network. Every session holds a route for each claim.
const NETWORK_CLAIMS_MAX: usize = 2048;

impl Draft<'_> {
    /// Applies a node's report, which lists all of that node's claims and its responses to other nodes' claims. Never
    /// fails, because an error would end the node's session.
    pub(super) fn hear_claims(&mut self, node: NodeId, said: &[AddressClaim]) {
        let claimed = self.state.networks.values().filter(|network| !network.claims.is_empty());
        let ids = claimed.map(|network| network.id).chain(said.iter().map(|claim| claim.network));
        for id in ids.collect::<BTreeSet<NetworkId>>() {
            let Some(network) = self.state.networks.get(&id) else { continue };
            let said: Vec<&AddressClaim> = said.iter().filter(|claim| claim.network == id).collect();
            let claims = self.claims_after(network, node, &said);
            if claims != network.claims {
                self.put_network(Network { claims, ..network.clone() });
            }
        }
    }

    fn claims_after(&self, network: &Network, node: NodeId, said: &[&AddressClaim]) -> Vec<AddressClaim> {
        let mut claims = network.claims.clone();
        claims.retain_mut(|known| {
            let word = said.iter().find(|word| (word.node, word.address) == (known.node, known.address));
            if known.node == node {
                // A new ticket means that the node is retrying a claim that was not granted.
                let Some(word) = word.filter(|word| known.is_granted() || word.ticket == known.ticket) else {
                    return false;
                };
                (known.ticket, known.container) = (word.ticket, word.container.clone());
            } else if let Some(word) = word.filter(|word| word.since == known.since)
                && known.verdict == ClaimVerdict::Open
                && network.lessee_of(known.address) == Some(node)
            {
                known.verdict = match &word.verdict {
                    ClaimVerdict::Taken(holder) => ClaimVerdict::Taken(self.on_node(holder, node)),
                    other => other.clone(),
                };
            }
            true
        });
        if !self.state.may_attach(network, node) || network.spec.name == BRIDGE || network.spec.is_link() {
            return claims;
        }
        let mut own: BTreeSet<IpAddr> = BTreeSet::new();
        own.extend(claims.iter().filter(|claim| claim.node == node).map(|claim| claim.address));
        for &word in said.iter().filter(|word| word.node == node) {
            let is_inside = network.subnets.iter().any(|subnet| subnet.contains(word.address));
            if is_inside && own.len() < MOST && claims.len() < NETWORK_CLAIMS_MAX && own.insert(word.address) {
                let verdict = match (self.holder(network, word.address, node), network.lessee_of(word.address)) {
                    (Some(holder), _) => ClaimVerdict::Taken(holder),
                    // The node that owns the address block allocates from it locally, so only that node knows whether
                    // the address is free.
                    (None, Some(lessee)) if lessee != node => ClaimVerdict::Open,
                    (None, _) => ClaimVerdict::Granted,
                };
                claims.push(AddressClaim { since: self.version, verdict, ..word.clone() });
            }
        }
        claims
    }

    /// Describes the current user of `address`, as far as the managers know. Claims by `requester` are ignored.
    fn holder(&self, network: &Network, address: IpAddr, asker: NodeId) -> Option<String> {
        if network.spec.ipam.reserved().any(|reserved| reserved == address) {
            return Some("the network itself".into());
        }
        for service in self.state.services.values() {
            let vips = service.endpoint.vips.iter().map(|vip| vip.address);
            if vips.chain(fixed_addresses(&service.spec.network)).any(|held| held == address) {
                return Some(format!("service {}", service.spec.name));
            }
        }
        // A task keeps its static address even if its service now specifies a different one.
        let mut tasks = self.state.addressed_tasks();
        if let Some(task) = tasks.find(|task| fixed_addresses(&task.spec.network).any(|held| held == address)) {
            return Some(format!("task {}", task.name));
        }
        let claim = network.claims.iter().find(|it| it.address == address && it.node != asker && it.stands())?;
        Some(self.claimant(claim))
    }

    /// Describes the container and node that own a claim, for error messages.
    pub(super) fn claimant(&self, claim: &AddressClaim) -> String {
        self.on_node(&format!("container {}", claim.container), claim.node)
    }

    fn on_node(&self, who: &str, node: NodeId) -> String {
        format!("{who} on node {}", self.state.nodes.get(&node).map_or_else(|| node.to_string(), Node::name))
    }
}
