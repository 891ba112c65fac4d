//! Stops all containers when the node shuts down: each before the containers that it needs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::ContainerId;

use super::entry::Entry;
use super::shared_volumes::dependencies;
use super::start_order::peer_names;
use super::{ContainerManager, State};
use crate::record::ContainerRecord;
use crate::task::Event;
use crate::{Error, Result, bundle};

/// How long to wait for the database. Containers get their stop signal even if the disk hangs.
const SAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time that each step of a stop may take beyond the grace period.
const STEP_MARGIN: Duration = Duration::from_secs(10);

impl ContainerManager {
    /// Leaves all further starts and restarts to the next daemon.
    pub(crate) fn suspend_starts(&self) {
        self.shared.state.lock().is_stopping = true;
        self.shared.executor.volumes().plugins.cancel_mounts();
        self.shared.changes.send_modify(|count| *count += 1);
    }

    pub(super) fn check_may_start(&self) -> Result<()> {
        if self.shared.safe_mode {
            return Err(Error::SafeMode);
        }
        if self.shared.state.lock().is_stopping { Err(Error::NodeStopping) } else { Ok(()) }
    }

    /// Stops all containers without changing whether they should run. Describes those that did not stop in time.
    pub(crate) async fn interrupt_all(&self) -> Vec<String> {
        let mut order = {
            let state = self.shared.state.lock();
            let needs = |Entry { record, .. }: &Entry| {
                [state.needed_by(record), self.shared.plugin_containers(&state, record)].concat()
            };
            // Init steps and sidecars stop with their main container.
            let mains = state.entries.iter().filter(|(_, entry)| !entry.record.is_member());
            StopOrder::new(mains.map(|(id, entry)| (*id, state.members(*id).chain([entry]).flat_map(needs).collect())))
        };

        let mut stops = FuturesUnordered::new();
        let mut failures = Vec::new();
        loop {
            for id in order.take_ready() {
                stops.push(async move { (id, self.interrupt(id).await) });
            }

            let Some((id, failure)) = stops.next().await else { break };
            order.finish(id);
            failures.extend(failure);
        }

        let _ = tokio::time::timeout(SAVE_TIMEOUT, self.shared.db.checkpoint()).await;
        failures
    }

    /// Stops one container. Returns a message if that takes too long, as when its start or one of its mounts hangs.
    async fn interrupt(&self, id: ContainerId) -> Option<String> {
        let shared = &self.shared;
        let has_process = || shared.state.lock().entries.get(&id).is_some_and(is_up);
        let (name, limit, mut progress) = {
            let state = shared.state.lock();
            let entry = state.entries.get(&id).filter(|entry| is_up(entry))?;
            let limit = state.members(id).map(stop_limit).fold(stop_limit(entry), Duration::saturating_add);
            (entry.record.name.clone(), limit, entry.progress.subscribe())
        };

        shared.dispatch(id, Event::Interrupt);
        let _ = tokio::time::timeout(SAVE_TIMEOUT, shared.db.checkpoint()).await;
        shared.dispatch(id, Event::InterruptSaved);

        let exited = async { while has_process() && progress.changed().await.is_ok() {} };
        if tokio::time::timeout(limit, exited).await.is_ok() {
            return None;
        }

        let group = Vec::from_iter(shared.state.lock().members(id).map(|entry| entry.record.id).chain([id]));
        for id in group {
            let _ = tokio::time::timeout(STEP_MARGIN, shared.executor.kill(id)).await;
        }
        Some(format!("container {name} did not stop within {limit:?}, and was sent SIGKILL"))
    }
}

fn is_up(entry: &Entry) -> bool {
    entry.machine.has_process() || entry.machine.round().is_some()
}

fn stop_limit(entry: &Entry) -> Duration {
    let policy = entry.machine.policy();
    // After the hooks come the stop signal and the delivery of the last responses.
    let steps = policy.hooks.pre_stop.saturating_add(2);
    policy.grace.saturating_add(STEP_MARGIN).saturating_mul(steps)
}

impl State {
    /// Returns the containers that `record` depends on, links to, or takes volumes or namespaces from.
    fn needed_by(&self, record: &ContainerRecord) -> Vec<ContainerId> {
        let mut needed = self.network_owners(record).unwrap_or_default();
        let owners = [bundle::ipc_namespace_owner(&record.spec.ipc), bundle::pid_namespace_owner(&record.spec.pid)];
        for name in owners.into_iter().flatten().chain(peer_names(record)) {
            needed.extend(self.named(name));
        }
        for service in dependencies(&record.spec) {
            needed.extend(self.service_containers(record, service));
        }

        needed.into_iter().map(|entry| entry.record.group_main()).collect()
    }
}

/// Releases each container for its stop once all containers that need it have stopped. Pure.
struct StopOrder<Id> {
    /// What each container that has not stopped yet needs. The graph has no cycle.
    needs: BTreeMap<Id, Vec<Id>>,
    unreleased: BTreeSet<Id>,
}

impl<Id: Copy + Ord> StopOrder<Id> {
    /// Builds the order from each container and those that it needs. Ignores a need that would close a cycle.
    fn new(containers: impl IntoIterator<Item = (Id, Vec<Id>)>) -> Self {
        let mut order = Self { needs: BTreeMap::new(), unreleased: BTreeSet::new() };
        for (id, mut needed) in containers {
            needed.retain(|other| !order.reaches(*other, id));
            order.needs.insert(id, needed);
            order.unreleased.insert(id);
        }
        order
    }

    fn reaches(&self, from: Id, to: Id) -> bool {
        let mut seen = BTreeSet::new();
        let mut pending = vec![from];
        while let Some(id) = pending.pop() {
            if seen.insert(id) {
                pending.extend(self.needs.get(&id).into_iter().flatten().copied());
            }
        }
        seen.contains(&to)
    }

    /// Returns the containers that may stop now. Each is returned once.
    fn take_ready(&mut self) -> Vec<Id> {
        let needed = BTreeSet::from_iter(self.needs.values().flatten().copied());
        let ready = self.unreleased.difference(&needed).copied().collect();
        self.unreleased.retain(|id| needed.contains(id));
        ready
    }

    fn finish(&mut self, id: Id) {
        self.needs.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_waits_for_all_its_dependents_and_no_others() {
        let mut order = StopOrder::new([("db", vec![]), ("api", vec!["db"]), ("web", vec!["db"]), ("slow", vec![])]);
        assert_eq!(order.take_ready(), ["api", "slow", "web"]);

        order.finish("web");
        assert!(order.take_ready().is_empty());
        order.finish("api");
        assert_eq!(order.take_ready(), ["db"]);
    }

    #[test]
    fn cycle_stops_before_what_it_needs() {
        let mut order = StopOrder::new([("a", vec!["a", "b"]), ("b", vec!["a", "db"]), ("db", vec![])]);
        for id in ["a", "b", "db"] {
            assert_eq!(order.take_ready(), [id]);
            order.finish(id);
        }
    }
}
