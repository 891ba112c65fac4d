//! Rules for traffic to and from other nodes over the WireGuard mesh. Pure.

use model::{NetworkId, Protocol};

use super::build::{REFUSE, Served, in_set, members_set, not_in_set, rule, set};
use super::{Action, Chain, Datum, Field, Match, Rule, Set, Type};
use crate::mesh::packet::vxlan::PORT;
use crate::peers::{inner_subnet, outermost};
use crate::plan::{Family, NodePlan};

/// The set of addresses on other nodes, for all networks.
const FOREIGN: &str = "remote";
/// The set of addresses of orphaned tasks on nodes that are down.
const LOST: &str = "lost";
const CHAIN: &str = "from_mesh";

/// Builds the sets and rules for traffic over the mesh interface.
pub(super) struct Way {
    family: Family,
    device: String,
    /// The prefixes on other nodes, by network. Networks without any are omitted.
    foreign: Vec<(NetworkId, Vec<Vec<Datum>>)>,
    lost: Vec<Vec<Datum>>,
}

/// Returns the name of the set of a network's addresses on other nodes.
pub(super) fn others_set(network: NetworkId) -> String {
    format!("mesh_{network}")
}

impl Way {
    /// Returns the builder for a plan, or `None` if the plan has no mesh.
    pub(super) fn of(family: Family, plan: &NodePlan, networks: &[Served<'_>]) -> Option<Self> {
        let device = plan.mesh.as_ref()?.mesh.device.clone();
        let routed = networks.iter().filter(|served| served.bridge.is_none()).map(|served| served.network.id);
        let prefixes = |id| outermost(plan.foreign(id, family)).into_iter().map(|prefix| vec![Datum::Prefix(prefix)]);
        let foreign = routed.map(|id| (id, prefixes(id).collect::<Vec<_>>()));
        let lost = plan.lost.iter().filter(|address| Family::of(**address) == family);
        let lost = lost.map(|address| vec![Datum::Address(*address)]).collect();
        Some(Self { family, device, foreign: foreign.filter(|(_, prefixes)| !prefixes.is_empty()).collect(), lost })
    }

    pub(super) fn sets(&self) -> Vec<Set> {
        let all = self.foreign.iter().flat_map(|(_, prefixes)| prefixes.iter().cloned());
        let each =
            self.foreign.iter().map(|(id, prefixes)| set(&others_set(*id), &[Type::Prefix], prefixes.iter().cloned()));
        let lost = set(LOST, &[Type::Address], self.lost.iter().cloned());
        [set(FOREIGN, &[Type::Prefix], all), lost].into_iter().chain(each).collect()
    }

    /// Matches packets addressed to an orphaned task.
    pub(super) fn is_lost(&self) -> Match {
        in_set(&[Field::Destination], LOST)
    }

    /// Matches packets to an address of `network` on another node. Returns `None` if the network has no such addresses.
    pub(super) fn at_others(&self, network: NetworkId) -> Option<Match> {
        let has = self.foreign.iter().any(|(id, _)| *id == network);
        has.then(|| in_set(&[Field::Destination], &others_set(network)))
    }

    pub(super) fn not_at_others(&self) -> Match {
        not_in_set(&[Field::Destination], FOREIGN)
    }

    fn comes_from_others(&self) -> Match {
        Match::FromDevice(self.device.clone())
    }

    /// Returns the anti-spoofing rules that accept only remote source addresses on the mesh interface. WireGuard has
    /// already checked that the address belongs to the sending peer.
    pub(super) fn sources(&self) -> Vec<Rule> {
        let from = || self.comes_from_others();
        let rules = [
            rule("nobody at another node", vec![from(), not_in_set(&[Field::Source], FOREIGN)], Action::Drop),
            rule("a container of another node", vec![from()], Action::Accept),
        ];
        self.clients().into_iter().chain(rules).collect()
    }

    /// Returns the rule that accepts VXLAN-encapsulated client packets. With kernel WireGuard, they arrive on the mesh
    /// interface and are addressed to this host.
    fn clients(&self) -> Option<Rule> {
        let inner = inner_subnet().filter(|_| self.family == Family::V6)?;
        let between = [Field::Source, Field::Destination].map(|field| Match::InPrefix(field, inner));
        let mut matches = vec![self.comes_from_others()];
        matches.extend(between);
        matches.extend([Match::Is(Protocol::Udp), Match::PortIs(Field::Port, PORT)]);
        Some(rule("wrapped packets of clients that entered at other nodes", matches, Action::Accept))
    }

    /// Returns the rule that drops all forwarded packets to the nodes' tunnel addresses, even for established
    /// connections.
    ///
    /// A node trusts packets from another node's tunnel address, and they may encapsulate any client's traffic. A
    /// container's packet would be masqueraded as this node and gain that trust.
    pub(super) fn between_nodes(&self) -> Option<Rule> {
        let inner = inner_subnet().filter(|_| self.family == Family::V6)?;
        let to_a_node = vec![Match::InPrefix(Field::Destination, inner)];
        Some(rule("only nodes speak to nodes in the mesh", to_a_node, Action::Drop))
    }

    pub(super) fn dispatch(&self) -> Rule {
        rule("containers of other nodes", vec![self.comes_from_others()], Action::Goto(CHAIN.into()))
    }

    /// Returns the chain that lets containers on other nodes reach only local containers on the same network.
    pub(super) fn chain(&self, networks: &[Served<'_>]) -> Chain {
        let of = |id: &NetworkId| networks.iter().find(|served| served.network.id == *id);
        let rules = self.foreign.iter().filter_map(|(id, _)| {
            let served = of(id)?;
            let from = || in_set(&[Field::Source], &others_set(*id));
            let to_members = vec![from(), in_set(&[Field::Destination], &members_set(served.network))];
            let to_nobody = vec![from(), Match::InPrefix(Field::Destination, served.subnet)];
            Some([
                rule("containers of the same network", to_members, Action::Accept),
                rule("nobody there", to_nobody, Action::Goto(REFUSE.into())),
            ])
        });
        let rules = rules.flatten().chain([rule("other networks", Vec::new(), Action::Drop)]).collect();
        Chain { name: CHAIN.into(), hook: None, rules }
    }

    /// Returns the input rules for the mesh interface, which accept only replies and encapsulated client packets.
    pub(super) fn to_the_host(&self) -> Vec<Rule> {
        let rules = [
            rule("answers to the host", vec![self.comes_from_others(), Match::Established], Action::Accept),
            rule("nothing else comes by the mesh", vec![self.comes_from_others()], Action::Drop),
        ];
        self.clients().into_iter().chain(rules).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::Ruleset;
    use super::*;
    use crate::plan::sample;

    #[test]
    fn nothing_is_sent_on_to_what_takes_clients_of_other_nodes() {
        for plan in [sample::mesh_plan(), sample::crossing_plan()] {
            let ruleset = Ruleset::of(Family::V6, &plan);
            let forward = ruleset.chains.iter().find(|chain| chain.name == "forward").unwrap();
            let to_a_node = [Match::InPrefix(Field::Destination, inner_subnet().unwrap())];
            assert_eq!((&forward.rules[0].matches[..], &forward.rules[0].action), (&to_a_node[..], &Action::Drop));
        }
    }
}
