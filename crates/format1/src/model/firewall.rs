//! Firewall rules for published ports.

use std::cmp::Reverse;

use crate::model::{IpSubnet, NodeId, Protocol};

/// The action that a firewall rule applies to matching packets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FirewallAction {
    /// Drop the packets.
    Deny,
    /// Let the packets reach the port.
    Allow,
}

/// The traffic that a firewall rule matches. A firewall has at most one rule per match.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FirewallMatch {
    /// The source subnet. `None` matches any source.
    pub source: Option<IpSubnet>,
    /// The published port. `None` matches any port.
    pub port: Option<(Protocol, u16)>,
    /// The node that receives the traffic. `None` matches any node.
    pub node: Option<NodeId>,
}

/// A firewall rule for published ports.
#[derive(Clone, Copy, PartialEq, Eq)]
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
#[derive(Clone, Default, PartialEq, Eq)]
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
}
