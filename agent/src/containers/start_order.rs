//! The order in which containers start with the daemon: each after the containers that it needs.

use std::time::Duration;

use model::ContainerId;

use super::entry::{Boot, Entry};
use super::shared_volumes::dependency_conditions;
use super::{ContainerManager, ContainerManagerInner, State};
use crate::record::ContainerRecord;
use crate::task::ContainerState;
use crate::{Error, Result, bundle};

/// How long a container waits for the owners of its namespaces, without which it cannot start. After a reboot, an
/// owner competes with every other container on the node.
const OWNER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a container waits for those that it links to or takes volumes from. Links can form a cycle.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a container waits for the services in its `depends_on`, which may never become healthy.
const DEPENDENCY_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a task with exclusive storage waits for a manager. The limit keeps databases available without a quorum.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a swarm task is retried at boot if its replacement would lose data or use up an attempt.
const BOOT_GRACE: Duration = Duration::from_secs(300);

impl ContainerManager {
    /// Records that the containers follow a manager's assignments, and no longer the stored ones.
    pub(crate) fn confirm_tasks(&self) {
        if !std::mem::replace(&mut self.shared.state.lock().is_confirmed, true) {
            self.shared.changes.send_modify(|count| *count += 1);
        }
    }
}

impl ContainerManagerInner {
    /// Lets the managers stop a task before it writes to its volumes again. While the node was off, its service may
    /// have moved to another copy, and would never see those writes.
    pub(super) async fn await_confirmation(&self, id: ContainerId) -> Result<()> {
        let is_returning_writer = |entry: &Entry| {
            let writes = entry.exclusive_storage().next().is_some();
            // A group waits once, before its first container starts.
            let is_first = entry.record.group.is_none() || entry.machine.needs_admission();
            writes && is_first && entry.record.is_balanced() && entry.boot != Boot::Done
        };
        if !self.state.lock().entries.get(&id).is_some_and(is_returning_writer) {
            return Ok(());
        }

        let should_run = |state: &State| state.entries.get(&id).is_some_and(|entry| entry.machine.should_run());
        self.wait_while(CONFIRMATION_TIMEOUT, |state| !state.is_confirmed && should_run(state)).await;
        if should_run(&self.state.lock()) { Ok(()) } else { Err(Error::StoppedBeforeStart) }
    }

    /// Delays the start of a container until the containers that it needs are no longer about to start.
    pub(super) async fn await_start_order(&self, id: ContainerId) {
        self.wait_while(OWNER_TIMEOUT, |state| state.awaits_owner(id)).await;
        self.wait_while(PEER_TIMEOUT, |state| state.awaits_peer(id)).await;
        self.wait_while(DEPENDENCY_TIMEOUT, |state| state.awaits_dependency(id)).await;
    }

    /// Waits until `condition` is false or the node is stopping, but at most for `timeout`.
    pub(super) async fn wait_while(&self, timeout: Duration, condition: impl Fn(&State) -> bool) {
        let mut changes = self.changes.subscribe();
        let deadline = tokio::time::Instant::now() + timeout;
        let waits = |state: &State| !state.is_stopping && condition(state);
        while waits(&self.state.lock()) {
            if !matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }
}

impl State {
    fn awaits_owner(&self, id: ContainerId) -> bool {
        let Some(entry) = self.entries.get(&id).filter(|entry| entry.machine.should_run()) else { return false };
        let record = &entry.record;
        let names = [bundle::ipc_namespace_owner(&record.spec.ipc), bundle::pid_namespace_owner(&record.spec.pid)];
        let owners = names.into_iter().flatten().flat_map(|name| self.named(name));
        // A container exits with the owner of its PID namespace, and the restart policies then start both together.
        let is_restart = entry.machine.restart_count() > 0;
        let of_network = self.network_owners(record).ok().filter(|_| !record.uses_group_network());
        let mut owners = owners.chain(of_network.unwrap_or_default());
        let is_returning = |owner: &Entry| is_booting(owner) || owner.machine.is_recovering_from_probe();
        owners.any(|owner| owner.record.id != id && (is_returning(owner) || is_restart && is_about_to_run(owner)))
    }

    fn awaits_dependency(&self, id: ContainerId) -> bool {
        let Some(entry) = self.entries.get(&id).filter(|entry| entry.machine.is_starting_at_boot()) else {
            return false;
        };

        // The owner of the network may be a VPN client, and traffic would bypass a tunnel that does not exist yet.
        let owners = self.network_owners(&entry.record).unwrap_or_default();
        let is_owner = |other: &Entry| owners.iter().any(|owner| owner.record.id == other.record.id);
        dependency_conditions(&entry.record.spec).any(|(service, must_be_healthy)| {
            self.service_containers(&entry.record, service)
                .filter(|other| entry.machine.needs_dependencies_at_boot() || must_be_healthy && is_owner(other))
                .any(|other| is_booting(other) || other.machine.is_pending_dependency(must_be_healthy))
        })
    }

    fn awaits_peer(&self, id: ContainerId) -> bool {
        let Some(entry) = self.entries.get(&id).filter(|entry| entry.machine.should_run()) else { return false };
        let mut peers = peer_names(&entry.record).flat_map(|name| self.named(name));
        entry.boot != Boot::Done && peers.any(|peer| peer.record.id != id && is_booting(peer))
    }
}

/// Returns how long the node retries a swarm task that cannot start at boot. Without a manager, nothing else would.
pub(super) fn boot_grace(record: &ContainerRecord, has_manager: bool) -> Duration {
    if !has_manager {
        return Duration::MAX;
    }

    let writes_to_host = record.group_mounts().any(|mount| mount.writable_path().is_some());
    if writes_to_host || record.spec.restart.max_attempts.is_some() { BOOT_GRACE } else { Duration::ZERO }
}

/// Returns the names or IDs of the containers that `record` links to or takes volumes from.
pub(super) fn peer_names(record: &ContainerRecord) -> impl Iterator<Item = &str> {
    let links = record.network.attachments().iter().flat_map(|spec| spec.links.values());
    links.chain(&record.volumes_from).filter_map(|name| name.split(':').next())
}

fn is_booting(entry: &Entry) -> bool {
    entry.boot == Boot::Recovering || entry.boot == Boot::Recovered && is_about_to_run(entry)
}

fn is_about_to_run(entry: &Entry) -> bool {
    matches!(entry.machine.state(), ContainerState::Starting | ContainerState::Waiting { .. })
}
