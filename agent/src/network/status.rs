//! The status that the apply loop publishes, and the methods that request a pass, wait for it and read its warnings.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, NetworkId, PortSpec, ServiceId};
use net::netd::Reservation;
use net::nft::ForwardPolicy;
use net::plan::is_public;

use super::NetworkController;
use super::host_ports::FailedPorts;
use crate::{Error, Result};

/// The state of the node's network, as published by the apply loop.
#[derive(Debug, Clone, Default)]
pub(super) struct NetworkStatus {
    /// The result of the latest completed pass. The other fields may already come from the pass in progress.
    pub applied: ApplyResult,
    /// Networks that cannot be created on this node, each with the reason.
    pub excluded: Arc<BTreeMap<NetworkId, String>>,
    /// Messages about other items that were dropped from the plan.
    pub rejected: Vec<String>,
    /// The ports that have no rules because they could not be reserved.
    pub withheld_ports: FailedPorts,
    /// The services that publish those ports, each with the reason.
    pub port_conflicts: BTreeMap<ServiceId, String>,
    /// How other programs' firewall rules treat forwarded packets.
    pub forward_policy: ForwardPolicy,
    /// The reason the mesh is down, if it should be up.
    pub mesh_failure: Option<String>,
}

impl NetworkStatus {
    /// Returns why the host's firewall lets this node publish no port to other machines, with the remedy.
    pub fn port_refusal(&self) -> Option<String> {
        self.forward_policy.forward_rules.conflict().map(|conflict| format!("{conflict}; {}", conflict.remedy()))
    }
}

/// The result of the latest apply pass.
#[derive(Debug, Clone, Default)]
pub struct ApplyResult {
    /// Sequence number of the latest request that this pass covers.
    pub(super) request: u64,
    /// The error, if the entire pass failed.
    pub(super) fatal_error: Option<String>,
    /// The reason why pasta is not running, if the node needs it.
    pub(super) uplink_error: Option<String>,
    /// Error messages for individual containers.
    pub(super) containers: BTreeMap<ContainerId, String>,
    /// Ports that could not be reserved because another process on the host uses them.
    pub(super) ports: FailedPorts,
    /// The reason why no port is published to other machines.
    pub(super) port_refusal: Option<String>,
}

impl ApplyResult {
    /// Returns the error, if any, that affects the container `id` or its published `ports`.
    pub fn check_container(&self, id: ContainerId, ports: &[PortSpec]) -> Result<()> {
        if let Some(reason) = &self.fatal_error {
            return Err(Error::Port(format!("cannot set up the node's network: {reason}")));
        }
        if let Some(reason) = self.containers.get(&id).or(self.uplink_error.as_ref()) {
            return Err(Error::Port(reason.clone()));
        }

        if let Some(reason) = self.port_refusal.as_ref().filter(|_| ports.iter().any(|port| is_public(port.host_ip))) {
            return Err(Error::Port(format!("cannot publish a port: {reason}")));
        }

        let ours = |reservation: &Reservation| {
            ports.iter().any(|port| port.protocol == reservation.protocol && port.published == Some(reservation.port))
        };
        match self.ports.iter().find(|(reservation, _)| ours(reservation)) {
            Some((_, message)) => Err(Error::Port(message.clone())),
            None => Ok(()),
        }
    }
}

impl NetworkController {
    /// Requests another apply pass and returns the request's sequence number.
    pub(super) fn request_apply(&self) -> u64 {
        self.apply_requests.send_modify(|request| *request += 1);
        *self.apply_requests.borrow()
    }

    /// Sets the TCP addresses on which the daemon listens, so that their ports are closed to containers.
    pub fn set_daemon_addresses(&self, addresses: impl Iterator<Item = SocketAddr>) {
        let ports = addresses.filter(|address| !address.ip().is_loopback()).map(|address| address.port()).collect();
        let mut state = self.state.lock();
        let has_changed = std::mem::replace(&mut state.daemon_ports, ports) != state.daemon_ports;
        drop(state);
        // A node that has never had a container has no rules to update.
        if has_changed && self.last_request() > 0 {
            self.request_apply();
        }
    }

    /// Requests an apply pass and waits for its result.
    pub(super) async fn apply_now(&self) -> ApplyResult {
        let mut status = self.status.subscribe();
        let request = self.request_apply();
        match status.wait_for(|status| status.applied.request >= request).await {
            Ok(status) => status.applied.clone(),
            // The apply loop exited because the agent is shutting down.
            Err(_) => ApplyResult { fatal_error: Some("the daemon is shutting down".into()), ..ApplyResult::default() },
        }
    }

    /// Returns the services that cannot publish a port on this node, each with the reason.
    pub fn port_conflicts(&self) -> BTreeMap<ServiceId, String> {
        self.status.borrow().port_conflicts.clone()
    }

    /// Waits until [`Self::port_conflicts`] differs from `known`.
    pub async fn port_conflicts_changed(&self, known: &BTreeMap<ServiceId, String>) {
        // The channel cannot close, because `self` holds its sender.
        let _ = self.status.subscribe().wait_for(|status| status.port_conflicts != *known).await;
    }

    /// Returns the sequence number of the latest apply request.
    pub fn last_request(&self) -> u64 {
        *self.apply_requests.borrow()
    }

    /// Waits until `request` or a later request has been applied to the kernel and netd.
    ///
    /// # Errors
    /// Returns [`Error::Session`] if the agent shuts down first.
    pub async fn wait_applied(&self, request: u64) -> Result<()> {
        let mut status = self.status.subscribe();
        let done =
            status.wait_for(|status| status.applied.request >= request && status.applied.fatal_error.is_none()).await;
        done.map(|_| ()).map_err(|_| Error::Session("the agent is shutting down".into()))
    }

    /// Returns the error that made the latest apply pass fail as a whole.
    pub fn fatal_error(&self) -> Option<String> {
        self.status.borrow().applied.fatal_error.clone()
    }

    /// Waits until the latest request has been attempted, successfully or not, or until `timeout` elapses.
    pub async fn wait_attempted(&self, timeout: Duration) {
        let mut status = self.status.subscribe();
        let request = self.last_request();
        let _ = tokio::time::timeout(timeout, status.wait_for(|status| status.applied.request >= request)).await;
    }

    /// Returns the network warnings to show when a container is created. Includes warnings about published ports if
    /// `publishes` is true.
    ///
    /// Waits for the first apply pass, because that pass examines the host's firewall.
    pub async fn creation_warnings(&self, publishes: bool) -> Vec<String> {
        if self.status.borrow().applied.request == 0 {
            self.apply_now().await;
        }
        self.warnings().into_iter().chain(self.port_warning().filter(|_| publishes)).collect()
    }

    /// Returns warnings about conditions that limit container connectivity, shown when a container is created.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.connectivity_warnings().into_iter().chain(self.assignment_warnings()).collect()
    }

    /// Returns warnings about blocked traffic: host firewall chains that drop forwarded packets, and a mesh that is
    /// down.
    pub(super) fn connectivity_warnings(&self) -> Vec<String> {
        let warning = |chain: &String| super::conflicts::firewall_warning(chain, &self.key.device_prefix());
        let status = self.status.borrow();
        let failure = status
            .mesh_failure
            .as_ref()
            .map(|reason| format!("containers on this node cannot reach containers on other nodes: {reason}"));
        status.forward_policy.blocking.iter().map(warning).chain(failure).collect()
    }

    /// Returns a warning if the host firewall blocks published ports until the administrator allows them.
    fn port_warning(&self) -> Option<String> {
        let status = self.status.borrow();
        let chains = status.forward_policy.default_deny_input.iter().cloned().collect::<Vec<_>>().join(", ");
        (!chains.is_empty()).then(|| {
            format!(
                "the host firewall rejects incoming traffic by default ({chains}), including to published ports: allow each port, for example with `ufw allow 8080/tcp` or `firewall-cmd --add-port=8080/tcp`"
            )
        })
    }
}
