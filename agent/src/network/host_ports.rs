//! Keeps published ports away from ports that host processes use. Pure.
//!
//! nftables translates a packet before it reaches a socket, so a port gets rules only if netd has reserved it.

use std::collections::BTreeMap;

use model::{PortSpec, ServiceEndpoint, ServiceId};
use net::netd::Reservation;
use net::plan::{NodePlan, is_public};

use super::inputs::Inputs;
use super::plan::service_ports;

/// The reservations that netd could not make, each with the reason.
pub type FailedPorts = BTreeMap<Reservation, String>;

/// Returns why `port` is unavailable. A UDP or SCTP port on all addresses also needs its separate IPv6 reservation.
fn failure(failed: &FailedPorts, port: Reservation) -> Option<&String> {
    let on_ipv6 = Reservation { host_ip: port.host_ip.or(Some(std::net::Ipv6Addr::UNSPECIFIED.into())), ..port };
    failed.get(&port).or_else(|| failed.get(&on_ipv6))
}

/// Removes the ports that could not be reserved from `plan`.
pub fn withhold(plan: &mut NodePlan, failed: &FailedPorts) {
    plan.ports.retain(|port| failure(failed, port.into()).is_none());
}

/// Returns the services that cannot publish a port on this node, each with the reason.
pub fn conflicts(inputs: &Inputs<'_>, failed: &FailedPorts) -> BTreeMap<ServiceId, String> {
    let conflict = |(service, port): (&ServiceEndpoint, &PortSpec)| {
        let port = Reservation { protocol: port.protocol, port: port.published?, host_ip: port.host_ip };
        Some((service.service, failure(failed, port)?.clone()))
    };
    service_ports(inputs.assigned, inputs.sandboxes, inputs.node).filter_map(conflict).collect()
}

/// Returns the services that publish a port to other machines on this node.
pub fn public_services(inputs: &Inputs<'_>) -> Vec<ServiceId> {
    let ports = service_ports(inputs.assigned, inputs.sandboxes, inputs.node);
    ports.filter(|(_, port)| is_public(port.host_ip)).map(|(service, _)| service.service).collect()
}

#[cfg(test)]
mod tests {
    use model::{EndpointMode, Protocol, PublishMode};

    use super::super::plan::plan;
    use super::super::tests::{endpoint, port, sandbox, with_inputs};
    use super::*;

    #[test]
    fn only_the_port_that_a_host_process_uses_is_withheld() {
        let tcp = port(53, PublishMode::Ingress);
        let ports = vec![PortSpec { protocol: Protocol::Udp, ..tcp.clone() }, tcp];
        with_inputs(endpoint(EndpointMode::Vip, ports), sandbox("tool", &[(1, 70)]), |inputs| {
            for host_ip in [None, "::".parse().ok()] {
                let failed = [(Reservation { protocol: Protocol::Udp, port: 53, host_ip }, "in use".to_owned())].into();
                let mut plan = plan(inputs);
                withhold(&mut plan, &failed);
                assert_eq!(plan.ports.iter().map(|port| port.protocol).collect::<Vec<_>>(), [Protocol::Tcp]);
                assert_eq!(conflicts(inputs, &failed)[&ServiceId::from_random(1)], "in use");
            }
        });
    }
}
