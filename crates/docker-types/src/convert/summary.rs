//! Helpers that describe a container's state, networks and ports in Docker's terms, for both `inspect` and container
//! lists.

use api::node::Container;
use api::types::network_mode::Mode;
use api::types::{ContainerPhase, ContainerStatus, Health, PortSpec, Protocol};

/// Returns Docker's name for the state of a container, such as `running`.
pub fn state(status: &ContainerStatus) -> &'static str {
    match status.phase() {
        ContainerPhase::Created => "created",
        ContainerPhase::Running => "running",
        ContainerPhase::Paused => "paused",
        ContainerPhase::Restarting => "restarting",
        ContainerPhase::Exited => "exited",
        ContainerPhase::Removing => "removing",
        ContainerPhase::Dead => "dead",
    }
}

/// Returns Docker's name for the health status, or an empty string if there is no health check.
pub fn health(status: &ContainerStatus) -> &'static str {
    match status.health() {
        Health::None => "",
        // Docker's clients reject an unknown status, and some restart an unhealthy container.
        Health::Starting | Health::Unready => "starting",
        Health::Healthy => "healthy",
        Health::Unhealthy => "unhealthy",
    }
}

/// Returns the phase of a container's lifecycle.
pub fn phase(container: &Container) -> ContainerPhase {
    container.status.as_ref().map_or(ContainerPhase::Created, ContainerStatus::phase)
}

/// Returns whether the container is running, paused or waiting to be restarted.
pub fn is_up(container: &Container) -> bool {
    matches!(phase(container), ContainerPhase::Running | ContainerPhase::Paused | ContainerPhase::Restarting)
}

/// Returns `host` or `none` if the container uses that network mode. Docker lists both modes as networks, although the
/// container has no address on them.
pub fn addressless_network(container: &Container) -> Option<&'static str> {
    match container.network.as_ref()?.mode.as_ref()? {
        Mode::Host(_) => Some("host"),
        Mode::None(_) => Some("none"),
        _ => None,
    }
}

/// Returns whether the container has ever been started. The start time alone can be lost with a dead shim.
pub fn has_started(container: &Container) -> bool {
    container.status.as_ref().is_some_and(|status| status.started_at != 0 || status.finished_at != 0)
}

/// Returns the protocol name of a port: `tcp`, `udp` or `sctp`.
pub fn protocol(port: &PortSpec) -> &'static str {
    match port.protocol() {
        Protocol::Tcp => "tcp",
        Protocol::Udp => "udp",
        Protocol::Sctp => "sctp",
    }
}

/// Returns the host addresses that a port is published on, as Docker lists them.
///
/// Without an explicit host IP, returns the wildcard address of each IP version over which the port is reachable. A TCP
/// port is always reachable over IPv6. Other protocols are reachable over IPv6 only if the container has an IPv6
/// address.
pub fn host_addresses(container: &Container, port: &PortSpec) -> Vec<String> {
    if let Some(ip) = &port.host_ip {
        return vec![ip.clone()];
    }
    let has = |v6: bool| {
        let addresses = container.attachments.iter().flat_map(|attachment| &attachment.addresses);
        addresses.into_iter().any(|address| address.contains(':') == v6)
    };
    let four = (has(false) || !has(true)).then(|| "0.0.0.0".into());
    let six = (has(true) || port.protocol() == Protocol::Tcp).then(|| "::".into());
    four.into_iter().chain(six).collect()
}

/// Returns the ports that a container exposes, such as `80/tcp`, whether or not they are published.
pub fn exposed(container: &Container) -> Vec<String> {
    container.spec.as_ref().map(|spec| spec.exposed.clone()).unwrap_or_default()
}
