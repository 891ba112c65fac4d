//! Keeps traffic away from a task without a health check until it listens on a published port (ADR 59).

use std::collections::BTreeSet;
use std::time::Duration;

use model::{EndpointMode, Health, Protocol, ServiceEndpoint};

use super::{ContainerState, StateMachine};
use crate::clock::Now;

/// How long a task may take to listen. It then gets traffic anyway, because it may never listen on a published port.
pub const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the target ports of which a task of `service` must open one: the TCP ports, or else the UDP ports.
/// The targets of routes count as published TCP ports.
///
/// A service without a VIP has none. Its name resolves only to serving tasks, and a task may need the name to start.
pub fn awaited_ports(service: &ServiceEndpoint) -> Option<(Protocol, BTreeSet<u16>)> {
    [Protocol::Tcp, Protocol::Udp].into_iter().find_map(|protocol| {
        let ports = service.ports.iter().filter(|port| port.protocol == protocol);
        let routed = service.route_targets().into_iter().filter(|_| protocol == Protocol::Tcp);
        let targets: BTreeSet<u16> = ports.map(|port| port.target).chain(routed).collect();
        (service.mode == EndpointMode::Vip && !targets.is_empty()).then_some((protocol, targets))
    })
}

impl StateMachine {
    /// Makes the run whose `Started` event comes next wait for a `Listening` event, for at most [`LISTEN_TIMEOUT`].
    /// Returns `false` if the container has a health check, which decides instead.
    pub fn await_listener(&mut self, now: Now) -> bool {
        self.listen_deadline = self.policy.health.is_none().then_some(now.monotonic + LISTEN_TIMEOUT);
        self.listen_deadline.is_some()
    }

    /// Returns whether the container is running, but gets no traffic because it does not listen yet.
    pub fn is_awaiting_listener(&self) -> bool {
        self.listen_deadline.is_some() && matches!(self.state, ContainerState::Running { .. })
    }

    /// Returns the health to report to the managers. It is also `Starting` while the task does not listen yet.
    pub fn task_health(&self) -> Health {
        if self.is_awaiting_listener() { Health::Starting } else { self.health() }
    }
}
