//! Commands that create, update, report on and delete tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{Meta, NodeId, NodeState, RunIntent, Service, ServiceId, Task, TaskId, TaskState, TaskStatus};

use super::{Draft, Refusal, check_seen};
use crate::state::{Event, IdSource, IntentAction};

impl Draft<'_> {
    fn task(&self, id: TaskId) -> Result<Task, Refusal> {
        let found = self.state.tasks.get(&id);
        found.map(|task| Task::clone(task)).ok_or_else(|| Refusal::NotFound { kind: "task", name: id.to_string() })
    }

    fn seen_task(&self, id: TaskId, seen: u64) -> Result<Task, Refusal> {
        let task = self.task(id)?;
        check_seen("task", id, task.meta, seen, self.version)?;
        Ok(task)
    }

    pub(super) fn put_task(&mut self, mut task: Task) {
        task.meta = self.touched(task.meta);
        self.events.insert(Event::Task(task.id));
        self.state.put_task(task);
    }

    pub(super) fn create_task(&mut self, task: &Task, seen: u64) -> Result<(), Refusal> {
        let service = self.state.services.get(&task.service);
        let service = service.ok_or_else(|| Refusal::NotFound { kind: "service", name: task.service.to_string() })?;
        check_seen("service", service.id, service.meta, seen, self.version)?;
        if self.state.tasks.contains_key(&task.id) {
            return Err(Refusal::Exists { kind: "task", name: task.id.to_string() });
        }
        // During a rolling update, a slot can hold both the old task and its replacement.
        let place = task.place();
        let most = usize::from(service.spec.rolls() && !service.spec.mode.is_job());
        let taken = self.state.tasks_at(task.service, place).filter(|other| other.is_live());
        if taken.count() > most {
            let name = format!("{} in slot {}", service.spec.name, task.slot);
            return Err(Refusal::Exists { kind: "task", name });
        }
        check_desired(task.id, task.desired)?;
        // Regardless of clock skew between managers, the task must be newer than earlier tasks and than the update that
        // it belongs to.
        let update = service.update.as_ref().map(|update| update.started_at);
        let newest = self.newest.filter(|(service, _)| *service == task.service).map(|(_, at)| at);
        let before = newest.or_else(|| {
            let others = self.state.tasks_of(task.service).map(|other| other.meta.created_at);
            others.chain(update).max()
        });
        // Of two tasks in one slot the newer one takes precedence, so their timestamps must differ.
        let others = self.state.tasks_at(task.service, place).map(|other| other.meta.created_at);
        let beside = others.max().filter(|_| self.state.is_at(1)).map(|at| at.plus(Duration::from_nanos(1)));
        let born = self.born();
        let meta = Meta { created_at: born.created_at.max(before.max(beside).unwrap_or_default()), ..born };
        self.newest = Some((task.service, meta.created_at));
        self.put_task(Task { meta, node: None, ..task.clone() });
        Ok(())
    }

    pub(super) fn set_desired(&mut self, id: TaskId, desired: TaskState, seen: u64) -> Result<(), Refusal> {
        let task = self.seen_task(id, seen)?;
        check_desired(id, desired)?;
        if desired > task.desired {
            self.put_task(Task { desired, ..task });
        }
        Ok(())
    }

    pub(super) fn assign_task(&mut self, id: TaskId, node: NodeId, seen: u64) -> Result<(), Refusal> {
        let task = self.seen_task(id, seen)?;
        if task.node.is_some() {
            return Err(Refusal::Exists { kind: "assignment of task", name: id.to_string() });
        }
        if !self.state.nodes.contains_key(&node) {
            return Err(Refusal::NotFound { kind: "node", name: node.to_string() });
        }
        let status = TaskStatus { state: TaskState::Assigned, at: self.now, ..TaskStatus::default() };
        let is_leased = self.state.services.get(&task.service).is_some_and(|service| service.spec.is_leased());
        let fence = is_leased.then_some(self.version);
        self.put_task(Task { node: Some(node), status, fence, ..task });
        Ok(())
    }

    pub(super) fn orphan_task(&mut self, id: TaskId, seen: u64) -> Result<(), Refusal> {
        let task = self.seen_task(id, seen)?;
        let node = task.node.and_then(|node| self.state.nodes.get(&node));
        // If the node has reconnected, it may hold its lease again and still be running the singleton task.
        if task.fence.is_none() || node.is_none_or(|node| node.state == NodeState::Down) {
            self.give_up(task);
        }
        Ok(())
    }

    /// Marks a task as orphaned because its node is gone. Later status reports for the task are ignored.
    pub(super) fn give_up(&mut self, task: Task) {
        let status = TaskStatus {
            state: TaskState::Orphaned,
            revision: task.status.revision.saturating_add(1),
            at: self.now,
            message: "its node has been gone for too long".into(),
            ..task.status.clone()
        };
        if task.status.accepts(&status) {
            self.put_task(Task { status, ..task });
        }
    }

    pub(super) fn delete_task(&mut self, id: TaskId, seen: u64) -> Result<(), Refusal> {
        self.seen_task(id, seen)?;
        self.events.insert(Event::Task(id));
        self.state.drop_task(id);
        Ok(())
    }

    /// Applies a node's task status reports. Reports for deleted tasks or for tasks on another node are outdated and
    /// silently ignored.
    pub(super) fn report(&mut self, node: NodeId, reports: &[(TaskId, TaskStatus)]) -> Result<(), Refusal> {
        for (id, status) in reports {
            let Some(task) = self.state.tasks.get(id).filter(|task| task.node == Some(node)) else { continue };
            if is_agents(status.state) && task.status.accepts(status) {
                self.put_task(Task { status: status.clone(), ..Task::clone(task) });
            }
        }
        Ok(())
    }

    pub(super) fn set_intent(
        &mut self,
        ids: &[TaskId],
        action: IntentAction,
        mut new: IdSource,
    ) -> Result<(), Refusal> {
        // Deduplicate the IDs, because handling a task once may replace it.
        for id in ids.iter().collect::<BTreeSet<_>>() {
            let task = self.task(*id)?;
            self.intend(task, action, &mut new);
        }
        Ok(())
    }

    pub(super) fn intend(&mut self, task: Task, action: IntentAction, new: &mut IdSource) {
        if task.desired > TaskState::Running {
            return;
        }
        if action != IntentAction::Stop {
            self.let_go(task.service);
        }
        if task.status.state.is_terminal() {
            if action != IntentAction::Stop {
                let is_taken = |bits| self.state.tasks.contains_key(&TaskId::from_random(bits));
                let id = TaskId::from_random(new.draw_fresh(is_taken));
                self.continue_task(task, id);
            }
            return;
        }
        let restarts = task.intent.restarts;
        let intent = match action {
            IntentAction::Stop => RunIntent { stopped: true, restarts },
            IntentAction::Start => RunIntent { stopped: false, restarts },
            IntentAction::Restart => RunIntent { stopped: false, restarts: restarts + 1 },
        };
        if intent != task.intent {
            self.put_task(Task { intent, ..task });
        }
    }

    /// Clears a service's `held` flag (created but not started) once a user starts one of its tasks.
    fn let_go(&mut self, service: ServiceId) {
        if let Some(service) = self.state.services.get(&service).filter(|service| service.held).cloned() {
            self.put_service(Service { held: false, ..service });
        }
    }

    /// Replaces a terminated task with a new task that reuses its container. If the old task never had a container, the
    /// new one starts from scratch.
    fn continue_task(&mut self, ended: Task, id: TaskId) {
        let continues = ended.status.container.is_some().then_some(ended.id);
        // During a rolling update, a replacement task must not start before its turn.
        let rolls = self.state.services.get(&ended.service).is_some_and(|service| service.spec.rolls());
        let desired = if rolls && self.state.is_at(1) { ended.desired } else { TaskState::Running };
        let next = Task {
            id,
            meta: self.born(),
            intent: RunIntent::default(),
            continues,
            tries: 0,
            desired,
            status: TaskStatus { state: TaskState::Assigned, at: self.now, ..TaskStatus::default() },
            ..ended.clone()
        };
        self.events.insert(Event::Task(ended.id));
        self.state.drop_task(ended.id);
        self.put_task(next);
    }
}

/// Checks that `desired` is a valid desired state for a task.
pub(super) fn check_desired(task: TaskId, desired: TaskState) -> Result<(), Refusal> {
    match desired {
        TaskState::Ready | TaskState::Running | TaskState::Shutdown | TaskState::Remove => Ok(()),
        state => Err(Refusal::Desired { task, state }),
    }
}

/// Returns whether an agent may report this state. The other states are set only by managers.
fn is_agents(state: TaskState) -> bool {
    !matches!(state, TaskState::New | TaskState::Pending | TaskState::Remove | TaskState::Orphaned)
}
