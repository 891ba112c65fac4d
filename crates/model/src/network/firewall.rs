//! Firewall rules for published ports.

use std::cmp::Reverse;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{IpSubnet, NodeId, Protocol};

/// The action that a firewall rule applies to matching packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FirewallAction {
    /// Drop the packets.
    Deny,
    /// Let the packets reach the port.
    Allow,
}

/// The traffic that a firewall rule matches. A firewall has at most one rule per match.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FirewallMatch {
    /// The source subnet. `None` matches any source.
    pub source: Option<IpSubnet>,
    /// The published port. `None` matches any port.
    pub port: Option<(Protocol, u16)>,
    /// The node that receives the traffic. `None` matches any node.
    pub node: Option<NodeId>,
}

/// A firewall rule for published ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FirewallRule {
    /// The traffic that the rule matches.
    pub clients: FirewallMatch,
    /// The action for matching traffic.
    pub access: FirewallAction,
}

/// The firewall rules for published ports.
///
/// The rule with the longest source prefix wins. Ties go first to a rule that specifies the port, then to one that
/// specifies the node. If no rule matches, the packet is allowed, unless the port has an allowlist. A port has an
/// allowlist as soon as any allow rule names it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Firewall(Vec<FirewallRule>);

/// The maximum number of firewall rules in a cluster. Every packet to a published port is checked against them.
pub const MAX_FIREWALL_RULES: usize = 1_000;

impl FromIterator<FirewallRule> for Firewall {
    fn from_iter<I: IntoIterator<Item = FirewallRule>>(rules: I) -> Self {
        let mut firewall = Self::default();
        rules.into_iter().for_each(|rule| firewall.set(rule.clients, Some(rule.access)));
        firewall
    }
}

impl Firewall {
    /// Returns the rules in order of precedence, highest first.
    pub fn rules(&self) -> &[FirewallRule] {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds or replaces the rule for `clients`. An `access` of `None` removes the rule.
    pub fn set(&mut self, clients: FirewallMatch, access: Option<FirewallAction>) {
        self.0.retain(|rule| rule.clients != clients);
        self.0.extend(access.map(|access| FirewallRule { clients, access }));
        let rank = |rule: &FirewallRule| {
            let FirewallMatch { source, port, node } = rule.clients;
            (Reverse(source.map_or(0, |source| source.prefix())), port.is_none(), node.is_none(), rule.clients)
        };
        self.0.sort_by_key(rank);
    }

    /// Returns the rules that apply to `node`.
    #[must_use]
    pub fn for_node(&self, node: NodeId) -> Self {
        Self(self.0.iter().filter(|rule| rule.clients.node.is_none_or(|of| of == node)).copied().collect())
    }

    /// Returns the ports that have an allowlist, and so are closed to all other sources.
    pub fn allowlisted_ports(&self) -> impl Iterator<Item = (Protocol, u16)> {
        let allows = self.0.iter().filter(|rule| rule.access == FirewallAction::Allow);
        let ports: std::collections::BTreeSet<_> = allows.filter_map(|rule| rule.clients.port).collect();
        ports.into_iter()
    }

    /// Returns whether another rule denies all sources of `clients`, so that allowing them makes an exception to it.
    pub fn has_denial_around(&self, clients: FirewallMatch) -> bool {
        let denials = self.0.iter().filter(|rule| rule.access == FirewallAction::Deny && rule.clients != clients);
        denials.map(|rule| rule.clients).any(|denied| {
            let covers = denied.source.is_none_or(|outer| clients.source.is_some_and(|inner| outer.covers(&inner)));
            covers && denied.node.zip(clients.node).is_none_or(|(one, other)| one == other)
        })
    }

    /// Returns whether `client` may reach a published port. The rules must already be filtered for the receiving node.
    pub fn allows(&self, client: IpAddr, port: (Protocol, u16)) -> bool {
        let matches = |rule: &&FirewallRule| {
            let FirewallMatch { source, port: of, node: _ } = rule.clients;
            source.is_none_or(|source| source.contains(client)) && of.is_none_or(|of| of == port)
        };
        match self.0.iter().find(matches) {
            Some(rule) => rule.access == FirewallAction::Allow,
            None => !self.allowlisted_ports().any(|listed| listed == port),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEB: (Protocol, u16) = (Protocol::Tcp, 80);
    const DB: (Protocol, u16) = (Protocol::Tcp, 5432);

    fn clients(source: &str, port: Option<(Protocol, u16)>) -> FirewallMatch {
        FirewallMatch { source: source.parse().ok(), port, node: None }
    }

    #[test]
    fn allow_rule_restricts_only_its_port() {
        let mut firewall = Firewall::default();
        let admits = |firewall: &Firewall, client: &str, port| firewall.allows(client.parse().unwrap(), port);
        assert!(admits(&firewall, "198.51.100.7", DB));
        firewall.set(clients("10.0.0.0/8", Some(DB)), Some(FirewallAction::Allow));
        assert!(admits(&firewall, "10.1.2.3", DB));
        assert!(!admits(&firewall, "198.51.100.7", DB));
        assert!(!admits(&firewall, "2001:db8::1", DB), "an IPv4 allowlist also blocks IPv6 clients");
        assert!(admits(&firewall, "198.51.100.7", WEB), "other ports stay open");

        // The longest prefix wins, regardless of insertion order.
        firewall.set(clients("10.1.0.0/16", Some(DB)), Some(FirewallAction::Deny));
        firewall.set(clients("10.1.2.3/32", None), Some(FirewallAction::Allow));
        assert!(!admits(&firewall, "10.1.2.4", DB));
        assert!(admits(&firewall, "10.1.2.3", DB));

        firewall.set(clients("", None), Some(FirewallAction::Deny));
        assert!(!admits(&firewall, "198.51.100.7", WEB));
        assert!(admits(&firewall, "10.9.9.9", DB));

        // With equal prefix lengths, the rule that specifies the port wins.
        firewall.set(clients("", Some(WEB)), Some(FirewallAction::Allow));
        assert!(admits(&firewall, "198.51.100.7", WEB));
        for rule in firewall.rules().to_vec() {
            firewall.set(rule.clients, None);
        }
        assert!(firewall.is_empty());
    }

    #[test]
    fn exception_needs_a_wider_denial() {
        let office = clients("10.1.0.0/16", None);
        for (denied, expected) in [("", true), ("10.0.0.0/8", true), ("10.1.0.0/16", false), ("192.0.2.7/32", false)] {
            let mut firewall = Firewall::default();
            firewall.set(clients(denied, None), Some(FirewallAction::Deny));
            assert_eq!(firewall.has_denial_around(office), expected, "{denied}");
        }
        assert!(!Firewall::default().has_denial_around(office));
    }

    #[test]
    fn node_rules_combine_with_cluster_rules() {
        let [one, two] = [1, 2].map(NodeId::from_random);
        let rule = |node, access| FirewallRule { clients: FirewallMatch { node, ..FirewallMatch::default() }, access };
        let firewall: Firewall =
            [rule(None, FirewallAction::Deny), rule(Some(one), FirewallAction::Allow)].into_iter().collect();
        assert!(firewall.for_node(one).allows([192, 0, 2, 1].into(), WEB));
        assert!(!firewall.for_node(two).allows([192, 0, 2, 1].into(), WEB));
    }
}
