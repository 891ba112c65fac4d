//! Ports of the host for standalone containers.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use model::{PortSpec, Protocol, addresses_clash};

use super::plan::{ports_clash, service_ports};
use super::{Networks, allocated};
use crate::{Error, Result};

/// Ports for those that ask for any: Linux' usual range for that (ip_local_port_range).
const FREE_PORTS: std::ops::RangeInclusive<u16> = 32_768..=60_999;

impl Networks {
    /// The ports that each service has on this node, by its name.
    pub fn of_services(&self) -> BTreeMap<String, Vec<PortSpec>> {
        let state = self.state();
        let mut all: BTreeMap<String, Vec<PortSpec>> = BTreeMap::new();
        for (service, port) in service_ports(&state.assigned, &state.active, self.node) {
            all.entry(service.name.clone()).or_default().push(port.clone());
        }
        all
    }

    /// Chooses a port for each that names none; `held` are the other containers'.
    ///
    /// # Errors
    /// [`Error::NoFreePort`], and [`Error::PortAllocated`] where two are one port of the host.
    pub fn choose_ports<'a>(
        &self,
        ports: &mut [PortSpec],
        held: impl Iterator<Item = &'a PortSpec> + Clone,
    ) -> Result<()> {
        let mut taken: Vec<PortSpec> = self.of_services().into_values().flatten().collect();
        taken.extend(ports.iter().filter(|port| port.published.is_some()).cloned());
        for port in ports.iter_mut().filter(|port| port.published.is_none()) {
            let mut is_taken = vec![false; 1 << u16::BITS];
            for number in numbers_in_the_way(port, held.clone()).chain(numbers_in_the_way(port, taken.iter())) {
                is_taken[usize::from(number)] = true;
            }
            let candidate = |number| PortSpec { published: Some(number), ..port.clone() };
            let free = |number: &u16| !is_taken[usize::from(*number)] && can_bind(&candidate(*number));
            let range = port.choose_from.map_or(FREE_PORTS, |range| range.first..=range.last);
            let (first, last) = (*range.start(), *range.end());
            let (target, protocol) = (port.target, port.protocol);
            let number = range.into_iter().find(free).ok_or(Error::NoFreePort { first, last, target, protocol })?;
            port.published = Some(number);
            taken.push(port.clone());
        }
        check_own(ports)
    }
}

/// The numbers that a port cannot have beside these others.
fn numbers_in_the_way<'a>(port: &PortSpec, others: impl Iterator<Item = &'a PortSpec>) -> impl Iterator<Item = u16> {
    let rivals = others.filter(|other| other.protocol == port.protocol && addresses_clash(other.host_ip, port.host_ip));
    rivals.filter_map(|other| other.published)
}

/// A port of the host leads to one of a container's; that one may be named twice.
fn check_own(ports: &[PortSpec]) -> Result<()> {
    let mut seen: BTreeMap<(Protocol, Option<u16>), Vec<&PortSpec>> = BTreeMap::new();
    for port in ports {
        let same = seen.entry((port.protocol, port.published)).or_default();
        if let Some(other) = same.iter().find(|other| **other != port && ports_clash(port, other)) {
            return Err(allocated(port, format!("port {} of the same container", other.target)));
        }
        same.push(port);
    }
    Ok(())
}

/// Whether nobody else on the host has it.
fn can_bind(port: &PortSpec) -> bool {
    let address =
        SocketAddr::new(port.host_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port.published.unwrap_or(0));
    match port.protocol {
        Protocol::Tcp => TcpListener::bind(address).is_ok(),
        Protocol::Udp => UdpSocket::bind(address).is_ok(),
        Protocol::Sctp => net::netd::can_bind(port.protocol, address).is_ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_free_on_another_address_and_for_another_protocol() {
        let port = |protocol, address: &str, number| PortSpec {
            protocol,
            host_ip: address.parse().ok(),
            published: Some(number),
            ..PortSpec::default()
        };
        let (tcp, udp) = (Protocol::Tcp, Protocol::Udp);
        let others = [port(tcp, "", 1), port(udp, "", 2), port(tcp, "127.0.0.1", 3), port(tcp, "127.0.0.2", 4)];
        let numbers = |address| numbers_in_the_way(&port(tcp, address, 0), others.iter()).collect::<Vec<_>>();
        assert_eq!((numbers(""), numbers("127.0.0.1")), (vec![1, 3, 4], vec![1, 3]));
    }

    #[test]
    fn a_port_of_the_host_leads_to_one_of_a_containers() {
        let port = |address: &str, target| PortSpec {
            host_ip: address.parse().ok(),
            published: Some(8080),
            target,
            ..PortSpec::default()
        };
        for sound in [
            [port("", 80), port("", 80)],
            [port("0.0.0.0", 80), port("::", 81)],
            [port("127.0.0.1", 80), port("127.0.0.2", 81)],
        ] {
            check_own(&sound).unwrap();
        }
        for twice in [[port("", 80), port("", 81)], [port("0.0.0.0", 80), port("127.0.0.1", 80)]] {
            let error = check_own(&twice).unwrap_err().to_string();
            assert!(error.ends_with("port is already allocated to port 80 of the same container"), "{error}");
        }
    }
}
