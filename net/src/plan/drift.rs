//! Detects changes that other programs made to this node's kernel objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Family, NodeKey, Observed};

/// The kind of object that was changed outside Orca.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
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
    Setting,
    /// The DNS records and published ports that netd holds.
    Names,
    /// A peer of the kernel's WireGuard interface.
    Peer,
}

impl Part {
    pub const ALL: [Self; 8] =
        [Self::Device, Self::Address, Self::Route, Self::Rule, Self::Filter, Self::Setting, Self::Names, Self::Peer];

    /// Returns the kind as a lowercase word.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Device => "device",
            Self::Address => "address",
            Self::Route => "route",
            Self::Rule => "rule",
            Self::Filter => "filter",
            Self::Setting => "setting",
            Self::Names => "names",
            Self::Peer => "peer",
        }
    }
}

/// One difference between the state that this node applied and the kernel's current state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    pub part: Part,
    /// A description of the object and how it changed.
    pub what: String,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

impl Observed {
    /// Returns the objects that are in both states, for example those that were applied earlier and are still desired.
    #[must_use]
    pub fn common(&self, other: &Self) -> Self {
        Self {
            devices: both(&self.devices, &other.devices),
            marked: both(&self.marked, &other.marked),
            loopback: both(&self.loopback, &other.loopback),
            subnets: both_of(&self.subnets, &other.subnets),
            foreign: both_of(&self.foreign, &other.foreign),
            ways: both(&self.ways, &other.ways),
            led: both(&self.led, &other.led),
            at: both_of(&self.at, &other.at),
            ports: both_of(&self.ports, &other.ports),
            down: both(&self.down, &other.down),
        }
    }
}

fn both<T: Ord + Clone>(one: &BTreeSet<T>, other: &BTreeSet<T>) -> BTreeSet<T> {
    one.intersection(other).cloned().collect()
}

fn both_of<K: Ord + Clone, V: PartialEq + Clone>(one: &BTreeMap<K, V>, other: &BTreeMap<K, V>) -> BTreeMap<K, V> {
    let is_same = |(key, value): &(&K, &V)| other.get(key) == Some(value);
    one.iter().filter(is_same).map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Returns the objects that this node applied and that are now missing or changed in `found`.
///
/// Objects that disappeared as a result of another reported change are omitted. Extra objects are ignored: they are
/// harmless, or the next plan removes them.
pub fn drift(key: &NodeKey, left: &Observed, found: &Observed) -> Vec<Difference> {
    let mut all = Vec::new();
    let mut note = |part, what: String| all.push(Difference { part, what });
    let gone: BTreeSet<&String> =
        left.devices.difference(&found.devices).chain(left.marked.difference(&found.marked)).collect();
    gone.iter().for_each(|device| note(Part::Device, format!("device {device} is missing")));
    let is_ours = |device: &&String| left.devices.contains(*device) || left.marked.contains(*device);
    let off: BTreeSet<&String> = found.down.iter().filter(is_ours).collect();
    off.iter().for_each(|device| note(Part::Device, format!("device {device} is down")));
    let is_there = |device: &String| !gone.contains(device) && !off.contains(device);

    let addresses: BTreeSet<_> = left.loopback.difference(&found.loopback).collect();
    addresses.iter().for_each(|address| note(Part::Address, format!("address {address} of device lo is missing")));
    for (subnet, source) in &left.subnets {
        if found.subnets.get(subnet) != Some(source) && !addresses.contains(source) {
            note(Part::Route, format!("the local route to {subnet} is missing"));
        }
    }
    for (prefix, source) in &left.foreign {
        let went_along = addresses.contains(source) || !is_there(&key.mesh());
        if found.foreign.get(prefix) != Some(source) && !went_along {
            note(Part::Route, format!("the route to {prefix} on another node is missing"));
        }
    }
    for (address, device) in left.at.iter().filter(|(_, device)| is_there(device)) {
        // The kernel deletes a route when its source address is removed.
        let went_along = addresses.iter().any(|lost| Family::of(**lost) == Family::of(*address));
        if found.at.get(address) != Some(device) && !went_along {
            note(Part::Route, format!("address {address} is no longer routed or assigned to device {device}"));
        }
    }
    for (port, bridge) in left.ports.iter().filter(|(port, bridge)| is_there(port) && is_there(bridge)) {
        if found.ports.get(port) != Some(bridge) {
            note(Part::Device, format!("device {port} is no longer attached to bridge {bridge}"));
        }
    }
    if is_there(&key.ingress()) {
        for (family, zone) in left.led.difference(&found.led) {
            let word = if *family == Family::V4 { "IPv4" } else { "IPv6" };
            note(Part::Rule, format!("{word} packets with mark {:#x} are no longer routed to their node", zone.mark()));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::sample;

    fn words(left: &Observed, change: impl FnOnce(&mut Observed)) -> Vec<String> {
        let mut found = left.clone();
        change(&mut found);
        drift(&sample::plan().node_key, left, &found).iter().map(ToString::to_string).collect()
    }

    fn ip(text: &str) -> std::net::IpAddr {
        text.parse().unwrap()
    }

    fn subnet(text: &str) -> model::IpSubnet {
        text.parse().unwrap()
    }

    #[test]
    fn each_loss_is_named_once() {
        let plan = sample::crossing_plan();
        let left = Observed::of(&plan, &BTreeSet::new());
        let device = plan.device(&plan.attachments[0]);
        assert_eq!(words(&left, |_| {}), [""; 0]);
        assert_eq!(
            words(&left, |found| {
                found.devices.remove(&device);
                found.at.retain(|_, at| *at != device);
            }),
            [format!("device {device} is missing")],
            "the device's routes must not be reported separately"
        );
        assert_eq!(
            words(&left, |found| {
                found.down.insert(device.clone());
                found.at.retain(|_, at| *at != device);
            }),
            [format!("device {device} is down")]
        );
        assert_eq!(
            words(&left, |found| {
                found.at.remove(&ip("10.1.0.5"));
            }),
            [format!("address 10.1.0.5 is no longer routed or assigned to device {device}")]
        );
        assert_eq!(
            words(&left, |found| {
                found.loopback.remove(&ip("10.1.0.1"));
                found.subnets.remove(&subnet("10.1.0.0/24"));
                found.foreign.retain(|prefix, _| !prefix.is_ipv4());
            }),
            ["address 10.1.0.1 of device lo is missing"]
        );
        assert_eq!(
            words(&left, |found| {
                let _ = found.foreign.remove(&subnet("10.1.0.64/26"));
            }),
            ["the route to 10.1.0.64/26 on another node is missing"]
        );
        let mark = |found: &mut Observed| found.led.pop_first();
        assert_eq!(
            words(&left, |found| {
                let _ = mark(found);
            })
            .len(),
            1
        );
        assert_eq!(
            words(&left, |found| {
                found.devices.insert("o2iaz4pstranger".into());
            }),
            [""; 0]
        );
    }

    #[test]
    fn what_is_no_longer_wanted_is_not_missed() {
        let plan = sample::plan();
        let left = Observed::of(&plan, &BTreeSet::new());
        let mut next = plan.clone();
        next.attachments.pop();
        let still = left.common(&Observed::of(&next, &BTreeSet::new()));
        let found = Observed::of(&next, &BTreeSet::new());
        assert_eq!(drift(&plan.node_key, &still, &found), []);
        assert!(!drift(&plan.node_key, &left, &found).is_empty());
    }
}
