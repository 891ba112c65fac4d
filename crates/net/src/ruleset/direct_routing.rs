//! Rules that let other machines reach container addresses in the gateway modes `routed` and `nat-unprotected`. Pure.
//!
//! The modes do not open a network to the node's other networks. A plan without these modes has none of the rules.

use model::GatewayMode;

use super::parts::{in_set, rule, set};
use super::ports::port_key_shape;
use super::{Action, Datum, Field, Match, Rule, Set};
use crate::plan::{Family, NodePlan, SubnetPlan};

/// The set of (container address, protocol, port) tuples that are open in `routed` subnets.
const ROUTED_PORTS: &str = "routed_ports";

/// Returns the subnets to which other machines may route.
pub(super) fn subnets(family: Family, plan: &NodePlan) -> impl Iterator<Item = &SubnetPlan> {
    let external = plan.networks.iter().filter(|network| network.is_bridge() && !network.internal);
    let subnets = external.filter_map(move |network| network.subnet(family));
    subnets.filter(|side| matches!(side.mode, GatewayMode::Routed | GatewayMode::NatUnprotected))
}

/// Returns the set of open ports, or `None` if no subnet is `routed`. A port that is published on one address of the
/// host, such as 127.0.0.1, is not meant for all clients and stays closed.
pub(super) fn ports(family: Family, plan: &NodePlan) -> Option<Set> {
    let routed: Vec<_> = subnets(family, plan).filter(|side| side.mode == GatewayMode::Routed).collect();
    let public = plan.ports.iter().filter(|port| port.serves_family(family) && port.host_address().is_none());
    let targets = public.flat_map(|port| port.backends.iter().map(move |at| (port.protocol, at)));
    let keys = targets
        .filter(|(_, at)| routed.iter().any(|side| side.subnet.contains(at.ip())))
        .map(|(protocol, at)| vec![Datum::Address(at.ip()), Datum::Protocol(protocol), Datum::Port(at.port())]);
    (!routed.is_empty()).then(|| set(ROUTED_PORTS, &port_key_shape(true).0, keys))
}

/// Returns the forward rules that accept packets from other machines.
pub(super) fn forward_rules(family: Family, plan: &NodePlan) -> Vec<Rule> {
    let mut rules = Vec::new();
    for side in subnets(family, plan) {
        let to_subnet = || Match::InPrefix(Field::Destination, side.subnet);
        if side.mode == GatewayMode::Routed {
            let icmp = if family == Family::V4 { Match::IsIcmp } else { Match::IsIcmpv6 };
            let open = [icmp, in_set(&port_key_shape(true).1, ROUTED_PORTS)];
            rules.extend(open.map(|open| rule("gateway mode routed", vec![to_subnet(), open], Action::Accept)));
        } else {
            rules.push(rule("gateway mode nat-unprotected", vec![to_subnet()], Action::Accept));
        }
    }
    rules
}
