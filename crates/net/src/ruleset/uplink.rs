//! The additional rules of a private node namespace, where the host lies behind the uplink. Pure.

use std::collections::BTreeSet;
use std::net::IpAddr;

use model::{IpSubnet, Protocol};

use super::parts::{GATEWAY_ADDRESSES, chain, in_set, map, not_in_set, rule, set};
use super::{Action, Chain, Datum, Field, Hook, Match, Rule, Set, Type, bridge, host_isolation};
use crate::plan::uplink::{DEVICE, RELAY_MARK, address, is_routable};
use crate::plan::{Family, NodePlan};

const HOST_SET: &str = "host_addresses";
/// Maps each gateway to one address of the host.
const HOST_MAP: &str = "gateway_hosts";
/// The first port above the kernel's default range of ephemeral ports.
const FIRST_UDP_SOURCE_PORT: u16 = 61_000;

/// Builds the sets and rules for the uplink.
pub(super) struct UplinkRules<'a> {
    family: Family,
    plan: &'a NodePlan,
    host: &'a BTreeSet<IpAddr>,
}

impl<'a> UplinkRules<'a> {
    /// Returns `None` in the host's namespace.
    pub(super) fn new(family: Family, plan: &'a NodePlan) -> Option<Self> {
        Some(Self { family, plan, host: plan.host_behind_uplink.as_ref()? })
    }

    pub(super) fn sets(&self) -> [Set; 2] {
        let host = || self.host.iter().copied().filter(|it| Family::of(*it) == self.family);
        let sides = || self.plan.networks.iter().filter_map(|network| network.subnet(self.family));
        let target = host().find(|it| is_routable(*it) && sides().all(|side| !side.subnet.contains(*it)));
        let gateways =
            sides().filter_map(|side| Some((vec![Datum::Address(side.gateway)], vec![Datum::Address(target?)])));

        [
            set(HOST_SET, &[Type::Address], host().map(|it| vec![Datum::Address(it)])),
            map(HOST_MAP, &[Type::Address], &[Type::Address], gateways),
        ]
    }

    /// Adds the rules to the table's NAT chains, and appends the uplink's own chains.
    pub(super) fn extend(&self, chains: &mut Vec<Chain>) {
        for chain in chains.iter_mut() {
            match chain.hook {
                Some(Hook::NatPrerouting) => chain.rules.extend([Protocol::Tcp, Protocol::Udp].map(gateway_rule)),
                Some(Hook::NatPostrouting) => chain.rules.insert(0, source_port_rule()),
                _ => {}
            }
        }
        chains.extend([self.host_chain(), self.exit_chain(), relay_requests(), relay_replies()]);
    }

    /// Applies the input rules to packets for the host, which are forwarded here.
    fn host_chain(&self) -> Chain {
        let mut rules = vec![
            rule("stays in the namespace", vec![Match::NotToDevice(DEVICE.into())], Action::Accept),
            rule("not to the host", vec![not_in_set(&[Field::Destination], HOST_SET)], Action::Accept),
        ];
        rules.extend(bridge::input_dispatch());
        rules.extend(host_isolation::routed_input_rules(self.family, &self.plan.node_key.device_prefix()));
        chain("to_host", Hook::FilterForward, rules)
    }

    /// Checks what pasta gets. Old versions connect to any address, including `::ffff:127.0.0.1`, and send all replies
    /// to the source address that they saw last.
    fn exit_chain(&self) -> Chain {
        let special = IpSubnet::new(self.family.unspecified(), if self.family == Family::V4 { 8 } else { 80 });
        let special = special.map(|subnet| Match::InPrefix(Field::Destination, subnet));
        let loopback = special.into_iter().chain([Match::InLoopback(Field::Destination)]);

        let mut rules = vec![rule("stays in the namespace", vec![Match::NotToDevice(DEVICE.into())], Action::Accept)];
        rules.extend(loopback.map(|to| rule("containers may not reach the host loopback", vec![to], Action::Drop)));
        rules.extend([
            rule("masqueraded", vec![Match::Address(Field::Source, address(self.family))], Action::Accept),
            rule("pasta serves only one address", Vec::new(), Action::Drop),
        ]);
        chain("to_uplink", Hook::LastPostrouting, rules)
    }
}

fn gateway_rule(protocol: Protocol) -> Rule {
    let to_gateway = in_set(&[Field::Destination], GATEWAY_ADDRESSES);
    let matches = vec![Match::ProtocolIs(protocol), to_gateway, Match::LocalDestination(true)];
    let action = Action::Dnat { fields: vec![Field::Destination], map: HOST_MAP.into(), port: false };
    rule("a gateway stands for the host", matches, action)
}

/// pasta binds a datagram's source port on the host. That fails if the port is privileged or in use, and otherwise
/// keeps everyone else from binding it for minutes.
fn source_port_rule() -> Rule {
    let matches =
        vec![Match::ToDevice(DEVICE.into()), Match::ProtocolIs(Protocol::Udp), in_set(&[Field::Source], "outbound")];
    rule("avoid source ports that the host needs", matches, Action::MasqueradeFromPort(FIRST_UDP_SOURCE_PORT))
}

fn relay_requests() -> Chain {
    let forged = vec![Match::ProtocolIs(Protocol::Udp), in_set(&[Field::Source], "members")];
    let rules = vec![rule("external packet with a container source address", forged, Action::Drop)];
    chain("relay_requests", Hook::FilterOutput, rules)
}

/// No connection arrives through the uplink, so a container that replies to an outside address is replying to netd.
fn relay_replies() -> Chain {
    let matches =
        vec![Match::ReplyDirection, in_set(&[Field::Source], "members"), not_in_set(&[Field::Destination], "subnets")];
    let rules = vec![rule("netd connects from the address of its client", matches, Action::Mark(RELAY_MARK))];
    chain("relay_replies", Hook::ManglePrerouting, rules)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixtures;
    use crate::ruleset::Ruleset;

    fn gateway_targets(host: &[&str]) -> BTreeSet<Datum> {
        let host_behind_uplink = Some(host.iter().map(|it| it.parse().unwrap()).collect());
        let ruleset = Ruleset::new(Family::V4, &NodePlan { host_behind_uplink, ..fixtures::bridge_plan() });
        ruleset.set(HOST_MAP).unwrap().elements.iter().flat_map(|it| it.value.clone()).collect()
    }

    #[test]
    fn gateways_never_lead_to_loopback_or_back_to_a_container_network() {
        assert_eq!(gateway_targets(&["10.1.0.1", "127.0.0.1", "169.254.3.3"]), BTreeSet::new());

        let expected = Datum::Address([192, 0, 2, 9].into());
        assert_eq!(gateway_targets(&["10.1.0.1", "127.0.0.1", "192.0.2.9"]), BTreeSet::from([expected]));
    }
}
