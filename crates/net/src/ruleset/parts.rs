//! The constructors, names and matches that the rules of several features use. Pure.

use model::{IpSubnet, NetworkDriver};

use super::delta::capacity;
use super::{Action, Chain, Datum, Element, Field, Hook, Match, Rule, Set, Type};
use crate::plan::{Family, NetworkPlan};

/// The chain that rejects every packet: TCP with a reset, and other protocols with ICMP.
pub(super) const REJECT_CHAIN: &str = "reject_all";

/// The name of the set of the node's own addresses in container networks.
pub(super) const GATEWAY_ADDRESSES: &str = "gateway_addresses";

/// A routed network with its subnet in the table's address family.
pub(super) struct TableNetwork<'a> {
    pub(super) network: &'a NetworkPlan,
    pub(super) subnet: IpSubnet,
}

impl<'a> TableNetwork<'a> {
    pub(super) fn new(family: Family, network: &'a NetworkPlan) -> Option<Self> {
        let subnet = network.subnet(family)?.subnet;
        (network.link == NetworkDriver::Routed).then_some(Self { network, subnet })
    }
}

pub(super) fn members_set(network: &NetworkPlan) -> String {
    format!("net_{}", network.id)
}

pub(super) fn set(name: &str, key: &[Type], keys: impl Iterator<Item = Vec<Datum>>) -> Set {
    map(name, key, &[], keys.map(|key| (key, Vec::new())))
}

pub(super) fn map(
    name: &str,
    key: &[Type],
    value: &[Type],
    elements: impl Iterator<Item = (Vec<Datum>, Vec<Datum>)>,
) -> Set {
    let mut elements: Vec<Element> = elements.map(|(key, value)| Element { key, value }).collect();
    // Load balancer entries are already sorted, so sorting is cheap even for large maps.
    elements.sort();
    elements.dedup();
    let capacity = capacity(elements.len());
    Set { name: name.into(), key: key.into(), value: value.into(), elements, capacity }
}

pub(super) fn chain(name: &str, hook: Hook, rules: Vec<Rule>) -> Chain {
    Chain { name: name.into(), hook: Some(hook), rules }
}

pub(super) fn rule(comment: &'static str, matches: Vec<Match>, action: Action) -> Rule {
    Rule { comment, matches, action }
}

pub(super) fn in_set(fields: &[Field], set: &str) -> Match {
    Match::InSet { fields: fields.into(), set: set.into(), negate: false }
}

pub(super) fn not_in_set(fields: &[Field], set: &str) -> Match {
    Match::InSet { fields: fields.into(), set: set.into(), negate: true }
}

/// Matches connections whose original destination is in a container network.
pub(super) fn to_container_subnet() -> Match {
    Match::OriginalDestination { set: "subnets".into(), negate: false }
}

/// The set of bridge names.
pub(super) const BRIDGES: &str = "bridges";

/// The set of the subnets of all bridges.
pub(super) const BRIDGED_SUBNETS: &str = "bridged";

/// Matches packets that arrive on a bridge.
pub(super) fn from_bridge() -> Match {
    in_set(&[Field::IifName], BRIDGES)
}

/// Matches packets that do not arrive on a bridge.
pub(super) fn not_from_bridge() -> Match {
    not_in_set(&[Field::IifName], BRIDGES)
}
