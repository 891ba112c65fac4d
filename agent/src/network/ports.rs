//! Host port allocation for containers that publish their own ports.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use model::{PortRange, PortSpec, Protocol, addresses_conflict};

use super::plan::service_ports;
use super::{NetworkController, port_allocated_error};
use crate::{Error, Result};

impl NetworkController {
    /// Returns the ports that each service publishes on this node, by service name.
    pub fn ports_by_service(&self) -> BTreeMap<String, Vec<PortSpec>> {
        let state = self.state.lock();
        let mut all: BTreeMap<String, Vec<PortSpec>> = BTreeMap::new();
        for (service, port) in service_ports(&state.permitted, &state.sandboxes, state.node) {
            all.entry(service.name.clone()).or_default().push(port.clone());
        }
        all
    }

    /// Allocates a host port for each port that has none, and reallocates automatically chosen ports that are now in
    /// use. `used` lists the ports of running containers. `kept` lists those of stopped containers, which are reused
    /// last.
    ///
    /// # Errors
    /// Returns [`Error::NoFreePort`] if the range is exhausted, or [`Error::PortAllocated`] if two entries use the same
    /// host port.
    pub fn choose_ports<'a>(
        &self,
        ports: &mut [PortSpec],
        used: impl Iterator<Item = &'a PortSpec> + Clone,
        kept: impl Iterator<Item = &'a PortSpec> + Clone,
    ) -> Result<()> {
        let service_bound: Vec<PortSpec> = self.ports_by_service().into_values().flatten().collect();
        for at in 0..ports.len() {
            let port = &ports[at];
            if port.published.is_some() && port.choose_from.is_none() {
                continue;
            }

            let own = ports[..at].iter().chain(&ports[at + 1..]).chain(&service_bound);
            let mut numbers = vec![PortUsage::Free; 1 << u16::BITS];
            conflicting_numbers(port, kept.clone())
                .for_each(|number| numbers[usize::from(number)] = PortUsage::Stopped);
            for number in conflicting_numbers(port, used.clone()).chain(conflicting_numbers(port, own)) {
                numbers[usize::from(number)] = PortUsage::Used;
            }

            let range = port.choose_from.unwrap_or(PortRange::EPHEMERAL);
            let PortRange { first, last } = range;
            let target = port.target;
            let protocol = port.protocol;
            let is_free = |number| can_bind(&PortSpec { published: Some(number), ..port.clone() });
            let number = choose(range, port.published, |number| numbers[usize::from(number)], is_free);
            ports[at].published = Some(number.ok_or(Error::NoFreePort { first, last, target, protocol })?);
            ports[at].choose_from = Some(range);
        }
        check_duplicates(ports)
    }
}

/// How containers and services use a host port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortUsage {
    Free,
    /// Last used by a container that is now stopped.
    Stopped,
    Used,
}

/// Chooses the previous port if it is not in use, else the lowest free port, else the lowest port of a stopped
/// container. Only ports that pass `is_free` are considered.
fn choose(
    range: PortRange,
    before: Option<u16>,
    of: impl Fn(u16) -> PortUsage,
    is_free: impl Fn(u16) -> bool,
) -> Option<u16> {
    let of = &of;
    let all = |wanted| (range.first..=range.last).filter(move |number| of(*number) == wanted);
    let before = before.filter(|number| of(*number) != PortUsage::Used);
    before.into_iter().chain(all(PortUsage::Free)).chain(all(PortUsage::Stopped)).find(|number| is_free(*number))
}

/// Returns the host ports in `others` that would conflict with `port`.
fn conflicting_numbers<'a>(port: &PortSpec, others: impl Iterator<Item = &'a PortSpec>) -> impl Iterator<Item = u16> {
    let conflicting =
        others.filter(|other| other.protocol == port.protocol && addresses_conflict(other.host_ip, port.host_ip));
    conflicting.filter_map(|other| other.published)
}

/// Checks that each host port maps to only one port of the container. Identical duplicates are allowed.
fn check_duplicates(ports: &[PortSpec]) -> Result<()> {
    let mut seen: BTreeMap<(Protocol, Option<u16>), Vec<&PortSpec>> = BTreeMap::new();
    for port in ports {
        let same = seen.entry((port.protocol, port.published)).or_default();
        if let Some(other) = same.iter().find(|other| **other != port && port.conflicts_with(other)) {
            return Err(port_allocated_error(port, format!("port {} of the same container", other.target)));
        }
        same.push(port);
    }
    Ok(())
}

/// Returns whether the port is not bound by another process on the host.
fn can_bind(port: &PortSpec) -> bool {
    let address =
        SocketAddr::new(port.host_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port.published.unwrap_or(0));
    try_bind(address, port.protocol).is_ok()
}

/// Tests whether a port is free by binding and immediately releasing it. For TCP, listening also detects sockets that
/// allow port sharing.
pub(crate) fn try_bind(address: SocketAddr, protocol: Protocol) -> std::io::Result<()> {
    match protocol {
        Protocol::Tcp => TcpListener::bind(address).map(drop),
        Protocol::Udp => UdpSocket::bind(address).map(drop),
        Protocol::Sctp => net::netd::can_bind(protocol, address),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_is_free_on_other_address_or_protocol() {
        let port = |protocol, address: &str, number| PortSpec {
            protocol,
            host_ip: address.parse().ok(),
            published: Some(number),
            ..PortSpec::default()
        };
        let tcp = Protocol::Tcp;
        let udp = Protocol::Udp;
        let others = [port(tcp, "", 1), port(udp, "", 2), port(tcp, "127.0.0.1", 3), port(tcp, "127.0.0.2", 4)];
        let numbers = |address| conflicting_numbers(&port(tcp, address, 0), others.iter()).collect::<Vec<_>>();
        assert_eq!((numbers(""), numbers("127.0.0.1")), (vec![1, 3, 4], vec![1, 3]));
    }

    #[test]
    fn host_port_maps_to_one_container_port() {
        let port = |address: &str, target| PortSpec {
            host_ip: address.parse().ok(),
            published: Some(8080),
            target,
            ..PortSpec::default()
        };

        for valid in [
            [port("", 80), port("", 80)],
            [port("0.0.0.0", 80), port("::", 81)],
            [port("127.0.0.1", 80), port("127.0.0.2", 81)],
        ] {
            check_duplicates(&valid).unwrap();
        }

        for twice in [[port("", 80), port("", 81)], [port("0.0.0.0", 80), port("127.0.0.1", 80)]] {
            let error = check_duplicates(&twice).unwrap_err().to_string();
            assert!(error.ends_with("port is already allocated to port 80 of the same container"), "{error}");
        }
    }

    #[test]
    fn previous_port_is_preferred_and_ports_of_stopped_containers_are_used_last() {
        let of = |before, used: &[u16], kept: &[u16]| {
            let of = |number| match (used.contains(&number), kept.contains(&number)) {
                (true, _) => PortUsage::Used,
                (_, true) => PortUsage::Stopped,
                _ => PortUsage::Free,
            };
            choose(PortRange { first: 1, last: 4 }, before, of, |number| number != 4)
        };
        assert_eq!(
            (of(Some(3), &[], &[3]), of(Some(3), &[3], &[]), of(Some(4), &[], &[])),
            (Some(3), Some(1), Some(1))
        );
        assert_eq!((of(None, &[1], &[2]), of(None, &[1], &[2, 3, 9])), (Some(3), Some(2)));
        assert_eq!(of(None, &[1, 2, 3], &[4, 9]), None);
    }
}
