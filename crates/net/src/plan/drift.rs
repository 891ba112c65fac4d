//! Detects changes that other programs made to this node's kernel objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Family, NodeKey, Observed};

/// The kind of object that was changed outside Orca.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DriftKind {
    /// A network interface.
    Device,
    /// An address of an interface.
    Address,
    Route,
    /// A policy routing rule.
    Rule,
    /// An nftables table.
    Filter,
    /// A sysctl.
    Sysctl,
    /// The DNS records and published ports that netd holds.
    Names,
    /// A peer of the kernel's WireGuard interface.
    Peer,
}

impl DriftKind {
    pub const ALL: [Self; 8] =
        [Self::Device, Self::Address, Self::Route, Self::Rule, Self::Filter, Self::Sysctl, Self::Names, Self::Peer];

    /// Returns the kind as a lowercase word.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Device => "device",
            Self::Address => "address",
            Self::Route => "route",
            Self::Rule => "rule",
            Self::Filter => "filter",
            Self::Sysctl => "setting",
            Self::Names => "names",
            Self::Peer => "peer",
        }
    }
}

/// One difference between the state that this node applied and the kernel's current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Drift {
    pub kind: DriftKind,
    /// A description of the object and how it changed.
    pub message: String,
}

impl fmt::Display for Drift {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl Observed {
    /// Returns the objects that are in both states, for example those that were applied earlier and are still desired.
    #[must_use]
    pub fn intersection(&self, other: &Self) -> Self {
        Self {
            devices: intersect_sets(&self.devices, &other.devices),
            aliased: intersect_sets(&self.aliased, &other.aliased),
            loopback: intersect_sets(&self.loopback, &other.loopback),
            subnets: intersect_maps(&self.subnets, &other.subnets),
            remote_routes: intersect_maps(&self.remote_routes, &other.remote_routes),
            mark_rules: intersect_sets(&self.mark_rules, &other.mark_rules),
            mark_routes: intersect_sets(&self.mark_routes, &other.mark_routes),
            address_devices: intersect_maps(&self.address_devices, &other.address_devices),
            bridge_ports: intersect_maps(&self.bridge_ports, &other.bridge_ports),
            bridge_routes: intersect_maps(&self.bridge_routes, &other.bridge_routes),
            down: intersect_sets(&self.down, &other.down),
        }
    }
}

fn intersect_sets<T: Ord + Clone>(one: &BTreeSet<T>, other: &BTreeSet<T>) -> BTreeSet<T> {
    one.intersection(other).cloned().collect()
}

fn intersect_maps<K: Ord + Clone, V: PartialEq + Clone>(
    one: &BTreeMap<K, V>,
    other: &BTreeMap<K, V>,
) -> BTreeMap<K, V> {
    let is_same = |(key, value): &(&K, &V)| other.get(key) == Some(value);
    one.iter().filter(is_same).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Returns the objects that this node applied and that are now missing or changed in `found`.
///
/// Objects that disappeared as a result of another reported change are omitted. Extra objects are ignored: they are
/// harmless, or the next plan removes them.
pub fn drift(key: &NodeKey, applied: &Observed, found: &Observed) -> Vec<Drift> {
    let mut all = Vec::new();
    let mut report = |kind, message: String| all.push(Drift { kind, message });
    let missing: BTreeSet<&String> =
        applied.devices.difference(&found.devices).chain(applied.aliased.difference(&found.aliased)).collect();
    missing.iter().for_each(|device| report(DriftKind::Device, format!("device {device} is missing")));
    let is_ours = |device: &&String| applied.devices.contains(*device) || applied.aliased.contains(*device);
    let down: BTreeSet<&String> = found.down.iter().filter(is_ours).collect();
    down.iter().for_each(|device| report(DriftKind::Device, format!("device {device} is down")));
    let is_up = |device: &String| !missing.contains(device) && !down.contains(device);

    let addresses: BTreeSet<_> = applied.loopback.difference(&found.loopback).collect();
    addresses
        .iter()
        .for_each(|address| report(DriftKind::Address, format!("address {address} of device lo is missing")));
    for (subnet, source) in &applied.subnets {
        if found.subnets.get(subnet) != Some(source) && !addresses.contains(source) {
            report(DriftKind::Route, format!("the local route to {subnet} is missing"));
        }
    }
    for (prefix, source) in &applied.remote_routes {
        let is_side_effect = addresses.contains(source) || !is_up(&key.mesh_device());
        if found.remote_routes.get(prefix) != Some(source) && !is_side_effect {
            report(DriftKind::Route, format!("the route to {prefix} on another node is missing"));
        }
    }
    for (address, device) in applied.address_devices.iter().filter(|(_, device)| is_up(device)) {
        // The kernel deletes a route when its source address is removed.
        let is_side_effect = addresses.iter().any(|lost| Family::of(**lost) == Family::of(*address));
        if found.address_devices.get(address) != Some(device) && !is_side_effect {
            report(DriftKind::Route, format!("address {address} is no longer routed or assigned to device {device}"));
        }
    }
    for (port, bridge) in applied.bridge_ports.iter().filter(|(port, bridge)| is_up(port) && is_up(bridge)) {
        if found.bridge_ports.get(port) != Some(bridge) {
            report(DriftKind::Device, format!("device {port} is no longer attached to bridge {bridge}"));
        }
    }
    for (subnet, bridge) in applied.bridge_routes.iter().filter(|(_, bridge)| is_up(bridge)) {
        let has_address = || found.address_devices.iter().any(|(at, device)| device == bridge && subnet.contains(*at));
        if found.bridge_routes.get(subnet) != Some(bridge) && has_address() {
            report(DriftKind::Route, format!("the route to {subnet} through bridge {bridge} is missing"));
        }
    }
    if is_up(&key.ingress_device()) {
        for (family, zone) in applied.mark_routes.difference(&found.mark_routes) {
            let family_name = if *family == Family::V4 { "IPv4" } else { "IPv6" };
            report(
                DriftKind::Rule,
                format!("{family_name} packets with mark {:#x} are no longer routed to their node", zone.mark()),
            );
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::fixtures;

    fn drift_messages(applied: &Observed, change: impl FnOnce(&mut Observed)) -> Vec<String> {
        let mut found = applied.clone();
        change(&mut found);
        drift(&fixtures::plan().node_key, applied, &found).iter().map(ToString::to_string).collect()
    }

    fn ip(text: &str) -> std::net::IpAddr {
        text.parse().unwrap()
    }

    fn subnet(text: &str) -> model::IpSubnet {
        text.parse().unwrap()
    }

    #[test]
    fn each_missing_kernel_object_is_reported_once_as_drift() {
        let plan = fixtures::ingress_plan();
        let applied = Observed::from_plan(&plan, &BTreeSet::new());
        let device = plan.device(&plan.attachments[0]);
        assert_eq!(drift_messages(&applied, |_| {}), [""; 0]);
        assert_eq!(
            drift_messages(&applied, |found| {
                found.devices.remove(&device);
                found.address_devices.retain(|_, at| *at != device);
            }),
            [format!("device {device} is missing")],
            "the device's routes must not be reported separately"
        );
        assert_eq!(
            drift_messages(&applied, |found| {
                found.down.insert(device.clone());
                found.address_devices.retain(|_, at| *at != device);
            }),
            [format!("device {device} is down")]
        );
        assert_eq!(
            drift_messages(&applied, |found| {
                found.address_devices.remove(&ip("10.1.0.5"));
            }),
            [format!("address 10.1.0.5 is no longer routed or assigned to device {device}")]
        );
        assert_eq!(
            drift_messages(&applied, |found| {
                found.loopback.remove(&ip("10.1.0.1"));
                found.subnets.remove(&subnet("10.1.0.0/24"));
                found.remote_routes.retain(|prefix, _| !prefix.is_ipv4());
            }),
            ["address 10.1.0.1 of device lo is missing"]
        );
        assert_eq!(
            drift_messages(&applied, |found| {
                let _ = found.remote_routes.remove(&subnet("10.1.0.64/26"));
            }),
            ["the route to 10.1.0.64/26 on another node is missing"]
        );

        let mark = |found: &mut Observed| found.mark_routes.pop_first();
        assert_eq!(
            drift_messages(&applied, |found| {
                let _ = mark(found);
            })
            .len(),
            1
        );
        assert_eq!(
            drift_messages(&applied, |found| {
                found.devices.insert("o2iaz4pstranger".into());
            }),
            [""; 0]
        );
    }

    #[test]
    fn objects_removed_from_the_plan_are_not_drift() {
        let plan = fixtures::plan();
        let applied = Observed::from_plan(&plan, &BTreeSet::new());
        let mut next = plan.clone();
        next.attachments.pop();
        let still = applied.intersection(&Observed::from_plan(&next, &BTreeSet::new()));
        let found = Observed::from_plan(&next, &BTreeSet::new());
        assert_eq!(drift(&plan.node_key, &still, &found), []);
        assert!(!drift(&plan.node_key, &applied, &found).is_empty());
    }
}
