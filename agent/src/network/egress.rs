//! The node's addresses and the ports of deployers, which limit registry requests.

use std::io;
use std::net::{IpAddr, SocketAddr};

use http_client::guard::NodeNetwork;
use model::confinement::CONFINED_LABEL;
use model::{PortSpec, Protocol, ServiceEndpoint, addresses_conflict};
use net::netd::Reservation;

use super::NetworkController;
use super::host_ports::FailedPorts;
use super::inputs::Inputs;
use super::plan::service_ports;
use super::resolved::ResolvedNetwork;

impl NodeNetwork for NetworkController {
    fn is_internal(&self, address: IpAddr) -> io::Result<bool> {
        if self.with_inputs(|inputs| is_container_address(inputs, address)) {
            return Ok(true);
        }
        Ok(net::netlink::local_addresses().map_err(io::Error::other)?.contains(&address))
    }

    fn is_confined_port(&self, address: SocketAddr) -> bool {
        let withheld = self.status.borrow().withheld_ports.clone();
        self.with_inputs(|inputs| has_confined_port(inputs, &withheld, address) || has_confined_route(inputs, address))
    }
}

/// Returns whether the host routes `address` to containers. The subnet of a macvlan or ipvlan network is the LAN's.
fn is_container_address(inputs: &Inputs<'_>, address: IpAddr) -> bool {
    let assigned = inputs.assigned.networks.values().map(ResolvedNetwork::from);
    let local = inputs.local.values().map(ResolvedNetwork::from);

    assigned
        .chain(local)
        .chain([inputs.bridge.clone()])
        .filter(|network| network.link.link.parent().is_none())
        .any(|network| network.subnets.iter().any(|subnet| subnet.contains(address)))
}

fn is_confined(service: &ServiceEndpoint) -> bool {
    service.labels.contains_key(CONFINED_LABEL)
}

/// Returns whether a confined container or service holds the TCP port. A request for a port that a host process or
/// another container holds does not count, or a deployer could block a real registry.
fn has_confined_port(inputs: &Inputs<'_>, withheld: &FailedPorts, address: SocketAddr) -> bool {
    let receives = |port: &PortSpec| {
        let reservation = Reservation { protocol: port.protocol, port: address.port(), host_ip: port.host_ip };
        port.protocol == Protocol::Tcp
            && port.published == Some(address.port())
            && addresses_conflict(port.host_ip, Some(address.ip()))
            && !withheld.contains_key(&reservation)
    };

    match inputs.sandboxes.values().find(|sandbox| sandbox.ready && sandbox.ports.iter().any(receives)) {
        Some(sandbox) => sandbox.confined_to.is_some(),
        None => service_ports(inputs.assigned, inputs.sandboxes, inputs.node)
            .any(|(service, port)| receives(port) && is_confined(service)),
    }
}

/// Returns whether the port is the HTTP proxy's, and a confined service has a route for `localhost`.
fn has_confined_route(inputs: &Inputs<'_>, address: SocketAddr) -> bool {
    let ports = &inputs.assigned.proxy_ports;
    let services = inputs.assigned.endpoints.values().filter(|service| is_confined(service));

    [ports.http, ports.https].contains(&address.port())
        && services.flat_map(|service| &service.routes).any(|route| route.host == "localhost")
}

#[cfg(test)]
mod tests {
    use model::{EndpointMode, PublishMode};

    use super::super::inputs::Sandbox;
    use super::super::tests::{endpoint, port, sandbox, with_inputs};
    use super::*;

    #[test]
    fn container_addresses_and_vips_are_internal() {
        with_inputs(endpoint(EndpointMode::Vip, vec![]), sandbox("tool", &[(1, 70)]), |inputs| {
            for (address, expected) in [("10.1.0.2", true), ("10.200.0.9", true), ("10.3.0.2", false)] {
                assert_eq!(is_container_address(inputs, address.parse().unwrap()), expected, "{address}");
            }
        });
    }

    #[test]
    fn port_is_confined_only_while_a_deployer_holds_it() {
        let ports = vec![port(5000, PublishMode::Ingress)];
        let admins = endpoint(EndpointMode::Vip, ports.clone());
        let mut deployers = admins.clone();
        deployers.labels.insert(CONFINED_LABEL.into(), "shop".into());

        let other = || sandbox("tool", &[(1, 70)]);
        let holder = |is_confined: bool| Sandbox {
            ports: ports.clone(),
            confined_to: is_confined.then(|| "shop".into()),
            ..other()
        };
        let free = FailedPorts::new();
        let reservation = Reservation { protocol: Protocol::Tcp, port: 5000, host_ip: None };
        let in_use = FailedPorts::from([(reservation, "in use".to_owned())]);
        let check = |service: &ServiceEndpoint, container: Sandbox, withheld: &FailedPorts| {
            let address = SocketAddr::from(([127, 0, 0, 1], 5000));
            with_inputs(service.clone(), container, |inputs| has_confined_port(inputs, withheld, address))
        };

        assert!(check(&deployers, other(), &free));
        assert!(check(&admins, holder(true), &free));
        assert!(!check(&admins, other(), &free));
        assert!(!check(&deployers, other(), &in_use));
        assert!(!check(&deployers, holder(false), &free));
    }
}
