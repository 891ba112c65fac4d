//! Rules that keep nodes with outdated assignments away from addresses that have changed hands. Pure.

use super::parts::{REJECT_CHAIN, chain, in_set, rule, set};
use super::{Action, Chain, Datum, Field, Hook, Match, Set, Type};
use crate::plan::{Family, NodePlan};

fn set_name(index: usize) -> String {
    format!("hidden_{index}")
}

/// Returns one set of addresses for each entry of [`NodePlan::hidden`].
pub(super) fn sets(family: Family, plan: &NodePlan) -> impl Iterator<Item = Set> {
    plan.hidden.iter().enumerate().map(move |(index, hidden)| {
        let addresses = hidden.addresses.iter().filter(|address| Family::of(**address) == family);
        set(&set_name(index), &[Type::Address], addresses.map(|address| vec![Datum::Address(*address)]))
    })
}

/// Returns the chain that refuses a stale peer's connections to hidden addresses, if there are any.
///
/// The peer's containers and VIPs use its prefixes. Its proxy and published ports use its conntrack zone.
pub(super) fn base_chain(family: Family, plan: &NodePlan) -> Option<Chain> {
    let mesh = &plan.mesh.as_ref().filter(|_| !plan.hidden.is_empty())?.mesh;
    let mut rules = vec![rule("established connections", vec![Match::Established], Action::Accept)];

    for (index, hidden) in plan.hidden.iter().enumerate() {
        let refuse = |device: &str, source| {
            let matches =
                vec![Match::FromDevice(device.into()), source, in_set(&[Field::Destination], &set_name(index))];
            rule("container is unknown to a stale node", matches, Action::Goto(REJECT_CHAIN.into()))
        };

        for peer in mesh.peers.iter().filter(|peer| hidden.peers.contains(&peer.node)) {
            let prefixes = peer.prefixes.iter().filter(|prefix| Family::of(prefix.network()) == family);
            rules.extend(prefixes.map(|prefix| refuse(&mesh.device, Match::InPrefix(Field::Source, *prefix))));
            let ingress = mesh.ingress.as_ref().filter(|_| plan.ingress().is_some());
            rules.extend(ingress.map(|ingress| refuse(&ingress.device, Match::InZone(peer.zone.number()))));
        }
    }

    Some(chain("stale_peers", Hook::FilterForward, rules))
}
