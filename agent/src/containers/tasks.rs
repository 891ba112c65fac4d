//! The containers of tasks. Executes the decisions of [`crate::worker`] and reports task statuses.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use model::{Assignments, ContainerId, ErrorText, Task, TaskId, TaskState, TaskStatus, TemplateContext, VolumeClaims};
use volume::Volumes;

use super::entry::Entry;
use super::index::IndexKey;
use super::{ContainerManager, ContainerManagerInner, quarantine};
use crate::logs::retained::LogRecord;
use crate::mounts::payloads_exist;
use crate::offload::blocking;
use crate::record::TaskRef;
use crate::task::{DesiredState, Event};
use crate::worker::{self, Action, Observed, ObservedContainer, VolumeWriter, first_revision};
use crate::{Result, clock};

/// The environment variable that passes the fencing token to a container.
const FENCING_TOKEN: &str = "ORCA_FENCING_TOKEN";

impl ContainerManager {
    /// Runs one reconciliation pass against the assignments. Further passes follow as containers change.
    ///
    /// `was_leased` says whether the node had the lease before `desired` was read. A later lease may have come with
    /// assignments that end a singleton, which must then not start for a moment.
    pub(crate) fn reconcile(&self, desired: &Assignments, was_leased: bool) {
        if self.shared.closed.load(Ordering::Acquire) {
            return;
        }

        self.shared.claim_replica_volumes(desired);
        let mut observed = self.shared.observe(desired);
        observed.leased &= was_leased;
        for action in worker::reconcile(desired, &observed) {
            self.shared.execute_task_action(action, desired);
        }
        self.shared.free_scratch_volumes();
        self.shared.inspect_awaited_paths();
        self.shared.check_storage(desired);
    }

    /// Describes the logs of the tasks' containers that have exited or are being removed. The managers may have
    /// dropped such a task before its log is retained.
    pub(crate) fn ended_logs(&self) -> Vec<LogRecord> {
        let now = clock::wall();
        let has_ended = |entry: &&Entry| {
            let has_exited = !entry.machine.is_active() && entry.machine.last_exit().is_some();
            has_exited || matches!(entry.machine.desired_state(), DesiredState::Remove { .. })
        };

        let state = self.shared.state.lock();
        let ended = state.entries.with_key(&IndexKey::Task).filter(has_ended);
        ended.filter_map(|entry| LogRecord::of(&entry.record, now)).collect()
    }

    /// Returns the latest status of every task.
    pub(crate) fn reports(&self) -> BTreeMap<TaskId, TaskStatus> {
        let state = self.shared.state.lock();
        let of_containers = state.entries.with_key(&IndexKey::Task).filter_map(|entry| {
            let record = &entry.record;
            let owner = record.task.filter(|_| !record.is_member())?;
            Some((owner.task, self.shared.task_report(&state, record)))
        });
        state.reports.clone().into_iter().chain(of_containers).collect()
    }
}

impl ContainerManagerInner {
    /// Waits until a manager has sent the secrets and configs of a task's container. This is needed after a reboot if
    /// the payloads were not stored on the node.
    pub(super) async fn await_payloads(&self, id: ContainerId) {
        let mut contents = self.executor.contents();
        let mut changes = self.changes.subscribe();
        loop {
            changes.mark_unchanged();
            let known = contents.borrow_and_update().clone();
            let waits = |entry: &&Entry| {
                let is_new = entry.record.task.is_some_and(|owner| !known.tasks.contains_key(&owner.task));
                is_new && entry.machine.should_run()
            };
            let record = self.state.lock().entries.get(&id).filter(waits).map(|entry| entry.record.clone());
            if record.is_none_or(|record| payloads_exist(self.executor.paths(), &record)) {
                return;
            }

            let changed = tokio::select! {
                changed = contents.changed() => changed,
                changed = changes.changed() => changed,
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Runs `check` on the volume claims of a container's task, if it has any.
    pub(super) async fn check_volumes(
        &self,
        id: ContainerId,
        check: fn(&Volumes, &VolumeClaims) -> volume::Result<()>,
    ) -> Result<()> {
        let owner = self.state.lock().entries.get(&id).and_then(|entry| entry.record.task);
        let task = owner.and_then(|owner| self.executor.contents().borrow().tasks.get(&owner.task).cloned());
        let Some(task) = task.filter(|task| !task.volumes.is_empty()) else { return Ok(()) };
        let executor = self.executor.clone();
        blocking("checking volumes", move || Ok(check(executor.volumes(), &task.volumes)?)).await
    }

    fn observe(&self, desired: &Assignments) -> Observed {
        let state = self.state.lock();
        let mut relevant: Vec<_> = state.entries.with_key(&IndexKey::Task).collect();
        relevant.retain(|entry| !entry.record.is_member());
        // Also include standalone containers whose name collides with a task's.
        if relevant.len() < state.entries.len() {
            let named =
                desired.tasks.values().flat_map(|task| state.entries.with_key(&IndexKey::Name(task.name.clone())));
            relevant.extend(named.filter(|entry| entry.record.task.is_none()));
        }

        let by_slot = self.executor.volumes().by_slot();
        let containers = relevant.into_iter().map(|entry| {
            let of_mounts = entry.record.task.and_then(|owner| {
                let mounts = entry.record.group_mounts();
                VolumeWriter::new(owner.service, owner.slot, mounts, entry.exclusive_storage(), entry.machine.may_run())
            });

            let observed = ObservedContainer {
                name: entry.record.name.clone(),
                task: entry.record.task.map(|owner| owner.task),
                desired_state: entry.machine.desired_state(),
                intent: entry.record.intent,
                is_idle: !entry.machine.is_active(),
                keeps_volumes: entry.record.task.is_some_and(|owner| owner.keeps_volumes()),
                writer: of_mounts
                    .into_iter()
                    .chain(state.anonymous_writer(entry, &by_slot))
                    .reduce(VolumeWriter::merge),
            };
            (entry.record.id, observed)
        });

        let reports = state.reports.iter().map(|(task, status)| (*task, status.state));
        Observed { containers: containers.collect(), reports: reports.collect(), leased: self.lease.is_held() }
    }

    fn execute_task_action(self: &Arc<Self>, action: Action, desired: &Assignments) {
        match action {
            Action::Create(_) | Action::Adopt { .. } if self.safe_mode => {}
            Action::Create(task) | Action::Adopt { task, .. }
                if let Some(copy) = desired.tasks.get(&task).and_then(|task| self.claim_copy(task)) =>
            {
                self.adopt(task, copy, desired)
            }
            Action::Create(task) => self.create_task_container(task, desired),
            Action::Adopt { task, container } => self.adopt(task, container, desired),
            Action::SetDesiredState { container, desired_state } => {
                self.dispatch(container, Event::SetDesiredState(desired_state))
            }
            Action::SetRunRequest { container, intent } => {
                let event = {
                    let mut state = self.state.lock();
                    let Some(entry) = state.entries.get_mut(&container) else { return };
                    let before = std::mem::replace(&mut entry.record.intent, intent);
                    self.db.save_container(&entry.record);
                    // If a user has already stopped the container, possibly with a custom timeout (`compose stop -t`),
                    // keep that timeout.
                    let already_stopped = entry.machine.is_stopped() && !entry.machine.is_user_signaled();
                    match Event::from_run_request(before, intent, entry.machine.restarts_done()) {
                        Some(Event::Stop(_)) if already_stopped => Some(Event::Tick),
                        event => event,
                    }
                };
                event.into_iter().for_each(|event| self.dispatch(container, event));
            }
            Action::ReportShutdown(task) => {
                if let Some(task) = desired.tasks.get(&task) {
                    self.report(task, TaskState::Shutdown, "the task has no container", None);
                }
            }
            Action::DropReport(task) => {
                self.state.lock().reports.remove(&task);
            }
        }
    }

    fn create_task_container(self: &Arc<Self>, id: TaskId, desired: &Assignments) {
        let Some(task) = desired.tasks.get(&id) else { return };
        let subject = quarantine::of_task(task);
        let _subject = sys::crash::enter(subject);
        let accepted = quarantine::check(subject, &task.name).and_then(|()| {
            let task = &self.with_free_name(self.expand_task(task, desired));
            self.create_for_task(task, self.first_desired_state(task))
        });

        match accepted {
            Ok(()) => {
                let created = self.state.lock().by_task(id);
                if let Some(container) = created {
                    let has_slot =
                        |slot| desired.tasks.values().any(|it| it.service == task.service && it.slot == slot);
                    self.take_over_volumes(container, has_slot);
                    self.dispatch(container, Event::Tick);
                }
            }
            Err(error) => self.report(task, TaskState::Rejected, "the task could not be accepted", Some(error.text())),
        }
    }

    /// Returns a copy of the task with its templates expanded for this node and its fencing token added to the
    /// environment. Docker Compose has no templates, so the values of a project that `up` started stay as they are.
    pub(super) fn expand_task(&self, task: &Task, desired: &Assignments) -> Task {
        let service = desired.endpoints.get(&task.service);
        let host = self.executor.host();
        let names = TemplateContext::new(task, service, &host.hostname, &host.architecture);
        let (mut task, has_templates) = (task.clone(), !task.is_compose_container());
        for container in Arc::make_mut(&mut task.spec).containers_mut() {
            if has_templates {
                names.expand_spec(container);
                container.labels.extend(names.swarm_labels());
            }
            container.env.extend(task.fencing_token.map(|fence| (FENCING_TOKEN.to_owned(), fence.to_string())));
        }
        task
    }

    /// Renames a swarm task if a standalone container has its name. Swarm ignores `container_name`, so it must not make
    /// the task fail.
    fn with_free_name(&self, mut task: Task) -> Task {
        if task.is_compose_container() {
            return task;
        }

        if self.state.lock().entries.with_key(&IndexKey::Name(task.name.clone())).next().is_some() {
            task.name = format!("{}.{}", task.name, task.id);
        }
        task
    }

    fn adopt(self: &Arc<Self>, id: TaskId, container: ContainerId, desired: &Assignments) {
        let Some(task) = desired.tasks.get(&id) else { return };
        {
            let mut state = self.state.lock();
            let Some(entry) = state.entries.get_mut(&container) else { return };
            let before = entry.record.task.replace(TaskRef::from_task(task));
            let mut status = std::mem::take(&mut entry.record.status);
            if !status.state.is_terminal() {
                // Mark the old task as shut down, so that it does not get a new container.
                status.state = TaskState::Shutdown;
                status.message = "container was adopted by another task".into();
                status.revision += 1;
            }

            entry.record.intent = task.intent;
            // The tasks of a Compose container all have the same name, and a user may have renamed the container.
            // A swarm task's container has a suffix if its name was taken.
            if !task.is_compose_container() && !entry.record.name.starts_with(&format!("{}.", task.name)) {
                entry.record.name = task.name.clone();
            }
            if let Some(before) = before {
                state.reports.insert(before.task, status);
            }
        }

        self.dispatch(container, Event::Adopted { restarts: task.intent.restarts });
        if task.intent.stopped {
            self.dispatch(container, Event::Stop(Default::default()));
        }
        self.dispatch(container, Event::SetDesiredState(self.first_desired_state(task)));
    }

    fn report(&self, task: &Task, state: TaskState, message: &str, error: Option<ErrorText>) {
        let now = clock::now();
        let status = TaskStatus {
            state,
            revision: first_revision(task, now.wall),
            at: now.wall,
            message: message.into(),
            error,
            ..TaskStatus::default()
        };
        self.state.lock().reports.insert(task.id, status);
        self.changes.send_modify(|count| *count += 1);
    }
}
