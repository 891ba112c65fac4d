//! Rules that subject published ports to the host firewall's input chains (ADR 30). Pure.
//!
//! Input chains never see traffic that is forwarded to a container. So the first packet of each connection from outside
//! keeps its destination and passes the input hook like a packet for a local program. After the host's last rule, a
//! copy is re-injected through a veth pair and translated, and the original is dropped.
//!
//! A packet is re-injected at most once. The argument uses only interfaces, which a firewall cannot change, and no
//! marks, conntrack state or chain order:
//! 1. [`confine_copies`] lets a copy leave only through the veth pair or `lo`, so it can only arrive on one of these.
//! 2. [`reinject_chain`] never copies a packet that arrived on one of these.

use super::build::{chain, rule};
use super::ports::Ports;
use super::{Action, Chain, Hook, Match, Rule, Set};
use crate::plan::{Family, NodePlan};

/// The published ports that have backends of the table's family.
const ASKED: Ports = Ports(["host_filtered_at", "host_filtered"]);

/// Returns the sets of host-filtered ports, or `None` if the host firewall is not used.
pub(super) fn ports(family: Family, plan: &NodePlan) -> Option<[Set; 2]> {
    let led = plan.ports.iter().filter(|port| port.is_on(family) && !port.backends_of(family).is_empty());
    plan.asks_host().then(|| ASKED.sets(led))
}

/// Matches packets to a published port that come neither from a container nor from the host, and are not copies.
fn from_outside(plan: &NodePlan) -> impl Iterator<Item = Vec<Match>> {
    ASKED.either().into_iter().filter(|_| plan.asks_host()).map(|port| {
        vec![
            port,
            Match::NotFromDevices(plan.node_key.device_prefix()),
            Match::NotFromDevice(plan.node_key.asked()),
            Match::NotFromDevice("lo".into()),
            Match::Local(true),
        ]
    })
}

/// Returns the rules that skip DNAT for packets which the host firewall has not seen yet.
pub(super) fn untranslated(plan: &NodePlan) -> impl Iterator<Item = Rule> {
    from_outside(plan).map(|matches| rule("the host's own rules are asked first", matches, Action::Accept))
}

/// Returns the chain that re-injects packets which the host firewall has accepted.
pub(super) fn let_in(family: Family, plan: &NodePlan) -> Option<Chain> {
    let led = |matches: Vec<Match>| {
        let again = Action::Again { to: family.back()[0], device: plan.node_key.asks() };
        let on = rule("the host lets it in: on to the container", matches.clone(), again);
        [on, rule("it was sent on", matches, Action::Drop)]
    };
    plan.asks_host().then(|| chain("host_accepted", Hook::LastInput, from_outside(plan).flat_map(led).collect()))
}

/// Returns the chain that drops copies which policy routing sends to another interface, from where they could come
/// back.
///
/// At the postrouting hook, the input interface of a copy is the device that `dup` named (Linux 5.5 and later). No
/// route lookup follows that hook.
pub(super) fn confine_copies(plan: &NodePlan) -> Option<Chain> {
    let diverted = vec![
        Match::FromDevice(plan.node_key.asks()),
        Match::NotToDevice(plan.node_key.asks()),
        Match::NotToDevice("lo".into()),
    ];
    let rules = vec![rule("a re-injected packet stays on this host", diverted, Action::Drop)];
    plan.asks_host().then(|| chain("reinjected", Hook::LastPostrouting, rules))
}

/// Returns the rules that let DNAT apply to copies which arrive on `lo`.
///
/// A copy passes the output hook. If a rule of the host changes its mark there, the kernel routes it again by its
/// destination, which is local. Unlike a veth pair, `lo` keeps the copy exempt from connection tracking.
pub(super) fn track_rerouted(plan: &NodePlan) -> impl Iterator<Item = Rule> {
    ASKED.either().into_iter().filter(|_| plan.asks_host()).map(|port| {
        let matches = vec![Match::Untracked, Match::FromDevice("lo".into()), port, Match::RemoteSource];
        rule("a re-injected packet that the host rerouted", matches, Action::Track)
    })
}
