//! Containers that join another container's network, IPC or PID namespace.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, ContainerSpec, IpcMode, PidMode, Setting};

use super::entry::{Entry, RunId};
use super::index::IndexKey;
use super::{ContainerManagerInner, State};
use crate::bundle::{self, NamespaceOwner, NamespaceOwners};
use crate::record::ContainerRecord;
use crate::task::{ContainerState, Event, StopOptions};
use crate::{Error, Result};

/// How long a task's container waits for another container to start before joining that container's namespaces.
const OWNER_TIMEOUT: Duration = Duration::from_secs(30);

/// A running container that has joined another container's namespace.
#[derive(Debug, PartialEq, Eq)]
struct NamespaceSharer {
    id: ContainerId,
    /// The namespace's name in `/proc/<PID>/ns`: `net` or `ipc`.
    namespace: &'static str,
    run: RunId,
    /// The current run (init PID and start time) of each container that may own the namespace.
    owners: Vec<RunId>,
}

impl ContainerManagerInner {
    /// Returns the init processes of the containers that own the PID and IPC namespaces that `record` joins. Fails if
    /// an owner is not running.
    pub(super) fn namespace_owners(&self, record: &ContainerRecord) -> Result<NamespaceOwners> {
        let state = self.state.lock();
        let ipc = match bundle::ipc_namespace_owner(&record.spec.ipc) {
            None => None,
            Some(name) => {
                let (ipc_owner, peer) = running_owner(&state, record, name)?;
                if ipc_owner.group_main() != record.group_main() {
                    bundle::check_ipc_shareable(&ipc_owner.name, &ipc_owner.spec.ipc)?;
                }
                Some(peer)
            }
        };

        let pid = bundle::pid_namespace_owner(&record.spec.pid)
            .map(|name| running_owner(&state, record, name))
            .transpose()?;
        Ok(NamespaceOwners { pid: pid.map(|(_, peer)| peer), ipc })
    }

    /// Delays the start of a task's container until the owners of its shared namespaces are running, or until a
    /// timeout. The project may be restarting or replacing the owners.
    pub(super) async fn await_owners(&self, id: ContainerId) {
        self.wait_while(OWNER_TIMEOUT, |state| state.lacks_owner(id)).await;
    }

    /// Returns the containers that should keep running in the PID namespace of `owner`, except the members of a group.
    pub(super) fn pid_sharers(&self, owner: ContainerId) -> Vec<ContainerId> {
        let state = self.state.lock();
        let is_sharer = |entry: &&Entry| {
            let name = bundle::pid_namespace_owner(&entry.record.spec.pid);
            let stays = current_run(entry).is_some() && entry.machine.should_run() && !entry.machine.is_stopping();
            stays
                && !runs_once(&entry.record)
                && !entry.record.is_member()
                && name.is_some_and(|name| state.resolve(name).is_ok_and(|id| id == owner))
        };
        state.entries.values().filter(is_sharer).map(|entry| entry.record.id).collect()
    }

    /// Restarts the `sharers` of the PID namespace of `owner`, if it has failed a probe. They would be killed with it,
    /// and only the owner returns without a restart policy. A group restarts its own members.
    pub(super) fn restart_pid_sharers(self: &Arc<Self>, owner: ContainerId, sharers: Vec<ContainerId>) {
        if !self.state.lock().get(owner).is_ok_and(|entry| entry.machine.is_recovering_from_probe()) {
            return;
        }

        for id in sharers {
            self.dispatch(id, Event::Restart { count: None, options: StopOptions::default() });
        }
    }

    /// Restarts containers whose shared network or IPC namespace is stale.
    ///
    /// When the owner of a namespace restarts, it gets a new namespace, and the containers that joined it are left in
    /// the old one. PID namespaces need no handling, because their processes exit with the owner.
    pub(super) fn restart_sharers(self: &Arc<Self>) {
        let sharers = self.state.lock().sharers();
        let stale: Vec<NamespaceSharer> = sharers.into_iter().filter(NamespaceSharer::is_stale).collect();
        for NamespaceSharer { id, namespace, owners, .. } in stale {
            // Restart at most once per run of the owners, to avoid an endless restart loop.
            match self.state.lock().entries.get_mut(&id) {
                Some(entry) if entry.restarted_for != owners => entry.restarted_for = owners,
                _ => continue,
            }
            tracing::info!(container = %id.short(), namespace, "restarting the container because the owner of its shared namespace has a new namespace");
            self.dispatch(id, Event::Restart { count: None, options: StopOptions::default() });
        }
    }
}

impl NamespaceSharer {
    /// Returns whether the shared namespace is stale: an owner is running, but in a different namespace than this
    /// container.
    fn is_stale(&self) -> bool {
        let (pid, _) = self.run;
        let of = |pid: u32| fs::read_link(PathBuf::from(format!("/proc/{pid}/ns/{}", self.namespace))).ok();
        let Some(own) = of(pid) else { return false };
        !self.owners.is_empty() && !self.owners.iter().any(|(owner, _)| of(*owner).is_none_or(|other| other == own))
    }
}

impl State {
    /// Replaces the names of the owners of the PID and IPC namespaces with their IDs, because a name can pass to
    /// another container. As in Docker, only the owner of the PID namespace must exist already.
    pub(super) fn resolve_namespace_owners(&self, spec: &mut ContainerSpec) -> Result<()> {
        if let PidMode::Container(owner) = &mut spec.pid {
            *owner = self.resolve(owner)?.to_string();
        }
        if let IpcMode::Container(owner) = &mut spec.ipc
            && let Ok(id) = self.resolve(owner)
        {
            *owner = id.to_string();
        }
        Ok(())
    }

    /// Returns the running containers that have joined another container's namespace, each with the namespace's owners.
    /// Skips one-off and auto-remove containers, because a restart would run their command twice.
    fn sharers(&self) -> Vec<NamespaceSharer> {
        let mut found = Vec::new();
        // Do not restart a container that was asked to stop.
        let keeps_running = |entry: &Entry| !entry.machine.is_stopping() && !entry.machine.is_stopped();
        let stays = |entry: &Entry| keeps_running(entry) && !runs_once(&entry.record);
        for entry in self.entries.with_key(&IndexKey::SharesNamespace).filter(|entry| stays(entry)) {
            let Some(run) = current_run(entry) else { continue };
            let record = &entry.record;
            let mut add = |namespace, owners: Vec<&Entry>| {
                // A container that is being stopped and replaced no longer counts as an owner.
                let remains = |owner: &&Entry| owner.record.id != record.id && !owner.machine.is_stopping();
                let owners = owners.into_iter().filter(remains).filter_map(current_run).collect();
                found.push(NamespaceSharer { id: record.id, namespace, run, owners });
            };
            if record.network.is_shared() {
                add("net", self.network_owners(record).unwrap_or_default());
            }
            if let Some(name) = bundle::ipc_namespace_owner(&record.spec.ipc) {
                add("ipc", self.owner_named(record, name));
            }
        }
        found
    }

    /// Returns whether a task's container needs the namespace of a container that is not running.
    fn lacks_owner(&self, id: ContainerId) -> bool {
        // Stop waiting if the container itself should no longer run. A start that only opens a group joins nothing,
        // and the members that own the namespaces start after it.
        let waits = |entry: &&Entry| {
            entry.record.task.is_some() && entry.machine.should_run() && !entry.machine.needs_admission()
        };
        let Some(record) = self.entries.get(&id).filter(waits).map(|entry| &entry.record) else {
            return false;
        };

        // A stopping owner does not count, because its namespaces are about to disappear.
        let stays = |owner: &Entry| current_run(owner).is_some() && !owner.machine.is_stopping();
        let none_running = |owners: Vec<&Entry>| !owners.into_iter().any(stays);
        let network = record.network.is_shared()
            && !record.uses_group_network()
            && none_running(self.network_owners(record).unwrap_or_default());
        let owner_names =
            [bundle::ipc_namespace_owner(&record.spec.ipc), bundle::pid_namespace_owner(&record.spec.pid)];
        network || owner_names.into_iter().flatten().any(|name| none_running(self.owner_named(record, name)))
    }

    fn owner_named(&self, record: &ContainerRecord, name: &str) -> Vec<&Entry> {
        self.group_peer(record, name).map_or_else(|| self.named(name), |peer| vec![peer])
    }

    /// Returns the container with this name or ID, if there is one.
    pub(super) fn named(&self, name: &str) -> Vec<&Entry> {
        self.resolve(name).ok().and_then(|id| self.entries.get(&id)).into_iter().collect()
    }
}

/// Returns whether a restart would repeat a command that is meant to run once.
pub(super) fn runs_once(record: &ContainerRecord) -> bool {
    record.is_one_off() || record.auto_remove || record.spec.origin().is_some()
}

pub(super) fn current_run(entry: &Entry) -> Option<RunId> {
    match entry.machine.state() {
        ContainerState::Running { pid, started_at } => Some((pid, started_at)),
        _ => None,
    }
}

fn running_owner<'a>(
    state: &'a State,
    record: &ContainerRecord,
    name: &str,
) -> Result<(&'a ContainerRecord, NamespaceOwner)> {
    let id = state.group_peer(record, name).map_or_else(|| state.resolve(name), |peer| Ok(peer.record.id))?;
    if id == record.id {
        let reason = "a container cannot share a namespace with itself".into();
        return Err(Error::Spec { key: Setting::Container, value: name.into(), reason });
    }
    let entry = state.get(id)?;
    match entry.machine.state() {
        ContainerState::Running { pid, .. } => Ok((&entry.record, NamespaceOwner { process: pid, container: id })),
        _ => Err(Error::NotRunning { name: entry.record.name.clone() }),
    }
}
