//! Obtains the host ports of a container that is about to start.

use std::time::Duration;

use model::{ContainerId, PortSpec, Protocol};

use super::ContainerManagerInner;
use super::entry::Entry;
use super::state::State;
use crate::Result;
use crate::network::port_allocated_error;
use crate::record::ContainerRecord;

/// How long a start waits for the container's previous run to release its ports.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns whether Orca chooses any of the container's host ports.
pub(super) fn has_dynamic_ports(record: &ContainerRecord) -> bool {
    record.ports.iter().any(|port| port.published.is_none() || port.choose_from.is_some())
}

impl ContainerManagerInner {
    /// Assigns free host ports to the container's dynamically published ports.
    pub(super) fn choose_ports(&self, state: &State, id: ContainerId, ports: &mut [PortSpec]) -> Result<()> {
        let others = state.entries.values().filter(|entry| entry.record.id != id);
        let of = |runs| others.clone().filter(move |it| it.has_addresses() == runs).flat_map(|it| &it.record.ports);
        self.executor.networks().choose_ports(ports, of(true), of(false))
    }

    /// Fails if the container publishes a port on which the HTTP proxy listens.
    pub(super) async fn check_proxy_ports(&self, id: ContainerId) -> Result<()> {
        let mut ports = self.state.lock().entries.get(&id).map(|it| it.record.ports.clone()).unwrap_or_default();
        ports.retain(|port| port.protocol == Protocol::Tcp && port.choose_from.is_none());
        if ports.is_empty() {
            return Ok(());
        }

        // The proxy may be about to release its ports, because the last route was removed.
        let _ = tokio::time::timeout(PORT_RELEASE_TIMEOUT, self.proxy.wait_applied()).await;
        let held = self.proxy.ports();
        match ports.iter().find(|port| port.published.is_some_and(|number| held.contains(&number))) {
            Some(port) => Err(port_allocated_error(port, "the HTTP proxy".into())),
            None => Ok(()),
        }
    }

    /// Waits for the host ports that the container needs and that are about to be released.
    pub(super) async fn await_port_release(&self, id: ContainerId, generation: u64) {
        let networks = self.executor.networks();
        let mut changes = self.changes.subscribe();
        while self.state.lock().previous_port_owners(id).any(|owner| owner.machine.is_active()) {
            if changes.changed().await.is_err() {
                return;
            }
        }

        // A container holds its network lock from its exit until its ports are released.
        let owners: Vec<_> = self.state.lock().previous_port_owners(id).map(|owner| owner.record.id).collect();
        for owner in owners {
            drop(networks.lock(owner).lock().await);
        }

        // Until netd closes them, dynamic ports of an earlier run appear to be in use by another process.
        let follows_a_run = |entry: &Entry| generation > 1 || entry.record.task.is_some();
        let is_dynamic = |entry: &Entry| follows_a_run(entry) && has_dynamic_ports(&entry.record);
        if self.state.lock().entries.get(&id).is_some_and(is_dynamic) {
            drop(networks.lock(id).lock().await);
            networks.wait_attempted(PORT_RELEASE_TIMEOUT).await;
        }
    }
}

impl State {
    /// Returns the containers of stopping tasks that publish a port which the task's container
    /// `id` needs. Compose stops all outdated containers before it starts any, so a port can move between services.
    fn previous_port_owners(&self, id: ContainerId) -> impl Iterator<Item = &Entry> {
        let is_task = |entry: &Entry| entry.record.task.is_some() && !entry.record.ports.is_empty();
        let own = self.entries.get(&id).filter(|entry| is_task(entry) && entry.machine.should_run());
        own.into_iter().flat_map(move |own| {
            let is_needed = |held: &PortSpec| own.record.ports.iter().any(|port| port.conflicts_with(held));
            let leaving = self.entries.values().filter(move |other| is_task(other) && !other.machine.should_run());
            leaving.filter(move |other| other.record.ports.iter().any(is_needed))
        })
    }
}
