//! Keeps a confined service from waiting for a port that the host uses, and taking it during a restart.
//!
//! Addresses are ignored, because a port on `::` receives the `localhost` clients of a server on 127.0.0.1.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use model::grants::command;
use model::{PortRange, PortSpec, Protocol, ServiceEndpoint, ServiceId};
use net::netd::ServerSocket;
use sys::fs::{Durability, write_atomic};

use super::host_ports::FailedPorts;
use super::plan::service_ports;
use super::state::{Ports, State, ungranted};

/// How long a UDP socket must keep an ephemeral port to count as a server, such as WireGuard. The socket of a DNS
/// lookup looks the same.
const UDP_SERVER_AGE: Duration = Duration::from_secs(20);

/// Reads the closed ports. A damaged file must not stop the node, which closes the ports again while they are in use.
pub fn load(path: &Path) -> Ports {
    let read = || -> io::Result<Ports> { Ok(serde_json::from_slice(&std::fs::read(path)?)?) };
    read().unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::error!(path = %path.display(), %error, "failed to read the ports that are closed to deployers");
        }
        Ports::new()
    })
}

/// Stores the closed ports, and returns whether that succeeded.
pub fn save(path: &Path, ports: &Ports) -> bool {
    let write = || -> io::Result<()> { write_atomic(path, &serde_json::to_vec(ports)?, 0o600, Durability::Synced) };
    let Err(error) = write() else { return true };
    tracing::error!(path = %path.display(), %error, "failed to store the ports that are closed to deployers");
    false
}

impl State {
    /// Returns the open ports that confined services want on this node without a grant.
    pub fn ungranted_ports(&self) -> Ports {
        let ports = service_ports(&self.permitted, &self.sandboxes, self.node);
        ports.filter_map(|(service, port)| ungranted(service, port)).collect()
    }

    /// Closes those `wanted` ports that are `served` on the host, or that a standalone container or a project
    /// publishes. Returns whether there were any.
    pub fn close_used_ports(&mut self, wanted: &Ports, mut served: Ports) -> bool {
        let containers = self.sandboxes.values().filter(|it| !it.is_balanced && it.confined_to.is_none());
        served.extend(containers.flat_map(|it| &it.ports).filter_map(|port| Some((port.protocol, port.published?))));
        if wanted.is_disjoint(&served) {
            return false;
        }

        self.closed_ports.extend(wanted.intersection(&served).copied());
        self.refresh_permitted();
        true
    }

    /// Returns the services that want a closed port on this node, each with the reason.
    pub fn closed_port_conflicts(&self) -> BTreeMap<ServiceId, String> {
        let conflict = |(service, port): (&ServiceEndpoint, &PortSpec)| {
            let (protocol, number) = ungranted(service, port).filter(|port| self.closed_ports.contains(port))?;
            let grant = command(service.confined_to()?, "port", &number.to_string());
            let reason = format!(
                "port {number}/{protocol} is closed to deployers because the node found it in use; choose another \
                 port, or ask an admin to run `{grant}`"
            );
            Some((service.service, reason))
        };
        service_ports(&self.assigned, &self.sandboxes, self.node).filter_map(conflict).collect()
    }
}

/// Finds the host's servers on wanted ports. Listing the host's sockets is too slow for every pass.
#[derive(Default)]
pub struct ServerSearch {
    /// The wanted ports that had no server.
    free: Ports,
    /// When each server socket was first seen.
    first_seen: BTreeMap<ServerSocket, Instant>,
}

impl ServerSearch {
    /// Forgets the ports that netd does not hold, and returns whether a `wanted` port may have a server.
    pub fn refresh(&mut self, wanted: &Ports, withheld: &FailedPorts) -> bool {
        self.free.retain(|port| wanted.contains(port));
        for reservation in withheld.keys() {
            self.free.remove(&(reservation.protocol, reservation.port));
        }
        self.free != *wanted
    }

    /// Records the host's `sockets`, and returns the ports that have a server.
    pub fn record(&mut self, wanted: &Ports, sockets: &BTreeSet<ServerSocket>, now: Instant) -> Ports {
        self.first_seen.retain(|socket, _| sockets.contains(socket));
        self.free.clone_from(wanted);

        let mut served = Ports::new();
        for socket in sockets {
            let age = now.duration_since(*self.first_seen.entry(*socket).or_insert(now));
            let may_be_client = socket.protocol == Protocol::Udp && socket.port >= PortRange::EPHEMERAL.first;
            self.free.remove(&(socket.protocol, socket.port));
            if !may_be_client || age >= UDP_SERVER_AGE {
                served.insert((socket.protocol, socket.port));
            }
        }
        served
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::confinement::CONFINED_LABEL;
    use model::{Assignments, ContainerId, EndpointMode, NodeId, PublishMode};

    use super::super::inputs::Sandbox;
    use super::super::tests::{endpoint, port, sandbox};
    use super::*;

    #[test]
    fn port_of_a_container_stays_closed_to_confined_services_without_a_grant() {
        let node = NodeId::from_random(1);
        let assigned = |service: &ServiceEndpoint| Assignments {
            endpoints: [(service.service, service.clone())].into(),
            ..Assignments::default()
        };

        for mode in [PublishMode::Ingress, PublishMode::Host] {
            let admins = endpoint(EndpointMode::Vip, vec![port(5432, mode), port(8080, mode)]);
            let confined =
                ServiceEndpoint { labels: [(CONFINED_LABEL.into(), "shop".into())].into(), ..admins.clone() };
            let granted = ServiceEndpoint { granted_ports: vec![PortRange::single(5432)], ..confined.clone() };
            let mut state = State::new(node, assigned(&confined), BTreeMap::new(), Ports::new());
            let wanted = state.ungranted_ports();
            assert!(!state.close_used_ports(&wanted, Ports::new()));

            let ports = vec![PortSpec { host_ip: "127.0.0.1".parse().ok(), ..port(5432, mode) }];
            state.sandboxes.insert(ContainerId::from_random([1; 32]), Sandbox { ports, ..sandbox("db", &[]) }.into());
            assert!(state.close_used_ports(&wanted, Ports::new()));
            state.sandboxes.clear();

            for (service, closed) in [(admins, 0_usize), (granted, 0), (confined, 1)] {
                state.assign(node, Arc::new(assigned(&service)));
                assert_eq!(state.permitted.endpoints[&service.service].ports, service.ports[closed..]);
                assert_eq!(state.closed_port_conflicts().len(), closed);
            }
        }
    }

    #[test]
    fn udp_socket_on_an_ephemeral_port_is_a_server_only_if_it_stays() {
        let wanted = Ports::from([(Protocol::Udp, 51_820)]);
        let sockets = |inode| BTreeSet::from([ServerSocket { protocol: Protocol::Udp, port: 51_820, inode }]);
        let start = Instant::now();
        let mut search = ServerSearch::default();

        assert!(search.record(&wanted, &sockets(1), start).is_empty());
        assert!(search.record(&wanted, &sockets(2), start + UDP_SERVER_AGE).is_empty());
        assert!(search.refresh(&wanted, &FailedPorts::new()));
        assert_eq!(search.record(&wanted, &sockets(2), start + UDP_SERVER_AGE * 2), wanted);
    }
}
