//! Containers that join another container's network, IPC or PID namespace.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use model::{ContainerId, Timestamp};

use super::entries::Mark;
use super::record::Record;
use super::state::Entry;
use super::{Shared, State};
use crate::bundle::{self, Peer, Peers};
use crate::task::{Event, Stage, StopOptions};
use crate::{Error, Result};

/// How long a task's container waits for the containers whose namespaces it joins.
const OWNER_PATIENCE: Duration = Duration::from_secs(30);

/// Identifies one run of a container by its init PID and start time.
pub type Run = (u32, Timestamp);

/// A running container that has joined another container's namespace.
#[derive(Debug, PartialEq, Eq)]
struct Sharer {
    id: ContainerId,
    /// The namespace's name in `/proc/<PID>/ns`: `net` or `ipc`.
    namespace: &'static str,
    run: Run,
    /// The current runs of the containers that may own the namespace.
    owners: Vec<Run>,
}

impl Shared {
    /// Returns the init processes of the containers whose PID and IPC namespaces `record` joins. Fails if one of them
    /// is not running.
    pub(super) fn peers(&self, record: &Record) -> Result<Peers> {
        let state = self.state();
        let ipc = match bundle::ipc_donor(&record.spec.ipc) {
            None => None,
            Some(name) => {
                let (donor, peer) = running(&state, record, name)?;
                bundle::may_join_ipc(name, &donor.spec.ipc)?;
                Some(peer)
            }
        };
        let pid = bundle::pid_donor(&record.spec.pid).map(|name| running(&state, record, name)).transpose()?;
        Ok(Peers { pid: pid.map(|(_, peer)| peer), ipc })
    }

    /// Waits, with a timeout, until the containers whose namespaces a task's container joins are running. Their project
    /// may be restarting or replacing them.
    pub(super) async fn await_owners(&self, id: ContainerId) {
        let mut changes = self.changes.subscribe();
        let deadline = tokio::time::Instant::now() + OWNER_PATIENCE;
        while self.state().lacks_owner(id) {
            match tokio::time::timeout_at(deadline, changes.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) | Err(_) => return,
            }
        }
    }

    /// Restarts containers whose shared network or IPC namespace is stale.
    ///
    /// A restarted container gets new namespaces, which would leave the containers that joined it stranded in the old
    /// ones. PID namespaces need no handling, because their processes exit with the owner.
    pub(super) fn restart_sharers(self: &Arc<Self>) {
        let sharers = self.state().sharers();
        let stale: Vec<Sharer> = sharers.into_iter().filter(Sharer::is_stale).collect();
        for Sharer { id, namespace, owners, .. } in stale {
            // Restart at most once per run of the owners, to avoid an endless restart loop.
            match self.state().entries.get_mut(&id) {
                Some(entry) if entry.restarted_for != owners => entry.restarted_for = owners,
                _ => continue,
            }
            tracing::info!(container = %id.short(), namespace, "restarting the container because the owner of its shared namespace has a new namespace");
            self.feed(id, Event::Restart { count: None, options: StopOptions::default() });
        }
    }
}

impl Sharer {
    /// Returns whether at least one owner is running and no owner is in this container's namespace.
    fn is_stale(&self) -> bool {
        let (pid, _) = self.run;
        let of = |pid: u32| fs::read_link(PathBuf::from(format!("/proc/{pid}/ns/{}", self.namespace))).ok();
        let Some(own) = of(pid) else { return false };
        !self.owners.is_empty() && !self.owners.iter().any(|(owner, _)| of(*owner).is_none_or(|other| other == own))
    }
}

impl State {
    /// Returns the running containers that join other containers' namespaces, with the owners. Skips one-off and
    /// auto-remove containers, whose command must not run twice.
    fn sharers(&self) -> Vec<Sharer> {
        let mut found = Vec::new();
        // Do not restart a container that was asked to stop.
        let goes_on = |entry: &Entry| !entry.machine.is_ending() && !entry.machine.is_stopped();
        let stays = |entry: &Entry| goes_on(entry) && !entry.record.is_one_off() && !entry.record.auto_remove;
        for entry in self.entries.with(&Mark::Sharer).filter(|entry| stays(entry)) {
            let Some(run) = run_of(entry) else { continue };
            let record = &entry.record;
            let mut add = |namespace, owners: Vec<&Entry>| {
                // A container that is being stopped and replaced no longer counts as an owner.
                let remains = |owner: &&Entry| owner.record.id != record.id && !owner.machine.is_ending();
                let owners = owners.into_iter().filter(remains).filter_map(run_of).collect();
                found.push(Sharer { id: record.id, namespace, run, owners });
            };
            if record.network.is_shared() {
                add("net", self.network_owners(record).unwrap_or_default());
            }
            if let Some(name) = bundle::ipc_donor(&record.spec.ipc) {
                add("ipc", self.named(name));
            }
        }
        found
    }

    /// Returns whether a task's container needs the namespace of a container that is not running.
    fn lacks_owner(&self, id: ContainerId) -> bool {
        // Stop waiting if the container itself should no longer run.
        let waits = |entry: &&Entry| entry.record.task.is_some() && entry.machine.is_wanted();
        let Some(record) = self.entries.get(&id).filter(waits).map(|entry| &entry.record) else {
            return false;
        };
        // A stopping owner does not count, because its namespaces are about to disappear.
        let stays = |owner: &Entry| run_of(owner).is_some() && !owner.machine.is_ending();
        let rests = |owners: Vec<&Entry>| !owners.into_iter().any(stays);
        let network = record.network.is_shared() && rests(self.network_owners(record).unwrap_or_default());
        let donors = [bundle::ipc_donor(&record.spec.ipc), bundle::pid_donor(&record.spec.pid)];
        network || donors.into_iter().flatten().any(|name| rests(self.named(name)))
    }

    fn named(&self, name: &str) -> Vec<&Entry> {
        self.resolve(name).ok().and_then(|id| self.entries.get(&id)).into_iter().collect()
    }
}

fn run_of(entry: &Entry) -> Option<Run> {
    match entry.machine.stage() {
        Stage::Running { pid, started_at } => Some((pid, started_at)),
        _ => None,
    }
}

fn running<'a>(state: &'a State, record: &Record, name: &str) -> Result<(&'a Record, Peer)> {
    let id = state.resolve(name)?;
    if id == record.id {
        let reason = "a container cannot share a namespace with itself".into();
        return Err(Error::Spec { key: "container", value: name.into(), reason });
    }
    let entry = state.get(id)?;
    match entry.machine.stage() {
        Stage::Running { pid, .. } => Ok((&entry.record, Peer { process: pid, container: id })),
        _ => Err(Error::NotRunning { name: entry.record.name.clone() }),
    }
}
