//! Keeps traffic away from a task until it listens.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use model::{EndpointMode, Protocol, ServiceEndpoint, TaskStatus};

use crate::revisions;

/// How long a task that need not listen is waited for. It then gets traffic anyway, as in Swarm.
pub const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The most ports that a status message lists.
const NAMED_PORTS_MAX: usize = 5;

/// The wait for a run to listen.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct ListenWait {
    /// The monotonic time at which the run gets traffic anyway. `None` if it must listen.
    pub deadline: Option<Duration>,
    /// What the node has found instead: other ports, or a failed TLS handshake.
    pub diagnosis: Option<String>,
}

/// Returns the target ports of which a task of this revision must open one: the TCP ports, or else the UDP ports.
///
/// A service without a VIP has none. Its name resolves only to serving tasks, and a task may need the name to start.
pub fn awaited_ports(service: &ServiceEndpoint, spec_version: u64) -> Option<(Protocol, BTreeSet<u16>)> {
    [Protocol::Tcp, Protocol::Udp].into_iter().find_map(|protocol| {
        let ports = revisions::ports(service, spec_version).iter().filter(|port| port.protocol == protocol);
        let targets: BTreeSet<u16> = ports.map(|port| port.target).collect();
        (service.mode == EndpointMode::Vip && !targets.is_empty()).then_some((protocol, targets))
    })
}

/// Returns whether a task of this revision must open one of its [`awaited_ports`] before it serves. A client's UDP
/// socket looks like a server's, and some servers open theirs on demand, so only TCP is tested.
pub fn must_open_port(service: &ServiceEndpoint, spec_version: u64) -> bool {
    service.route_state.port_test == Some(spec_version)
        && awaited_ports(service, spec_version).is_some_and(|(protocol, _)| protocol == Protocol::Tcp)
}

/// Describes the wait for a container to listen on `ports`, which `conjunction` joins, and where it `listens` instead.
pub fn listen_message(ports: &BTreeSet<u16>, conjunction: &str, listens: &BTreeSet<SocketAddr>) -> String {
    let addresses = Vec::from_iter(ports.iter().take(NAMED_PORTS_MAX).map(|port| format!("0.0.0.0:{port}")));
    let target = if addresses.is_empty() { "its target port".into() } else { addresses.join(conjunction) };
    let message = format!("waiting for the container to listen on {target}");
    if listens.is_empty() {
        return message;
    }

    let found = Vec::from_iter(listens.iter().take(NAMED_PORTS_MAX).map(SocketAddr::to_string));
    format!("{message}{}{}", TaskStatus::LISTENS_ELSEWHERE, found.join(", "))
}
