//! Detects networks whose subnets overlap each other or the host's. Those networks are excluded and the rest of the
//! plan is still applied. Also describes host firewall rules that block container traffic.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use model::{ContainerId, IpSubnet, NetworkAssignment, NetworkId};
use net::Overlap;
use net::plan::{MAX_BACKENDS, NetworkPlan};

use super::address_space::host_address_in;
use super::inputs::{Inputs, Sandbox};
use super::plan;
use super::resolved::ResolvedNetwork;
use super::{BRIDGE, NetworkController};
use crate::Result;
use crate::offload::blocking;

/// Returns a warning that another program's firewall `chain` drops forwarded packets, with instructions for allowing
/// interfaces whose names start with `devices`.
pub fn firewall_warning(chain: &str, devices: &str) -> String {
    let remedy = firewall_remedy(chain, devices);

    format!(
        "the host firewall rejects forwarded packets ({chain}): until it allows interfaces {devices}*, containers may be unable to reach external hosts or be reached on published ports; {remedy}"
    )
}

/// Returns how to let the interfaces whose names start with `devices` through another program's firewall `chain`.
pub fn firewall_remedy(chain: &str, devices: &str) -> String {
    match chain.split_once(' ') {
        Some(("firewalld", _)) => {
            format!("run `firewall-cmd --permanent --zone=trusted --add-interface={devices}+ && firewall-cmd --reload`")
        }
        Some((program @ ("iptables-legacy" | "ip6tables-legacy"), chain)) => {
            // Place the rule after the host's own rules, but before ufw's default reject.
            let position_flag = if chain == "FORWARD" { "-A" } else { "-I" };
            format!("run `for way in i o; do {program} {position_flag} {chain} -$way {devices}+ -j ACCEPT; done`")
        }
        _ => "accept the packets from and to those interfaces before the rule that rejects them".into(),
    }
}

/// Maximum number of subnets reported to the managers.
const MAX_REPORTED_SUBNETS: usize = 64;

/// Returns the swarm networks that overlap a local network, each with an error message. The local network takes
/// precedence.
pub fn overlapping_local(inputs: &Inputs<'_>) -> BTreeMap<NetworkId, String> {
    let own = std::iter::once(inputs.bridge.clone()).chain(inputs.local.values().map(ResolvedNetwork::from));
    let mut own: Vec<(IpSubnet, String)> = own.flat_map(|network| labeled_subnets(&network)).collect();
    let reason = |network: &NetworkAssignment, own: &[(IpSubnet, String)]| {
        let overlap = |subnet: &IpSubnet| Some((*subnet, own.iter().find(|(other, _)| other.overlaps(subnet))?));
        let (subnet, (other, holder)) = network.subnets.iter().find_map(overlap)?;
        Some((network.id, overlap_message(&network.name, subnet, *other, holder)))
    };

    // Subnets from config-only networks can overlap any other. A network in use keeps its subnet.
    let (mut configured, leased): (Vec<_>, Vec<_>) =
        inputs.assigned_networks().partition(|it| it.config_from.is_some());
    let is_used = |id: NetworkId| inputs.sandboxes.values().flat_map(|it| &it.attachments).any(|on| on.network == id);
    configured.sort_by_key(|network| (!is_used(network.id), inputs.excluded.contains_key(&network.id)));

    let mut excluded = BTreeMap::from_iter(leased.iter().filter_map(|network| reason(network, &own)));
    if !configured.is_empty() {
        own.extend(leased.into_iter().flat_map(|network| labeled_subnets(&network.into())));
    }
    for network in configured {
        match reason(network, &own) {
            Some(overlap) => excluded.extend([overlap]),
            None => own.extend(labeled_subnets(&network.into())),
        }
    }
    excluded
}

/// Returns the containers attached to an excluded network, each with the reason for the exclusion.
pub fn containers_on_excluded_networks(inputs: &Inputs<'_>) -> BTreeMap<ContainerId, String> {
    let reason = |(id, active): (&ContainerId, &Arc<Sandbox>)| {
        let reason = active.attachments.iter().find_map(|on| inputs.excluded.get(&on.network))?;
        Some((*id, reason.clone()))
    };
    inputs.sandboxes.iter().filter_map(reason).collect()
}

/// Returns a network's subnets, each paired with the label `network <name>` for messages.
fn labeled_subnets(network: &ResolvedNetwork) -> Vec<(IpSubnet, String)> {
    network.subnets.iter().map(|subnet| (*subnet, format!("network {}", network.name))).collect()
}

/// Returns advice on resolving an overlap of this network's subnet.
pub fn overlap_remedy(network: &str) -> &'static str {
    match network {
        BRIDGE => {
            "use another network with --network, or restart the daemon, which then chooses another subnet unless --bip is set"
        }
        _ => "recreate the network, or give it a different subnet",
    }
}

fn overlap_message(network: &str, subnet: IpSubnet, other: IpSubnet, holder: &str) -> String {
    let advice = overlap_remedy(network);
    format!(
        "cannot create network {network} on this node: its subnet {subnet} overlaps with {other}, which the node already uses ({holder}); {advice}"
    )
}

/// Returns the subnets that are not contained in another one, at most `MAX_REPORTED_SUBNETS` of them. Private subnets
/// have priority, then larger ones.
fn outermost(all: impl IntoIterator<Item = (IpSubnet, String)>) -> BTreeMap<IpSubnet, String> {
    let is_public = |subnet: &IpSubnet| match subnet.network() {
        IpAddr::V4(first) => !first.is_private(),
        IpAddr::V6(first) => !first.is_unique_local(),
    };
    let mut all: Vec<_> = all.into_iter().collect();
    all.sort_by_key(|(subnet, _)| (is_public(subnet), subnet.prefix(), *subnet));

    let mut kept: Vec<(IpSubnet, String)> = Vec::new();
    for (subnet, holder) in all {
        if kept.len() < MAX_REPORTED_SUBNETS && !kept.iter().any(|(outer, _)| outer.overlaps(&subnet)) {
            kept.push((subnet, holder));
        }
    }
    kept.into_iter().collect()
}

impl NetworkController {
    /// Returns the networks to exclude from the plan, each with the reason. A network that already exists is never
    /// excluded for overlapping a host subnet that appeared later, because its containers are running.
    pub(super) fn excluded_networks(&self, inputs: &Inputs<'_>) -> BTreeMap<NetworkId, String> {
        let mut all = overlapping_local(inputs);
        let networks = plan::networks(&Inputs { excluded: &all, ..*inputs });
        let found = self.kernel.new_overlaps(&networks);
        let found = found.and_then(|found| self.harmful_overlaps(inputs, found));
        let found = found.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to check networks for overlaps with host subnets");
            Vec::new()
        });
        let reason = |Overlap { network, name, subnet, host_subnet, device }: Overlap| {
            (network, overlap_message(&name, subnet, host_subnet, &format!("interface {device}")))
        };
        all.extend(found.into_iter().map(reason));

        let without_ipv6 = |network: &NetworkPlan| {
            (network.id, format!("cannot create network {} on this node: {}", network.name, net::Error::NoIpv6))
        };
        all.extend(self.kernel.unsupported_ipv6_networks(&networks).unwrap_or_default().into_iter().map(without_ipv6));
        let name_in_use = |(network, error): (&NetworkPlan, net::Error)| {
            (network.id, format!("cannot create network {} on this node: {error}", network.name))
        };
        all.extend(self.kernel.bridge_name_conflicts(&networks).unwrap_or_default().into_iter().map(name_in_use));
        all
    }

    /// Drops the overlaps that Docker tolerates: a local network may hide a route of the host, as long as its subnet
    /// contains none of the host's addresses and routers.
    fn harmful_overlaps(&self, inputs: &Inputs<'_>, mut found: Vec<Overlap>) -> Result<Vec<Overlap>, net::Error> {
        let is_local =
            |overlap: &Overlap| overlap.network == inputs.bridge.id || inputs.local.contains_key(&overlap.network);
        if found.iter().any(is_local) {
            let host = net::netlink::host_subnets(&self.key)?;
            found.retain(|overlap| !is_local(overlap) || host_address_in(overlap.subnet, &host).is_some());
        }
        Ok(found)
    }

    /// Returns the subnets that the host and its local networks use, each with its owner, so that the managers can
    /// avoid them.
    ///
    /// # Errors
    /// Fails if the kernel cannot be queried.
    pub async fn local_subnets(&self) -> Result<BTreeMap<IpSubnet, String>> {
        let networks = self.with_inputs(plan::networks);
        let kernel = self.kernel.clone();
        let (overlaps, host) =
            blocking("reading the host's routes", move || Ok(kernel.host_overlaps(&networks)?)).await?;
        let overlap_warning = |Overlap { name, subnet, host_subnet, device, .. }: Overlap| {
            let advice = overlap_remedy(&name);
            format!(
                "network {name} conflicts with the host: its subnet {subnet} overlaps with {host_subnet} on interface {device}, so containers and that subnet cannot reach each other; {advice}"
            )
        };

        let overlaps: Vec<String> = overlaps.into_iter().map(overlap_warning).collect();
        let before = std::mem::replace(&mut self.state.lock().overlaps, overlaps.clone());
        for overlap in overlaps.iter().filter(|overlap| !before.contains(overlap)) {
            tracing::warn!("{overlap}");
        }

        let own: Vec<ResolvedNetwork> = {
            let state = self.state.lock();
            // The managers must be free to create the network that a fallback replaces.
            let local = state.local.values().filter(|network| !network.is_fallback()).chain(state.configs.values());
            std::iter::once(self.bridge.clone()).chain(local.map(ResolvedNetwork::from)).collect()
        };

        let own = own.iter().filter(|network| network.link.link.parent().is_none()).flat_map(labeled_subnets);
        Ok(outermost(own.chain(host.into_iter().map(|(subnet, device)| (subnet, format!("interface {device}"))))))
    }

    /// Returns warnings about assignments that this node cannot fully apply, shown when a container is created.
    pub(super) fn assignment_warnings(&self) -> Vec<String> {
        let (assigned, overlaps) = {
            let state = self.state.lock();
            (state.assigned.clone(), state.overlaps.clone())
        };
        let (left_out, rejected) = {
            let status = self.status.borrow();
            (status.excluded.clone(), status.rejected.clone())
        };
        let crowded = assigned.endpoints.values().filter(|endpoint| endpoint.backends.len() > MAX_BACKENDS);
        let crowded = crowded.map(|endpoint| {
            format!(
                "service {} has {} tasks, but load balancers support at most {MAX_BACKENDS}: the remaining tasks receive no connections",
                endpoint.name,
                endpoint.backends.len()
            )
        });

        // The default network exists whether or not it is needed. Containers that join it get the reason as an error.
        let left_out = left_out.iter().filter(|(id, _)| **id != self.bridge.id).map(|(_, reason)| reason.clone());
        left_out.chain(overlaps).chain(rejected).chain(crowded).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reported_subnets_are_capped_and_prefer_private_ranges() {
        let subnet = |text: &str| text.parse::<IpSubnet>().unwrap();
        let public = (1..=255).map(|n| (IpSubnet::new([8, n, 0, 0].into(), 16).unwrap(), "device eth1".to_owned()));
        let own = [("10.4.0.7/32", "device eth0"), ("10.4.0.0/24", "device eth0"), ("172.30.0.0/16", "network bridge")];
        let all = public.chain(own.map(|(text, holder)| (subnet(text), holder.to_owned())));
        let reported = outermost(all);
        assert_eq!(reported.len(), MAX_REPORTED_SUBNETS);
        assert_eq!(reported[&subnet("10.4.0.0/24")], "device eth0");
        assert!(reported.contains_key(&subnet("172.30.0.0/16")));
        assert!(!reported.contains_key(&subnet("10.4.0.7/32")));
    }
}
