//! Rules that carry IPv4 connections through the routing mesh between hosts that may have only IPv6. Pure.
//!
//! Most containers have only IPv4, so netd and the HTTP proxy reach them over IPv4 on behalf of IPv6 clients. Such a
//! host has no IPv4 address to masquerade as, and no IPv4 default route that would satisfy a reverse-path filter.

use std::collections::BTreeSet;

use super::parts::{BRIDGED_SUBNETS, in_set, map, rule};
use super::{Action, Datum, Field, Match, Rule, Set, Type};
use crate::peers::{ANONYMOUS_SOURCE, ConntrackZone};
use crate::plan::{Family, NodePlan};

/// Maps the mark of each node that is reached over IPv6 to [`ANONYMOUS_SOURCE`].
const SOURCES_MAP: &str = "anonymous_sources";

/// Builds the sets and rules for the nodes that are reached over IPv6.
pub(super) struct Ipv6UnderlayRules {
    device: String,
    zones: BTreeSet<ConntrackZone>,
}

impl Ipv6UnderlayRules {
    /// Returns the builder for the IPv4 table of a node that has such peers.
    pub(super) fn new(family: Family, plan: &NodePlan) -> Option<Self> {
        let (mesh, _) = plan.ingress().filter(|_| family == Family::V4)?;
        let device = mesh.ingress.as_ref()?.device.clone();
        let zones = BTreeSet::from_iter(mesh.peers.iter().filter(|peer| peer.endpoint.is_ipv6()).map(|peer| peer.zone));

        (!zones.is_empty()).then_some(Self { device, zones })
    }

    pub(super) fn set(&self) -> Set {
        let element = |zone: &ConntrackZone| (vec![Datum::Mark(zone.mark())], vec![Datum::Address(ANONYMOUS_SOURCE)]);
        map(SOURCES_MAP, &[Type::Mark], &[Type::Address], self.zones.iter().map(element))
    }

    /// Returns the SNAT rules for the clients that would be masqueraded. Masquerading would pick the address of a
    /// bridge, which the other node has too.
    pub(super) fn snat_rules(&self) -> [Rule; 2] {
        [Match::InLoopback(Field::Source), in_set(&[Field::Source], BRIDGED_SUBNETS)].map(|client| {
            let snat = Action::Snat { field: Field::Mark, map: SOURCES_MAP.into() };
            rule(
                "client without an IPv4 address between nodes",
                vec![Match::ToDevice(self.device.clone()), client],
                snat,
            )
        })
    }

    /// Returns the rule that gives replies to the host a mark whose table has a route back to any backend.
    pub(super) fn reply_rule(&self) -> Rule {
        let matches =
            vec![Match::FromDevice(self.device.clone()), Match::ReplyDirection, Match::LocalDestination(true)];
        rule("pass reverse-path filters without a default route", matches, Action::Mark(ConntrackZone::NONE.mark()))
    }
}
