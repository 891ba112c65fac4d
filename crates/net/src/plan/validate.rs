//! Validates a plan before it is applied.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::net::IpAddr;

use model::{ContainerId, NetworkId, Protocol};

use super::{AttachmentPlan, Family, MAX_BACKENDS, NetworkPlan, NodePlan, PortPlan};
use crate::Error;

/// The owner of an address, for error messages. It is formatted lazily, because every plan change validates all
/// addresses.
#[derive(Clone, Copy)]
enum Owner<'a> {
    Gateway(&'a NetworkPlan),
    Container(&'a AttachmentPlan),
    Vip(IpAddr),
}

impl Display for Owner<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gateway(network) => write!(f, "the gateway of network {}", network.name),
            Self::Container(attachment) => write!(f, "container {}", attachment.container.short()),
            Self::Vip(address) => write!(f, "virtual IP {address}"),
        }
    }
}

fn conflict(what: String, first: Owner<'_>, second: Owner<'_>) -> Error {
    Error::Conflict { what, first: first.to_string(), second: second.to_string() }
}

impl NodePlan {
    /// Checks that the plan can be applied. The error names the first invalid item.
    pub fn validate(&self) -> Result<(), Error> {
        self.check().map_err(|rejection| rejection.error)
    }

    /// Validates the plan and identifies the invalid item. If two items conflict, the later one is rejected.
    pub(super) fn check(&self) -> Result<(), Box<Rejection>> {
        self.check_networks()?;
        self.check_addresses()?;
        for attachment in &self.attachments {
            attachment.validate().map_err(|error| PlanItem::from_attachment(attachment).reject(error))?;
        }
        self.check_devices()?;
        self.check_vips()?;
        self.check_ports()
    }

    fn check_networks(&self) -> Result<(), Box<Rejection>> {
        for (index, network) in self.networks.iter().enumerate() {
            network.validate().map_err(|error| PlanItem::Network(network.id).reject(error))?;
            for other in self.networks.iter().take(index) {
                let shared =
                    network.subnets.iter().find(|entry| other.subnets.iter().any(|o| o.subnet.overlaps(&entry.subnet)));
                let bridge = network.custom_bridge_name().filter(|name| other.custom_bridge_name() == Some(name));
                let what = shared
                    .map(|entry| format!("subnet {}", entry.subnet))
                    .or_else(|| bridge.map(|name| format!("bridge name {name}")))
                    .or_else(|| (other.id == network.id).then(|| network.id.to_string()));

                if let Some(what) = what {
                    return Err(PlanItem::Network(network.id).reject(Error::Conflict {
                        what,
                        first: format!("network {}", other.name),
                        second: format!("network {}", network.name),
                    }));
                }
            }
        }
        Ok(())
    }

    /// Checks that every address has exactly one owner: a gateway, an attachment or a VIP.
    fn check_addresses(&self) -> Result<(), Box<Rejection>> {
        let mut owners = BTreeMap::new();
        let mut claim = |address: IpAddr, owner| match owners.insert(address, owner) {
            Some(first) => Err(conflict(format!("address {address}"), first, owner)),
            None => Ok(()),
        };
        for network in &self.networks {
            for entry in &network.subnets {
                let claimed = claim(entry.gateway, Owner::Gateway(network));
                claimed.map_err(|error| PlanItem::Network(network.id).reject(error))?;
            }
        }

        for attachment in &self.attachments {
            let what = Owner::Container(attachment);
            let reject = |error| PlanItem::from_attachment(attachment).reject(error);
            let unknown = || Error::UnknownNetwork { what: what.to_string(), network: attachment.network };
            let network = self.network(attachment.network).ok_or_else(unknown).map_err(reject)?;
            for &address in &attachment.addresses {
                check_usable(address, network, what).and_then(|()| claim(address, what)).map_err(reject)?;
            }
        }

        for vip in &self.vips {
            let what = Owner::Vip(vip.address);
            let reject = |error| PlanItem::Vip(vip.address).reject(error);
            let unknown = || Error::UnknownNetwork { what: what.to_string(), network: vip.network };
            let network = self.network(vip.network).ok_or_else(unknown).map_err(reject)?;
            check_usable(vip.address, network, what).and_then(|()| claim(vip.address, what)).map_err(reject)?;
        }
        Ok(())
    }

    fn check_devices(&self) -> Result<(), Box<Rejection>> {
        let mut inside = BTreeSet::new();
        let mut outside = BTreeMap::new();
        for attachment in &self.attachments {
            let container = Owner::Container(attachment);
            if !inside.insert((attachment.container, &attachment.interface)) {
                let what = format!("interface {} of {container}", attachment.interface);
                let error = Error::Conflict { what, first: "one network".into(), second: "another network".into() };
                return Err(PlanItem::from_attachment(attachment).reject(error));
            }
            if let Some(first) = outside.insert(self.device(attachment), container) {
                let error = conflict(format!("device {}", self.device(attachment)), first, container);
                return Err(PlanItem::from_attachment(attachment).reject(error));
            }
        }
        Ok(())
    }

    fn check_vips(&self) -> Result<(), Box<Rejection>> {
        for vip in &self.vips {
            let what = Owner::Vip(vip.address);
            let reject = |error| PlanItem::Vip(vip.address).reject(error);
            check_backend_count(what, vip.backends.len()).map_err(reject)?;
            vip.ports.iter().try_for_each(|port| check_backend_count(what, port.backends.len())).map_err(reject)?;

            if let Some(network) = self.network(vip.network) {
                let of_ports = vip.ports.iter().flat_map(|port| &port.backends).map(|backend| backend.ip());
                for backend in vip.backends.iter().copied().chain(of_ports) {
                    check_usable(backend, network, format_args!("a backend of {what}")).map_err(reject)?;
                    if Family::of(backend) != Family::of(vip.address) {
                        return Err(reject(Error::FamilyMismatch { what: what.to_string(), address: backend }));
                    }
                }
            }
        }
        Ok(())
    }

    fn check_ports(&self) -> Result<(), Box<Rejection>> {
        let mut seen = BTreeSet::new();
        for port in &self.ports {
            let what = format!("published port {}/{}", port.published, port.protocol);
            let reject = |error| PlanItem::from_port(port).reject(error);
            if port.published == 0 || port.backends.iter().any(|b| b.port() == 0) {
                return Err(reject(Error::PortZero));
            }

            check_backend_count(&what, port.backends.len()).map_err(reject)?;
            for family in Family::ALL.into_iter().filter(|family| port.serves_family(*family)) {
                if !seen.insert((family, port.protocol, port.published, port.host_address())) {
                    let error = Error::Conflict { what, first: "one service".into(), second: "another service".into() };
                    return Err(reject(error));
                }
            }
        }
        self.check_targets()
    }

    /// Checks that every backend of a published port is in one of the plan's networks or on another node.
    fn check_targets(&self) -> Result<(), Box<Rejection>> {
        let subnets = self.networks.iter().flat_map(|network| &network.subnets);
        let inside = |address: IpAddr| subnets.clone().any(|entry| entry.subnet.contains(address));
        let is_remote =
            |address: &IpAddr| self.ingress().is_some_and(|(_, ingress)| ingress.remote_backends.contains_key(address));
        let stray = |port: &PortPlan| port.backends.iter().map(|b| b.ip()).find(|ip| !inside(*ip) && !is_remote(ip));

        for port in &self.ports {
            if let Some(address) = stray(port) {
                let what = format!("published port {}/{}", port.published, port.protocol);
                return Err(PlanItem::from_port(port).reject(Error::BackendOutsideNetworks { what, address }));
            }
        }
        Ok(())
    }
}

impl NetworkPlan {
    /// Rejects two subnets of the same family on a network that the host routes, and a gateway outside its subnet.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        for (index, entry) in self.subnets.iter().enumerate() {
            let is_same = |other: &&super::SubnetPlan| other.subnet.is_ipv4() == entry.subnet.is_ipv4();
            if let Some(other) = self.subnets.iter().take(index).find(is_same).filter(|_| self.is_host_routed()) {
                let first = other.subnet.to_string();
                let second = entry.subnet.to_string();
                return Err(Error::Conflict { what: format!("network {}", self.name), first, second });
            }
            check_usable(entry.gateway, self, Owner::Gateway(self))?;
        }
        Ok(())
    }
}

impl AttachmentPlan {
    /// Rejects two addresses of the same family, and invalid interface names, sysctls and link-local addresses.
    pub(crate) fn validate(&self) -> Result<(), Error> {
        for family in Family::ALL {
            let mut of_family = self.addresses.iter().filter(|address| Family::of(**address) == family);
            if let (Some(first), Some(second)) = (of_family.next(), of_family.next()) {
                let what = format!("container {}", self.container.short());
                return Err(Error::Conflict { what, first: first.to_string(), second: second.to_string() });
            }
        }

        let name = &self.interface;
        if !model::is_valid_interface_name(name) {
            return Err(Error::InterfaceName { name: name.chars().take(80).collect() });
        }

        let mut sysctls = self.sysctls.iter().map(|(key, value)| model::check_endpoint_sysctl(key, value));
        let mut addresses = self.link_local.iter().map(|address| model::check_link_local(*address));
        if let Some(error) = sysctls.find_map(Result::err).or_else(|| addresses.find_map(Result::err)) {
            return Err(Error::Endpoint { container: self.container.short(), reason: error.to_string() });
        }
        Ok(())
    }
}

fn check_backend_count(what: impl Display, count: usize) -> Result<(), Error> {
    if count > MAX_BACKENDS {
        return Err(Error::TooManyBackends { what: what.to_string(), count, limit: MAX_BACKENDS });
    }
    Ok(())
}

/// Checks that `address` is in one of the network's subnets.
///
/// The subnet's first and last addresses are reserved, unless it has at most two addresses.
pub(super) fn check_usable(address: IpAddr, network: &NetworkPlan, what: impl Display) -> Result<(), Error> {
    let family = Family::of(address);
    let Some(subnet) = network.subnet_of(address).or_else(|| network.subnet(family)).map(|entry| entry.subnet) else {
        return Err(Error::FamilyMismatch { what: what.to_string(), address });
    };
    if subnet.is_usable(address) {
        Ok(())
    } else {
        Err(Error::AddressOutsideSubnet { address, what: what.to_string(), subnet })
    }
}

/// Identifies one item of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlanItem {
    /// A network, including its attachments and VIPs.
    Network(NetworkId),
    /// The attachment of a container to a network.
    Attachment(ContainerId, NetworkId),
    Vip(IpAddr),
    /// A published port and its host address. `None` means all addresses.
    Port(Protocol, u16, Option<IpAddr>),
}

/// A plan item that cannot be applied, with the reason.
#[derive(Debug)]
pub struct Rejection {
    pub item: PlanItem,
    pub error: Error,
}
