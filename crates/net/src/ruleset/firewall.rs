//! Rules that restrict which clients may reach published ports. Pure.
//!
//! The chain runs before DNAT, where a packet still has the published port and the client's address. Traffic that
//! enters at another node is checked against that node's rules.

use model::{FirewallAction, FirewallMatch, FirewallRule, Protocol};

use super::host_isolation::PUBLISHED_PORTS;
use super::parts::{chain, rule};
use super::{Action, Chain, Field, Hook, Match, Rule};
use crate::plan::{Family, NodePlan};

/// Returns the firewall chain, or `None` if the plan has no firewall rules.
pub(super) fn firewall(family: Family, plan: &NodePlan) -> Option<Chain> {
    if plan.firewall.is_empty() {
        return None;
    }

    let is_of_family = |rule: &&FirewallRule| rule.clients.source.is_none_or(|source| family.matches(&source));
    let decided = plan.firewall.rules().iter().filter(is_of_family).map(|FirewallRule { clients, access }| {
        let FirewallMatch { source, port, node: _ } = clients;
        let mut matches: Vec<Match> = port.map(at_port).into_iter().flatten().collect();
        matches.extend(source.map(|source| Match::InPrefix(Field::Source, source)));
        match access {
            FirewallAction::Allow => rule("allowed by a firewall rule", matches, Action::Accept),
            FirewallAction::Deny => rule("denied by a firewall rule", matches, Action::Drop),
        }
    });

    // The firewall does not apply to other destinations, or to replies to this host's own connections.
    let others = [
        ("not published", PUBLISHED_PORTS.neither().into()),
        ("not to this host", vec![Match::LocalDestination(false)]),
        ("replies to this host", vec![Match::ReplyDirection]),
    ];

    // The host's connections to the proxy pass this hook, because no DNAT diverts them to a container.
    let own = plan.proxy.as_ref().map(|_| ("this host to its HTTP proxy", vec![Match::FromDevice("lo".into())]));
    let rules: Vec<Rule> = others
        .into_iter()
        .chain(own)
        .map(|(comment, matches)| rule(comment, matches, Action::Accept))
        .chain(decided)
        .chain(
            plan.firewall
                .allowlisted_ports()
                .map(|port| rule("client is not in the allowlist of the port", at_port(port).into(), Action::Drop)),
        )
        .collect();
    Some(chain("firewall", Hook::ManglePrerouting, rules))
}

fn at_port((protocol, port): (Protocol, u16)) -> [Match; 2] {
    [Match::ProtocolIs(protocol), Match::PortIs(Field::Port, port)]
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use model::Firewall;
    use proptest::prelude::*;

    use super::*;
    use crate::plan::fixtures;

    /// Returns whether the chain accepts a client's packet to a published port.
    fn accepts(chain: &Chain, client: IpAddr, (protocol, port): (Protocol, u16)) -> bool {
        let holds = |condition: &Match| match condition {
            Match::ProtocolIs(of) => *of == protocol,
            Match::PortIs(Field::Port, of) => *of == port,
            Match::InPrefix(Field::Source, source) => source.contains(client),
            Match::InSet { negate: true, .. } | Match::LocalDestination(false) | Match::ReplyDirection => false,
            other => panic!("{other:?}"),
        };
        let first = chain.rules.iter().find(|rule| rule.matches.iter().all(holds));
        first.is_none_or(|rule| rule.action == Action::Accept)
    }

    fn rules() -> impl Strategy<Value = Vec<FirewallRule>> {
        let source = proptest::option::of((any::<bool>(), 0u8..4, 28u8..=32)).prop_map(|source| {
            let (is_four, last, prefix) = source?;
            let (address, prefix) = match is_four {
                true => (IpAddr::from([10, 0, 0, last]), prefix),
                false => (IpAddr::from([0, 0, 0, 0, 0, 0, 0, u16::from(last)]), prefix + 96),
            };
            model::IpSubnet::new(address, prefix)
        });

        let port = proptest::option::of((any::<bool>(), 1u16..3));
        proptest::collection::vec((source, port, any::<bool>()), 0..8).prop_map(|rules| {
            let rule = |(source, port, allows): (_, Option<(bool, u16)>, bool)| {
                let port = port.map(|(tcp, port)| (if tcp { Protocol::Tcp } else { Protocol::Udp }, port));
                let access = if allows { FirewallAction::Allow } else { FirewallAction::Deny };
                FirewallRule { clients: FirewallMatch { source, port, node: None }, access }
            };
            rules.into_iter().map(rule).collect()
        })
    }

    proptest! {
        #[test]
        fn nft_chain_allows_the_same_clients_as_the_firewall_rules(rules in rules()) {
            let mut plan = fixtures::plan();
            plan.firewall = rules.into_iter().collect::<Firewall>();
            for family in Family::ALL {
                let chain = firewall(family, &plan);
                for last in 0..5 {
                    let client = match family {
                        Family::V4 => IpAddr::from([10, 0, 0, last]),
                        Family::V6 => IpAddr::from([0, 0, 0, 0, 0, 0, 0, u16::from(last)]),
                    };
                    for port in [(Protocol::Tcp, 1), (Protocol::Udp, 1), (Protocol::Tcp, 2), (Protocol::Tcp, 3)] {
                        let passes = chain.as_ref().is_none_or(|chain| accepts(chain, client, port));
                        prop_assert_eq!(passes, plan.firewall.allows(client, port));
                    }
                }
            }
        }
    }
}
