//! The properties of interfaces that traffic depends on, and that udev, network managers and sysctl files can change.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{Drift, DriftKind};

/// A property of one interface. A sysctl counts with its effective value, which also depends on `conf.all`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LinkProperty {
    Mac([u8; 6]),
    /// The MTU in bytes. A larger one is accepted, because netd raises it to measure a path.
    Mtu(u32),
    Forwards,
    /// Reverse-path filtering is off or loose.
    AcceptsAnySource,
    RoutesLoopback,
    /// The host answers ARP requests for the addresses of its other interfaces.
    AnswersArp,
    IgnoresRouterAdvertisements,
    Address(IpAddr),
    /// A permanent neighbour entry.
    Neighbour(IpAddr),
    /// A route to one address.
    Route(IpAddr),
}

/// The properties of interfaces, by interface name.
pub type LinkProperties = BTreeMap<String, BTreeSet<LinkProperty>>;

impl LinkProperty {
    fn is_in(self, found: &BTreeSet<Self>) -> bool {
        match self {
            Self::Mtu(_) => found.range(self..=Self::Mtu(u32::MAX)).next().is_some(),
            _ => found.contains(&self),
        }
    }

    fn describe_loss(self, device: &str) -> Drift {
        let sysctl = |what: &str| (DriftKind::Sysctl, format!("a sysctl makes device {device} {what}"));
        let (kind, message) = match self {
            Self::Mac(_) => (DriftKind::Device, format!("device {device} has another MAC address")),
            Self::Mtu(bytes) => (DriftKind::Device, format!("device {device} has an MTU below {bytes}")),
            Self::Forwards => sysctl("forward no packets (forwarding)"),
            Self::AcceptsAnySource => sysctl("drop the packets of clients (rp_filter)"),
            Self::RoutesLoopback => sysctl("drop replies to 127.0.0.1 (route_localnet)"),
            Self::AnswersArp => sysctl("ignore its container's ARP requests (arp_ignore)"),
            Self::IgnoresRouterAdvertisements => sysctl("accept router advertisements (accept_ra)"),
            Self::Address(at) => (DriftKind::Address, format!("address {at} of device {device} is missing")),
            Self::Neighbour(at) => (DriftKind::Device, format!("neighbour {at} of device {device} is missing")),
            Self::Route(to) => (DriftKind::Route, format!("the route to {to} through device {device} is missing")),
        };
        Drift { kind, message }
    }
}

/// Returns the first lost property of each interface, by interface name. Skips interfaces that are not in `found`.
pub fn lost_properties(needed: &LinkProperties, found: &LinkProperties) -> BTreeMap<String, Drift> {
    let first_loss = |(device, needed): (&String, &BTreeSet<LinkProperty>)| {
        let found = found.get(device)?;
        let lost = needed.iter().find(|property| !property.is_in(found))?;
        Some((device.clone(), lost.describe_loss(device)))
    };
    needed.iter().filter_map(first_loss).collect()
}

#[cfg(test)]
mod tests {
    use super::LinkProperty::*;
    use super::*;

    fn losses(found: &[LinkProperty]) -> Vec<String> {
        let needed = [("mesh".to_owned(), [Mtu(1420), Forwards].into()), ("gone".to_owned(), [Forwards].into())];
        let found = [("mesh".to_owned(), found.iter().copied().collect())];
        lost_properties(&needed.into(), &found.into()).into_values().map(|drift| drift.message).collect()
    }

    #[test]
    fn each_existing_interface_reports_its_first_loss() {
        assert_eq!(losses(&[Mtu(1420), Forwards, AnswersArp]), [""; 0]);
        assert_eq!(losses(&[Mtu(9000), Forwards]), [""; 0]);
        assert_eq!(losses(&[Mtu(1280)]), ["device mesh has an MTU below 1420"]);
        assert_eq!(losses(&[Mtu(1420)]), ["a sysctl makes device mesh forward no packets (forwarding)"]);
    }
}
