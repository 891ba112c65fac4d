//! Inspects the exclusive storage of tasks: which host paths hold data, and whether any file has changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{Assignments, ContainerId, Mount, StorageCheck, Task, TaskId, TaskStatus, Timestamp};

use super::entry::Entry;
use super::state::Walk;
use super::{ContainerManagerInner, State};
use crate::docker_files::bind_source;
use crate::executor::Executor;
use crate::mounts::changes::{is_dataless, is_path_unchanged, is_volume_unchanged};
use crate::offload::on_dedicated_thread;
use crate::task::DesiredState;
use crate::worker::{first_revision, storage_check};
use crate::{Result, clock};

impl ContainerManagerInner {
    /// Finds out which host paths of a swarm task's container are sockets or devices.
    pub(super) async fn find_dataless_paths(&self, id: ContainerId) {
        let paths_of = |entry: &Entry| {
            let mounts = entry.record.group_mounts().filter(|_| entry.record.is_swarm_task());
            BTreeSet::from_iter(mounts.filter_map(Mount::exclusive_path).map(String::from))
        };
        let mut paths = self.state.lock().entries.get(&id).map(paths_of).unwrap_or_default();
        if paths.is_empty() {
            return;
        }

        let executor = self.executor.clone();
        let inspect = move || {
            paths.retain(|path| is_dataless(&bind_source(executor.paths(), path)));
            Ok(paths)
        };
        let found = on_dedicated_thread("inspecting host paths", inspect).await.unwrap_or_default();

        let has_any = !found.is_empty();
        if let Ok(entry) = self.state.lock().get_mut(id) {
            entry.dataless_paths = Some(found);
        }
        if has_any {
            self.changes.send_modify(|count| *count += 1);
        }
    }

    /// Inspects the host paths of each container that has begun to wait for a writer.
    pub(super) fn inspect_awaited_paths(self: &Arc<Self>) {
        let is_due = |entry: &&Entry| {
            let is_waiting = matches!(entry.machine.desired_state(), DesiredState::AwaitVolumes { writer: Some(_) });
            is_waiting && entry.dataless_paths.is_none()
        };
        let due = Vec::from_iter(self.state.lock().entries.values().filter(is_due).map(|entry| entry.record.id));

        for id in due {
            if let Ok(entry) = self.state.lock().get_mut(id) {
                entry.dataless_paths.get_or_insert_default();
            }
            let shared = self.clone();
            self.spawn(async move { shared.find_dataless_paths(id).await });
        }
    }

    /// Starts the walks that answer [`Task::storage_check_since`].
    pub(super) fn check_storage(self: &Arc<Self>, desired: &Assignments) {
        self.state.lock().walks.retain(|id, walk| *walk == Walk::Running || desired.tasks.contains_key(id));

        for task in desired.tasks.values() {
            let Some(since) = task.storage_check_since else { continue };
            let Some(had_ended) = self.state.lock().begin_walk(task, since) else { continue };

            let task = self.expand_task(task, desired);
            self.spawn(self.clone().walk_storage(task, since, had_ended));
        }
    }

    async fn walk_storage(self: Arc<Self>, task: Task, since: Timestamp, had_ended: bool) {
        let id = task.id;
        let executor = self.executor.clone();
        let found = on_dedicated_thread("looking for changed files", move || is_unchanged(&executor, &task, since));
        let is_unchanged = found.await.unwrap_or_else(|error| {
            tracing::warn!(task = %id, %error, "failed to check the task's storage; assuming that it has changed");
            false
        });

        self.report_storage(id, since, storage_check::answer(is_unchanged, had_ended));
        self.changes.send_modify(|count| *count += 1);
    }

    fn report_storage(&self, task: TaskId, since: Timestamp, answer: StorageCheck) {
        let update = |status: &mut TaskStatus| {
            status.storage = answer;
            status.revision += 1;
        };

        let mut state = self.state.lock();
        state.walks.insert(task, Walk::Done(since));
        match state.by_task(task) {
            Some(container) => {
                let Ok(entry) = state.get_mut(container) else { return };
                update(&mut entry.record.status);
                self.db.save_container(&entry.record);
            }
            None => state.reports.get_mut(&task).into_iter().for_each(update),
        }
    }
}

impl State {
    /// Records that a walk begins, and returns whether the task has ended. Returns `None` if no walk is due.
    fn begin_walk(&mut self, task: &Task, since: Timestamp) -> Option<bool> {
        let container = self.by_task(task.id);
        // Only the managers still have the status of a task whose container an earlier daemon has removed.
        if container.is_none() && self.is_confirmed && task.status.state.is_terminal() {
            let status = || TaskStatus { revision: first_revision(task, clock::wall()), ..task.status.clone() };
            self.reports.entry(task.id).or_insert_with(status);
        }

        let own = container.and_then(|id| self.entries.get(&id)).map(|entry| &entry.record.status);
        let reported = own.or(self.reports.get(&task.id))?;
        let last = self.walks.get(&task.id).copied();
        if last == Some(Walk::Running) || !storage_check::needs_walk(reported, last == Some(Walk::Done(since))) {
            return None;
        }

        let had_ended = reported.state.is_terminal();
        self.walks.insert(task.id, Walk::Running);
        Some(had_ended)
    }
}

/// Returns whether no file on the exclusive storage of an expanded task has changed. Blocks the thread.
fn is_unchanged(executor: &Executor, task: &Task, since: Timestamp) -> Result<bool> {
    let consumer = format!("storage-check-{}", task.id);
    let anonymous = executor.volumes().by_slot().remove(&(task.service, task.slot)).unwrap_or_default();
    let named = task.spec.mounts().filter_map(Mount::exclusive_volume);
    for name in BTreeSet::from_iter(named.chain(anonymous.iter().map(String::as_str))) {
        if !is_volume_unchanged(executor.volumes(), name, since, &consumer)? {
            return Ok(false);
        }
    }

    for path in BTreeSet::from_iter(task.spec.mounts().filter_map(Mount::exclusive_path)) {
        if !is_path_unchanged(&bind_source(executor.paths(), path), since)? {
            return Ok(false);
        }
    }
    Ok(true)
}
