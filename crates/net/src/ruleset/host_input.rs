//! Rules that subject published ports to the host firewall's input chains. Pure.
//!
//! Input chains never see traffic that is forwarded to a container. The first packet of each external connection
//! therefore skips DNAT and passes the input hook like a packet for a local program. After the host's last rule, a copy
//! is re-injected through a veth pair and translated, and the original is dropped.
//!
//! A packet is re-injected at most once. This guarantee relies only on interfaces, which a host firewall cannot change,
//! and not on marks, conntrack state or chain order:
//! 1. [`confine_copies`] lets a copy leave only through the veth pair or `lo`, so it can only arrive on one of these.
//! 2. [`reinject_chain`] never copies a packet that arrived on one of these.

use super::parts::{chain, not_from_bridge, rule};
use super::ports::PortSets;
use super::{Action, Chain, Hook, Match, Rule, Set};
use crate::peers::ConntrackZone;
use crate::plan::{Family, NodePlan};

/// The published ports that have backends of the table's family.
const FILTERED_PORTS: PortSets = PortSets(["host_filtered_at", "host_filtered"]);

/// Returns the sets of published ports that the host firewall filters, or `None` if the host firewall is not used.
pub(super) fn ports(family: Family, plan: &NodePlan) -> Option<[Set; 2]> {
    let with_backends =
        plan.ports.iter().filter(|port| port.serves_family(family) && !port.backends_of(family).is_empty());
    plan.uses_host_firewall().then(|| FILTERED_PORTS.sets(with_backends))
}

/// Matches external packets to a published port. Excludes packets from containers, packets from the host, and
/// re-injected copies.
fn from_outside(plan: &NodePlan) -> impl Iterator<Item = Vec<Match>> {
    FILTERED_PORTS.either().into_iter().filter(|_| plan.uses_host_firewall()).map(|port| {
        vec![
            port,
            Match::NotFromDevices(plan.node_key.device_prefix()),
            not_from_bridge(),
            Match::NotFromDevice(plan.node_key.reinject_rx_device()),
            Match::NotFromDevice("lo".into()),
            Match::LocalDestination(true),
        ]
    })
}

/// Returns the rules that skip DNAT for packets which the host firewall has not seen yet.
pub(super) fn skip_dnat(plan: &NodePlan) -> impl Iterator<Item = Rule> {
    from_outside(plan).map(|matches| rule("defer DNAT until the host firewall accepts", matches, Action::Accept))
}

/// Returns the chain that re-injects packets which the host firewall has accepted.
pub(super) fn reinject_chain(family: Family, plan: &NodePlan) -> Option<Chain> {
    let with_backends = |matches: Vec<Match>| {
        let duplicate =
            Action::Duplicate { to: family.reinject_addresses()[0], device_index: plan.node_key.reinject_tx_index() };
        let reinject = rule("accepted by the host firewall: re-inject for DNAT", matches.clone(), duplicate);
        [reinject, rule("original of a re-injected packet", matches, Action::Drop)]
    };
    plan.uses_host_firewall()
        .then(|| chain("host_accepted", Hook::LastInput, from_outside(plan).flat_map(with_backends).collect()))
}

/// Returns the chain that drops re-injected copies if policy routing sends them to an interface other than the veth
/// pair or `lo`. Such a copy could come back and be re-injected again.
///
/// At the postrouting hook, the input interface of a copy is the device that `dup` named (Linux 5.5 and later). No
/// route lookup follows that hook.
pub(super) fn confine_copies(plan: &NodePlan) -> Option<Chain> {
    let diverted = vec![
        Match::FromDevice(plan.node_key.reinject_tx_device()),
        Match::NotToDevice(plan.node_key.reinject_tx_device()),
        Match::NotToDevice("lo".into()),
    ];
    let rules = vec![rule("a re-injected packet stays on this host", diverted, Action::Drop)];
    plan.uses_host_firewall().then(|| chain("reinjected", Hook::LastPostrouting, rules))
}

/// Returns the chain that reroutes IPv6 copies to `lo`, by changing their mark. firewalld drops an IPv6 packet that
/// arrives on any other interface than the one that leads to its source.
pub(super) fn reroute_copies(family: Family, plan: &NodePlan) -> Option<Chain> {
    let copies = vec![Match::ToDevice(plan.node_key.reinject_tx_device()), Match::Marked(0)];
    let rules = vec![rule("pass reverse-path filters", copies, Action::Mark(ConntrackZone::NONE.mark()))];
    (family == Family::V6 && plan.uses_host_firewall()).then(|| chain("reroute_copies", Hook::RouteBeforeDnat, rules))
}

/// Returns the rules that enable connection tracking, and so DNAT, for re-injected copies that arrive on `lo`.
///
/// A copy passes the output hook. If a host firewall rule changes the copy's mark there, the kernel routes it again by
/// its destination, which is local. Unlike a veth pair, `lo` leaves the copy untracked.
pub(super) fn track_rerouted(family: Family, plan: &NodePlan) -> impl Iterator<Item = Rule> {
    let copy = || vec![Match::Untracked, Match::FromDevice("lo".into())];
    let marked = [copy(), vec![Match::Marked(ConntrackZone::NONE.mark())]].concat();
    let unmark = (family == Family::V6).then(|| rule("the mark has served its purpose", marked, Action::Mark(0)));
    let track = FILTERED_PORTS.either().map(|port| {
        let matches = [copy(), vec![port, Match::RemoteSource]].concat();
        rule("a re-injected packet that the host rerouted", matches, Action::Track)
    });
    unmark.into_iter().chain(track).filter(|_| plan.uses_host_firewall())
}
