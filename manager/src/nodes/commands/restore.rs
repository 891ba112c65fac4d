//! Restores a backup, and rebuilds its tasks from what the nodes report.

use std::collections::{BTreeMap, BTreeSet};

use api::held_task::{HeldTask, TASKS_MAX, spec_digest, written_by};
use model::{BackupOwner, Node, NodeId, Service, Task, TaskId, TaskState, TaskStatus};

use super::{membership, replacements};
use crate::services::commands::{one_off, runs, service_writes, task_writes};
use crate::state::backups::BackupChange;
use crate::state::draft::standbys;
use crate::state::{ApplyError, BRIDGE, Draft, Event, ForceNewCluster, Restore, State};
use crate::volumes::commands::backups::{self, put_backup_target, put_repository, remove_backup_target};
use crate::volumes::commands::{moves, records};

/// Returns whether the service's tasks run to completion, as those of a migration do.
fn is_one_off(state: &State, service: &Service) -> bool {
    service.spec.mode.is_job() || service.is_scheduled() || state.has_completion_dependents(service)
}

impl State {
    /// Returns whether a node that connects with the tasks `held` needs
    /// [`Command::RebuildTasks`](crate::state::Command::RebuildTasks) before it receives assignments: either the
    /// managers or the node have lost their records.
    pub fn must_rebuild_tasks(&self, node: NodeId, held: &[HeldTask]) -> bool {
        self.restore.unreported.contains(&node) || !self.forgotten_runs(node, held).is_empty()
    }

    /// Returns the unfinished jobs and migrations that have started on `node`, and that it no longer knows.
    fn forgotten_runs(&self, node: NodeId, held: &[HeldTask]) -> Vec<Task> {
        // The list may be incomplete.
        if held.len() >= TASKS_MAX {
            return Vec::new();
        }

        let held: BTreeSet<TaskId> = held.iter().map(|task| task.id).collect();
        self.tasks_on(node)
            .filter(|task| task.is_live() && !held.contains(&task.id))
            .filter(|task| matches!(task.status.state, TaskState::Starting | TaskState::Running))
            .filter(|task| self.services.get(&task.service).is_some_and(|service| is_one_off(self, service)))
            .map(|task| Task::clone(task))
            .collect()
    }
}

pub(crate) fn record_backup(draft: &mut Draft) {
    let specs = draft.state.services.values().flat_map(|service| [&service.spec, service.stable_spec()]);
    let specs = specs.filter(|spec| spec.is_swarm());
    let images = specs.flat_map(|spec| spec.images().map(|image| (image.to_owned(), spec.name.clone()))).collect();

    if draft.state.backup_images != images {
        draft.state.backup_images = images;
        draft.events.insert(Event::Cluster);
    }
}

/// Continues from a backup or from one manager's log, either of which may miss what the cluster did last.
pub(crate) fn recover(draft: &mut Draft, seed: &ForceNewCluster) -> Result<(), ApplyError> {
    let saved = draft.state.clone();
    membership::force_new_cluster(draft, seed)?;

    let unreported = draft.state.nodes.keys().copied().collect();
    draft.state.restore = Restore { at: draft.now, unreported, ..Restore::default() };
    saved.services.values().for_each(|service| resume_from_backup(draft, &saved, service));

    for repository in saved.backups.all().filter(|it| it.owner != BackupOwner::Cluster && !it.upkeep.is_inherited) {
        let mut outdated = repository.clone();
        outdated.upkeep.is_outdated = true;
        backups::put_repository(draft, &outdated)?;
    }

    // The sources may run tasks that the backup does not know.
    standbys::mark_unfenced(draft, |_| true);

    // These may have run since the backup.
    one_off::withdraw_one_offs(draft, |job| !job.has_started());
    Ok(())
}

fn resume_from_backup(draft: &mut Draft, backup: &State, service: &Service) {
    if let Some(mut service) = draft.state.services.get(&service.id).filter(|it| it.is_scheduled()).cloned() {
        // The former managers may have run every occurrence since the backup.
        runs::mark_handled(&mut service.runs, draft.now, true);
        service_writes::put_service(draft, service);
    }

    let runs = |task: &Task| task.is_live() && !task.intent.stopped && task.status.is_serving();
    let is_stopped = if is_one_off(backup, service) {
        service.is_scheduled() && service.runs.paused
    } else {
        !service.is_idle() && !backup.tasks_of(service.id).any(runs)
    };
    if is_stopped && !service.removing {
        note(draft, service, "was not running in the backup; if it should run and does not start, deploy it again");
    }

    for task in backup.tasks_of(service.id).filter(|task| task.is_live() && !task.status.state.is_terminal()) {
        if is_one_off(backup, service) {
            note(draft, service, "had not finished in the backup; work without a known result may be repeated");
        } else if service.spec.needs_lease() {
            // Storage may have seen a higher fencing token than this task has.
            vacate_slot(draft, service, task.id);
            note(draft, service, "is a singleton, and restarts when all earlier leases have expired");
        }
    }
}

/// Replaces what the backup says about the tasks on `node` with what the node has. A later report can only fail
/// the jobs that the node has forgotten.
pub(crate) fn rebuild_tasks(draft: &mut Draft, node: NodeId, held: &[HeldTask]) -> Result<(), ApplyError> {
    let host = draft.state.nodes.get(&node).map(Node::name);
    let host = host.ok_or_else(|| ApplyError::NotFound { kind: "node", name: node.to_string() })?;
    if draft.state.restore.unreported.remove(&node).is_none() {
        for task in draft.state.forgotten_runs(node, held) {
            fail_without_result(draft, &task, "its node has lost its record");
        }
        return Ok(());
    }
    draft.events.insert(Event::Node(node));

    let before = draft.state.clone();
    let by_id: BTreeMap<TaskId, &HeldTask> = held.iter().map(|task| (task.id, task)).collect();
    let mut unknown = by_id.clone();
    unknown.retain(|id, task| task.desired <= TaskState::Running && !before.tasks.contains_key(id));

    for task in before.tasks_on(node).filter(|task| task.is_live()) {
        let Some(service) = before.services.get(&task.service) else { continue };
        let same = by_id.get(&task.id).filter(|it| it.desired <= TaskState::Running || is_one_off(&before, service));

        match same.copied().or_else(|| take_replacement(task, &mut unknown)) {
            Some(held) => adopt_held_task(draft, task, held),
            None => settle_missing_task(draft, &before, task, &host, held),
        }
    }

    // A node that reports late has had its tasks orphaned, and their replacements wait for its volumes.
    for task in before.tasks_on(node).filter(|task| task.status.state == TaskState::Orphaned) {
        note_if_unmounted(draft, task, held);
    }

    for held in unknown.values() {
        let Some(service) = before.services.get(&held.service) else {
            let name = &held.name;
            draft.state.restore.note(format!("task {name}: its service is not in the backup, so {host} removes it"));
            continue;
        };

        let recorded = before.tasks_of(service.id).find(|task| task.is_live());
        let is_changed = recorded.is_some_and(|task| spec_digest(&task.spec) != held.spec_digest);
        let what = if is_changed { "another version" } else { "a task that is not in the backup" };
        note(draft, service, &format!("{host} runs {what}, which is removed"));
        if let Some(volume) = recorded.filter(|it| it.slot == held.slot).and_then(|it| held.replaced_volume(it)) {
            note(draft, service, &format!("volume {volume} may be outdated, because {host} uses another one"));
        }
    }

    hold_superseded_tasks(draft, &before, unknown.into_values());

    // A task that was pending in the backup may have started since, with addresses that the backup does not know.
    let started = held.iter().filter_map(|task| before.tasks.get(&task.id));
    for task in started.filter(|task| task.node.is_none() && task.is_live()) {
        if let Some(service) = before.services.get(&task.service).filter(|it| !is_one_off(&before, it)) {
            vacate_slot(draft, service, task.id);
            note(draft, service, &format!("{host} runs a task that was pending in the backup, which is replaced"));
        }
    }

    moves::follow_handovers(draft, node)
}

/// Makes `held` the record of `task`, so that its container keeps running.
fn adopt_held_task(draft: &mut Draft, task: &Task, held: &HeldTask) {
    let mut next = Task { id: held.id, ..task.clone() };
    next.intent.restarts = held.restarts.into();
    if held.desired >= TaskState::Running {
        next.desired = TaskState::Running;
    }

    if held.id != task.id {
        next.name = task.name.replace(&task.id.to_string(), &held.id.to_string());
        next.predecessor = None;
        next.status = TaskStatus { state: TaskState::Assigned, at: draft.now, ..TaskStatus::default() };
        draft.events.insert(Event::Task(task.id));
        draft.state.drop_task(task.id);
    }

    if next != *task {
        task_writes::put_task(draft, next);
    }
}

/// Handles a task that was live in the backup, and that its node has given up since.
fn settle_missing_task(draft: &mut Draft, backup: &State, task: &Task, host: &str, held: &[HeldTask]) {
    let Some(service) = backup.services.get(&task.service) else { return };
    if task.status.state.is_terminal() || task.intent.stopped {
        // The node starts neither.
    } else if is_one_off(&draft.state, service) {
        fail_without_result(draft, task, "the cluster was restored from a backup");
        note(draft, service, &format!("the result of its task on {host} is unknown, and counts as a failure"));
    } else {
        note_if_unmounted(draft, task, held);
        vacate_slot(draft, service, task.id);
        note(draft, service, &format!("a task of the backup no longer runs on {host}"));
    }
}

/// Records whether the task's node still has one of its volumes, but no longer mounts it for the slot.
fn note_if_unmounted(draft: &mut Draft, task: &Task, held: &[HeldTask]) {
    let mounts = |volume: &str| held.iter().any(|it| is_in_slot_of(&draft.state, it, task) && it.mounts(volume));
    let present = task.node.and_then(|node| draft.state.nodes.get(&node)).map(|it| &it.description.volumes);
    let exists = |source: &str| source.starts_with('/') || present.is_some_and(|all| all.contains(source));

    if written_by(task).any(|source| exists(source) && !mounts(source)) {
        draft.state.restore.unmounted.insert(task.id);
    }
}

/// Keeps slots from returning to volumes that a later release has replaced. The node with the old volume must
/// confirm that it is unused, so that another worker cannot stop a service with an invented task.
fn hold_superseded_tasks<'h>(draft: &mut Draft, before: &State, unknown: impl Iterator<Item = &'h HeldTask>) {
    let writers = Vec::from_iter(unknown.filter(|held| !held.volumes.is_empty()));
    for task in before.tasks.values().filter(|task| written_by(task).next().is_some()) {
        if writers.iter().any(|held| is_in_slot_of(before, held, task) && held.replaced_volume(task).is_some()) {
            draft.state.restore.superseded.insert(task.id);
        }
    }

    for id in draft.state.restore.unmounted.clone().intersection(draft.state.restore.superseded.clone()) {
        draft.state.restore.unmounted.remove(&id);
        let Some(task) = before.tasks.get(&id) else { continue };
        let Some(service) = before.services.get(&task.service) else { continue };
        let slot = draft.state.tasks_in_slot(service.id, task.slot_key());
        let replacements = Vec::from_iter(slot.filter(|it| it.is_live()).cloned());
        if replacements.iter().any(|it| it.node.is_some() || it.spec_version != task.spec_version) {
            continue;
        }
        for waiting in replacements {
            draft.events.insert(Event::Task(waiting.id));
            draft.state.drop_task(waiting.id);
        }

        let reason = format!(
            "a later version uses another volume in place of {}, so it does not start. Deploy that version, or \
             return to the older data with `orca service update --force {}`",
            Vec::from_iter(written_by(task)).join(" or "),
            service.spec.name
        );
        fail(draft, &Task { desired: TaskState::Running, ..Task::clone(task) }, reason);
    }
}

/// Ends a task that may have run, so that its node does not start it again.
fn fail_without_result(draft: &mut Draft, task: &Task, cause: &str) {
    fail(draft, task, format!("its result is unknown, because {cause}"));
}

fn fail(draft: &mut Draft, task: &Task, error: String) {
    let error = Some(model::ErrorText::public(error));
    let status = TaskStatus { state: TaskState::Failed, at: draft.now, error, ..task.status.clone() };
    task_writes::put_task(draft, Task { status, ..task.clone() });
}

/// Empties the task's slot. The orchestrator fills it again, whatever the restart policy is.
fn vacate_slot(draft: &mut Draft, service: &Service, id: TaskId) {
    let desired = if service.spec.is_swarm() { TaskState::Shutdown } else { TaskState::Remove };
    if let Some(task) = draft.state.tasks.get(&id).map(|task| Task::clone(task)) {
        task_writes::put_task(draft, Task { desired, ..task });
    }
}

fn note(draft: &mut Draft, service: &Service, finding: &str) {
    draft.state.restore.note(format!("service {}: {finding}", service.spec.name));
}

/// Returns whether `held` has the slot of `task`. A service that the backup lacks may be the same one, renamed.
fn is_in_slot_of(state: &State, held: &HeldTask, task: &Task) -> bool {
    let stack = || state.services.get(&task.service)?.spec.stack.as_ref();
    let is_renamed = || {
        !state.services.contains_key(&held.service) && stack().is_none_or(|member| held.name.starts_with(&member.stack))
    };
    held.slot == task.slot && (held.service == task.service || is_renamed())
}

/// Removes and returns the task that replaced `task` on its node with the same spec. Claiming one gives a worker
/// nothing that the backup does not. Volumes, fencing tokens, runs and the node's address blocks may have changed, so
/// tasks that depend on them have none.
fn take_replacement<'a>(task: &Task, unknown: &mut BTreeMap<TaskId, &'a HeldTask>) -> Option<&'a HeldTask> {
    let uses_blocks = task.spec.network.attachments().iter().any(|on| !on.local && on.network != BRIDGE);
    if uses_blocks || !task.volumes.is_empty() || task.fencing_token.is_some() || task.run.is_some() {
        return None;
    }

    let wanted = (task.service, task.slot, spec_digest(&task.spec));
    let id = unknown.values().find(|it| (it.service, it.slot, it.spec_digest) == wanted)?.id;
    unknown.remove(&id)
}

pub(crate) fn change_backups(draft: &mut Draft, change: &BackupChange) -> Result<(), ApplyError> {
    match change {
        BackupChange::PutTarget(target) => put_backup_target(draft, target),
        BackupChange::RemoveTarget(name) => remove_backup_target(draft, name),
        BackupChange::PutRepository(repository) => put_repository(draft, repository),
        BackupChange::RemoveRepository(id) => {
            if draft.state.backups.repositories.get(id).is_some_and(|it| it.backups.is_empty()) {
                draft.state.backups.repositories.remove(id);
                draft.events.insert(Event::Repository(*id));
            }
            Ok(())
        }
        BackupChange::Restored { repository, volume, node } => {
            replacements::replace_lost_copy(draft, *repository, volume, *node)
        }
        BackupChange::AwaitNodes(count) => {
            replacements::await_nodes(draft, *count);
            Ok(())
        }
        BackupChange::NoteOmission(warning) => {
            replacements::change_rebuild(draft, |rebuild| rebuild.note_omission(warning));
            Ok(())
        }
        BackupChange::Rebind { volume, user, node } => records::bind_restored_copy(draft, volume, user, *node),
    }
}
