//! Rules for traffic to and from other nodes over the WireGuard mesh. Pure.

use model::{NetworkId, Protocol};

use super::parts::{REJECT_CHAIN, TableNetwork, in_set, members_set, not_in_set, rule, set};
use super::{Action, Chain, Datum, Field, Match, Rule, Set, Type};
use crate::mesh::packet::vxlan::PORT;
use crate::peers::{outermost, tunnel_subnet};
use crate::plan::{Family, NodePlan};

/// The set of addresses on other nodes, for all networks.
const REMOTE_SET: &str = "remote";
/// The set of addresses of orphaned tasks on nodes that are down.
const ORPHANED_SET: &str = "lost";
const CHAIN: &str = "from_mesh";

/// Builds the sets and rules for traffic over the mesh interface.
pub(super) struct MeshRules {
    family: Family,
    device: String,
    /// The prefixes on other nodes, by network. Networks without any are omitted.
    remote: Vec<(NetworkId, Vec<Vec<Datum>>)>,
    orphaned: Vec<Vec<Datum>>,
}

/// Returns the name of the set of a network's addresses on other nodes.
pub(super) fn remote_set_name(network: NetworkId) -> String {
    format!("mesh_{network}")
}

impl MeshRules {
    /// Returns the builder for a plan, or `None` if the plan has no mesh.
    pub(super) fn new(family: Family, plan: &NodePlan, networks: &[TableNetwork<'_>]) -> Option<Self> {
        let device = plan.mesh.as_ref()?.mesh.device.clone();
        let routed = networks.iter().map(|resolved| resolved.network.id);
        let prefixes =
            |id| outermost(plan.remote_prefixes(id, family)).into_iter().map(|prefix| vec![Datum::Prefix(prefix)]);
        let remote = routed.map(|id| (id, prefixes(id).collect::<Vec<_>>()));
        let orphaned = plan.orphaned_addresses.iter().filter(|address| Family::of(**address) == family);
        let orphaned = orphaned.map(|address| vec![Datum::Address(*address)]).collect();
        Some(Self { family, device, remote: remote.filter(|(_, prefixes)| !prefixes.is_empty()).collect(), orphaned })
    }

    pub(super) fn sets(&self) -> Vec<Set> {
        let all = self.remote.iter().flat_map(|(_, prefixes)| prefixes.iter().cloned());
        let each = self
            .remote
            .iter()
            .map(|(id, prefixes)| set(&remote_set_name(*id), &[Type::Prefix], prefixes.iter().cloned()));
        let orphaned = set(ORPHANED_SET, &[Type::Address], self.orphaned.iter().cloned());
        [set(REMOTE_SET, &[Type::Prefix], all), orphaned].into_iter().chain(each).collect()
    }

    /// Matches packets addressed to an orphaned task.
    pub(super) fn to_orphaned(&self) -> Match {
        in_set(&[Field::Destination], ORPHANED_SET)
    }

    /// Matches packets to an address of `network` on another node. Returns `None` if the network has no such addresses.
    pub(super) fn to_remote(&self, network: NetworkId) -> Option<Match> {
        let has = self.remote.iter().any(|(id, _)| *id == network);
        has.then(|| in_set(&[Field::Destination], &remote_set_name(network)))
    }

    pub(super) fn not_remote(&self) -> Match {
        not_in_set(&[Field::Destination], REMOTE_SET)
    }

    fn match_input(&self) -> Match {
        Match::FromDevice(self.device.clone())
    }

    /// Returns the anti-spoofing rules that accept only remote source addresses on the mesh interface. WireGuard has
    /// already checked that the address belongs to the sending peer.
    pub(super) fn antispoof_rules(&self) -> Vec<Rule> {
        let from = || self.match_input();
        let rules = [
            rule(
                "source is not a remote container address",
                vec![from(), not_in_set(&[Field::Source], REMOTE_SET)],
                Action::Drop,
            ),
            rule("valid remote container source address", vec![from()], Action::Accept),
        ];
        self.vxlan_rule().into_iter().chain(rules).collect()
    }

    /// Returns the rule that accepts VXLAN-encapsulated client packets. With kernel WireGuard, they arrive on the mesh
    /// interface and are addressed to this host.
    fn vxlan_rule(&self) -> Option<Rule> {
        let inner = tunnel_subnet().filter(|_| self.family == Family::V6)?;
        let between = [Field::Source, Field::Destination].map(|field| Match::InPrefix(field, inner));
        let mut matches = vec![self.match_input()];
        matches.extend(between);
        matches.extend([Match::ProtocolIs(Protocol::Udp), Match::PortIs(Field::Port, PORT)]);
        Some(rule("encapsulated ingress traffic from other nodes", matches, Action::Accept))
    }

    /// Returns the rule that drops all forwarded packets to the nodes' tunnel addresses, even for established
    /// connections.
    ///
    /// A node trusts packets from another node's tunnel address, which may encapsulate any client's traffic. Without
    /// this rule, a container's packet would be masqueraded as this node and be trusted too.
    pub(super) fn protect_tunnel_rule(&self) -> Option<Rule> {
        let inner = tunnel_subnet().filter(|_| self.family == Family::V6)?;
        let to_a_node = vec![Match::InPrefix(Field::Destination, inner)];
        Some(rule("only nodes may send to a mesh endpoint", to_a_node, Action::Drop))
    }

    pub(super) fn dispatch(&self) -> Rule {
        rule("traffic from remote containers", vec![self.match_input()], Action::Goto(CHAIN.into()))
    }

    /// Returns the chain that lets containers on other nodes reach only local containers on the same network.
    pub(super) fn chain(&self, networks: &[TableNetwork<'_>]) -> Chain {
        let of = |id: &NetworkId| networks.iter().find(|resolved| resolved.network.id == *id);
        let rules = self.remote.iter().filter_map(|(id, _)| {
            let resolved = of(id)?;
            let from = || in_set(&[Field::Source], &remote_set_name(*id));
            let to_members = vec![from(), in_set(&[Field::Destination], &members_set(resolved.network))];
            let to_unassigned = vec![from(), Match::InPrefix(Field::Destination, resolved.subnet)];
            Some([
                rule("containers on the same network", to_members, Action::Accept),
                rule("unassigned address", to_unassigned, Action::Goto(REJECT_CHAIN.into())),
            ])
        });

        let rules = rules.flatten().chain([rule("other networks", Vec::new(), Action::Drop)]).collect();
        Chain { name: CHAIN.into(), hook: None, rules }
    }

    /// Returns the input rules for the mesh interface, which accept only replies and encapsulated client packets.
    pub(super) fn input_rules(&self) -> Vec<Rule> {
        let rules = [
            rule("replies to the host", vec![self.match_input(), Match::Established], Action::Accept),
            rule("other traffic from the mesh", vec![self.match_input()], Action::Drop),
        ];
        self.vxlan_rule().into_iter().chain(rules).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Ruleset;
    use super::*;
    use crate::plan::fixtures;

    #[test]
    fn packets_are_never_forwarded_to_tunnel_addresses() {
        for plan in [fixtures::mesh_plan(), fixtures::ingress_plan()] {
            let ruleset = Ruleset::new(Family::V6, &plan);
            let forward = ruleset.chains.iter().find(|chain| chain.name == "forward").unwrap();
            let to_a_node = [Match::InPrefix(Field::Destination, tunnel_subnet().unwrap())];
            assert_eq!((&forward.rules[0].matches[..], &forward.rules[0].action), (&to_a_node[..], &Action::Drop));
        }
    }
}
