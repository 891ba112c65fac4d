//! Formats the PORTS column.

use api::node::Container;
use api::types::PortSpec;
use docker_types::convert::summary::{exposed, host_addresses, is_up, protocol};

use super::human::bracketed;

/// A range of consecutive ports that have the same numbers in the container and on the host. If `address` is empty, the
/// ports are not published.
struct PortRange {
    first: u32,
    last: u32,
    address: String,
    protocol: String,
}

impl std::fmt::Display for PortRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { first, last, address, protocol } = self;
        let range = if first == last { first.to_string() } else { format!("{first}-{last}") };
        match address.as_str() {
            "" => write!(f, "{range}/{protocol}"),
            address => write!(f, "{}:{range}->{range}/{protocol}", bracketed(address)),
        }
    }
}

/// Formats the PORTS column, such as `0.0.0.0:8080->80/tcp, [::]:8080->80/tcp`. Returns an empty string unless the
/// container is up.
///
/// The order is Docker's: first the ranges, in the order in which they end, then the ports that are published under a
/// different number.
pub fn ports(container: &Container) -> String {
    if !is_up(container) {
        return String::new();
    }

    let mut ended = Vec::new();
    let mut open = Vec::<PortRange>::new();
    let mut others = Vec::new();
    for (target, address, published, protocol) in sorted_ports(container) {
        if !address.is_empty() && published != target {
            others.push(format!("{}:{published}->{target}/{protocol}", bracketed(&address)));
            continue;
        }
        let same = open.iter_mut().find(|range| range.address == address && range.protocol == protocol);
        let next = PortRange { first: target, last: target, address, protocol };
        match same {
            Some(range) if range.last + 1 == target => range.last = target,
            Some(range) => ended.push(std::mem::replace(range, next)),
            None => open.push(next),
        }
    }

    let ranges = ended.iter().chain(&open).map(ToString::to_string);
    ranges.chain(others).collect::<Vec<_>>().join(", ")
}

/// Returns sorted tuples of container port, host address (empty if not published), host port and protocol.
fn sorted_ports(container: &Container) -> Vec<(u32, String, u32, String)> {
    let of = |port: &PortSpec| {
        let addresses = port.published.map_or_else(|| vec![String::new()], |_| host_addresses(container, port));
        let target = port.target;
        let published = port.published.unwrap_or(0);
        let protocol = protocol(port).to_owned();
        addresses.into_iter().map(move |address| (target, address, published, protocol.clone()))
    };

    let mut all: Vec<_> = container.ports.iter().flat_map(of).collect();
    for text in exposed(container) {
        let Some((port, protocol)) = text.split_once('/') else { continue };
        let Ok(port) = port.parse() else { continue };
        if !all.iter().any(|(target, _, _, of)| (*target, of.as_str()) == (port, protocol)) {
            all.push((port, String::new(), 0, protocol.to_owned()));
        }
    }

    all.sort();
    all
}

#[cfg(test)]
mod tests {
    use api::types::{ContainerPhase, ContainerSpec, ContainerStatus, Protocol};

    use super::*;

    #[test]
    fn port_ranges_are_collapsed_like_docker() {
        let port = |published, target, protocol: Protocol| PortSpec {
            published: Some(published),
            target,
            protocol: protocol.into(),
            host_ip: Some("127.0.0.1".into()),
            ..PortSpec::default()
        };

        let mut published: Vec<PortSpec> =
            [8001, 8000, 8003, 8002, 9000].map(|number| port(number, number, Protocol::Tcp)).into();
        published.extend([port(8080, 80, Protocol::Tcp), port(8000, 8000, Protocol::Udp)]);
        published.push(PortSpec { target: 8001, published: Some(8001), ..PortSpec::default() });
        let exposed = ["7000/tcp", "7001/tcp", "80/tcp", "53/udp"].map(String::from).to_vec();
        let container = Container {
            ports: published,
            spec: Some(ContainerSpec { exposed, ..ContainerSpec::default() }),
            status: Some(ContainerStatus { phase: ContainerPhase::Running.into(), ..ContainerStatus::default() }),
            ..Container::default()
        };

        let expected = "127.0.0.1:8000-8003->8000-8003/tcp, 53/udp, 7000-7001/tcp, 127.0.0.1:9000->9000/tcp, 127.0.0.1:8000->8000/udp, \
                        0.0.0.0:8001->8001/tcp, [::]:8001->8001/tcp, 127.0.0.1:8080->80/tcp";
        assert_eq!(ports(&container), expected);
    }
}
