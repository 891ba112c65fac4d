//! Detects networks whose subnets overlap each other or the host's. Those networks are excluded and the rest of the
//! plan is still applied. Also describes host firewall rules that block container traffic.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use model::{ContainerId, IpSubnet, NetworkAssignment, NetworkId};
use net::Overlap;
use net::plan::{MAX_BACKENDS, NetworkPlan};

use super::plan::{self, Inputs};
use super::served::Served;
use super::{BRIDGE, Networks};
use crate::Result;
use crate::executor::blocking;

/// Returns a warning that another program's firewall `chain` drops forwarded packets, with instructions for allowing
/// interfaces whose names start with `devices`.
pub fn refusal(chain: &str, devices: &str) -> String {
    let remedy = match chain.split_once(' ') {
        Some(("firewalld", _)) => {
            format!("run `firewall-cmd --permanent --zone=trusted --add-interface={devices}+ && firewall-cmd --reload`")
        }
        Some((program @ ("iptables-legacy" | "ip6tables-legacy"), chain)) => {
            // Place the rule after the host's own rules, but before ufw's default reject.
            let place = if chain == "FORWARD" { "-A" } else { "-I" };
            format!("run `for way in i o; do {program} {place} {chain} -$way {devices}+ -j ACCEPT; done`")
        }
        _ => "add an accept rule before the rule that rejects them".into(),
    };
    format!(
        "the host firewall rejects forwarded packets ({chain}): until it allows interfaces {devices}*, containers may be unable to reach external hosts or be reached on published ports; {remedy}"
    )
}

/// Maximum number of subnets reported to the managers.
const MOST: usize = 64;

/// Returns the swarm networks that overlap a local network, each with an error message. The local network takes
/// precedence.
pub fn beside_own(inputs: &Inputs<'_>) -> BTreeMap<NetworkId, String> {
    let own = std::iter::once(Served::from(inputs.bridge)).chain(inputs.own.values().map(Served::from));
    let own: Vec<(IpSubnet, String)> = own.flat_map(|network| named(&network)).collect();
    let reason = |network: &NetworkAssignment| {
        let overlap = |subnet: &IpSubnet| Some((*subnet, own.iter().find(|(other, _)| other.overlaps(subnet))?));
        let (subnet, (other, holder)) = network.subnets.iter().find_map(overlap)?;
        Some((network.id, left_out(&network.name, subnet, *other, holder)))
    };
    inputs.assigned_networks().filter_map(reason).collect()
}

/// Returns the containers attached to an excluded network, each with the reason for the exclusion.
pub fn stranded(inputs: &Inputs<'_>) -> BTreeMap<ContainerId, String> {
    let reason = |(id, active): (&ContainerId, &Arc<plan::Active>)| {
        let reason = active.attachments.iter().find_map(|on| inputs.left_out.get(&on.network))?;
        Some((*id, reason.clone()))
    };
    inputs.active.iter().filter_map(reason).collect()
}

/// Returns a network's subnets, each paired with the label `network <name>` for messages.
fn named(network: &Served) -> Vec<(IpSubnet, String)> {
    network.subnets.iter().map(|subnet| (*subnet, format!("network {}", network.name))).collect()
}

/// Returns advice on resolving an overlap of this network's subnet.
fn advice(network: &str) -> &'static str {
    match network {
        BRIDGE => "use another network with --network, or restart the daemon, which then chooses another subnet",
        _ => "recreate the network, or give it a different subnet",
    }
}

fn left_out(network: &str, subnet: IpSubnet, other: IpSubnet, holder: &str) -> String {
    let advice = advice(network);
    format!(
        "cannot create network {network} on this node: its subnet {subnet} overlaps with {other}, which the node already uses ({holder}); {advice}"
    )
}

/// Returns the subnets that are not contained in another one, at most `MOST` of them. Private subnets have priority,
/// then larger ones.
fn outermost(all: impl IntoIterator<Item = (IpSubnet, String)>) -> BTreeMap<IpSubnet, String> {
    let is_public = |subnet: &IpSubnet| match subnet.network() {
        IpAddr::V4(first) => !first.is_private(),
        IpAddr::V6(first) => !first.is_unique_local(),
    };
    let mut all: Vec<_> = all.into_iter().collect();
    all.sort_by_key(|(subnet, _)| (is_public(subnet), subnet.prefix(), *subnet));
    let mut kept: Vec<(IpSubnet, String)> = Vec::new();
    for (subnet, holder) in all {
        if kept.len() < MOST && !kept.iter().any(|(outer, _)| outer.overlaps(&subnet)) {
            kept.push((subnet, holder));
        }
    }
    kept.into_iter().collect()
}

impl Networks {
    /// Returns the networks to exclude from the plan, each with the reason. An existing network that a host subnet
    /// overlaps later is not excluded, because its containers are running.
    pub(super) fn obstacles(&self, inputs: &Inputs<'_>) -> BTreeMap<NetworkId, String> {
        let mut all = beside_own(inputs);
        let networks = plan::networks(&Inputs { left_out: &all, ..*inputs });
        let found = self.kernel.obstacles(&networks);
        let found = found.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to check networks for overlaps with host subnets");
            Vec::new()
        });
        let reason = |Overlap { network, name, subnet, other, device }: Overlap| {
            (network, left_out(&name, subnet, other, &format!("interface {device}")))
        };
        all.extend(found.into_iter().map(reason));
        let without_ipv6 = |network: &NetworkPlan| {
            (network.id, format!("cannot create network {} on this node: {}", network.name, net::Error::NoIpv6))
        };
        all.extend(self.kernel.without_ipv6(&networks).unwrap_or_default().into_iter().map(without_ipv6));
        let before = self.state().left_out.clone();
        for (_, reason) in all.iter().filter(|(id, _)| !before.contains_key(id)) {
            tracing::error!("{reason}");
        }
        all
    }

    /// Stores the messages about other items dropped from the plan, and logs the new ones.
    pub(super) fn note_denied(&self, denied: Vec<String>) {
        let before = std::mem::replace(&mut self.state().denied, denied.clone());
        for reason in denied.iter().filter(|reason| !before.contains(reason)) {
            tracing::error!("{reason}");
        }
    }

    /// Returns the subnets that the host and its local networks use, each with its owner, so that the managers can
    /// avoid them.
    ///
    /// # Errors
    /// Fails if the kernel cannot be queried.
    pub async fn surroundings(&self) -> Result<BTreeMap<IpSubnet, String>> {
        let networks = self.inputs(plan::networks);
        let kernel = self.kernel.clone();
        let (overlaps, host) =
            blocking("reading the host's routes", move || Ok(kernel.surroundings(&networks)?)).await?;
        let lies_over = |Overlap { name, subnet, other, device, .. }: Overlap| {
            let advice = advice(&name);
            format!(
                "network {name} conflicts with the host: its subnet {subnet} overlaps with {other} on interface {device}, so containers and that subnet cannot reach each other; {advice}"
            )
        };
        let overlaps: Vec<String> = overlaps.into_iter().map(lies_over).collect();
        let before = std::mem::replace(&mut self.state().overlaps, overlaps.clone());
        for overlap in overlaps.iter().filter(|overlap| !before.contains(overlap)) {
            tracing::warn!("{overlap}");
        }
        let own: Vec<Served> = {
            let state = self.state();
            std::iter::once(Served::from(&self.bridge)).chain(state.own.values().map(Served::from)).collect()
        };
        let own = own.iter().filter(|network| network.link.link.parent().is_none()).flat_map(named);
        Ok(outermost(own.chain(host.into_iter().map(|(subnet, device)| (subnet, format!("interface {device}"))))))
    }

    /// Returns warnings about assignments that this node cannot fully apply, shown when a container is created.
    pub(super) fn shortcomings(&self) -> Vec<String> {
        let (assigned, left_out, others) = {
            let state = self.state();
            let others: Vec<String> = state.overlaps.iter().chain(&state.denied).cloned().collect();
            (state.assigned.clone(), state.left_out.clone(), others)
        };
        let crowded = assigned.endpoints.values().filter(|endpoint| endpoint.backends.len() > MAX_BACKENDS);
        let crowded = crowded.map(|endpoint| {
            format!(
                "service {} has {} tasks, but load balancers support at most {MAX_BACKENDS}: the remaining tasks receive no connections",
                endpoint.name,
                endpoint.backends.len()
            )
        });
        left_out.values().cloned().chain(others).chain(crowded).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn managers_are_told_of_few_subnets_and_of_private_ones_first() {
        let subnet = |text: &str| text.parse::<IpSubnet>().unwrap();
        let public = (1..=255).map(|n| (IpSubnet::new([8, n, 0, 0].into(), 16).unwrap(), "device eth1".to_owned()));
        let own = [("10.4.0.7/32", "device eth0"), ("10.4.0.0/24", "device eth0"), ("172.30.0.0/16", "network bridge")];
        let all = public.chain(own.map(|(text, holder)| (subnet(text), holder.to_owned())));
        let told = outermost(all);
        assert_eq!(told.len(), MOST);
        assert_eq!(told[&subnet("10.4.0.0/24")], "device eth0");
        assert!(told.contains_key(&subnet("172.30.0.0/16")) && !told.contains_key(&subnet("10.4.0.7/32")));
    }
}
