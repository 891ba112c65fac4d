//! A client's copy of the cluster state. Pure.

use std::collections::VecDeque;
use std::sync::Arc;

use api::types::AuditEvent;
use imbl::OrdMap;
use model::{
    BackupRepository, Node, NodeConditions, NodeId, RepositoryId, Service, ServiceId, SlotKey, Standby, StandbyId,
    Task, TaskId, Timestamp,
};

/// The number of audit events to keep, which is the most that the managers retain.
const EVENTS_MAX: usize = 2000;

/// Sorts tasks by service, then by slot, then by age.
type TaskOrder = (ServiceId, SlotKey, Timestamp, TaskId);
type SortedTasks = OrdMap<TaskOrder, Arc<Task>>;

fn order(task: &Task) -> TaskOrder {
    (task.service, task.slot_key(), task.meta.created_at, task.id)
}

/// Nodes, services, tasks and the audit log, with indexes. It uses persistent maps, so cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct ClusterState {
    nodes: OrdMap<NodeId, Arc<Node>>,
    services: OrdMap<ServiceId, Arc<Service>>,
    tasks: OrdMap<TaskId, Arc<Task>>,
    by_service: OrdMap<ServiceId, SortedTasks>,
    by_node: OrdMap<NodeId, SortedTasks>,
    waiting: OrdMap<TaskId, String>,
    standbys: OrdMap<StandbyId, Arc<Standby>>,
    repositories: OrdMap<RepositoryId, Arc<BackupRepository>>,
    events: Arc<VecDeque<Arc<AuditEvent>>>,
}

impl ClusterState {
    /// Returns all nodes, ordered by ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(Arc::as_ref)
    }

    /// Returns all services, ordered by ID.
    pub fn services(&self) -> impl Iterator<Item = &Service> {
        self.services.values().map(Arc::as_ref)
    }

    /// Returns all tasks, including the task history, ordered by ID.
    pub fn tasks(&self) -> impl Iterator<Item = &Task> {
        self.tasks.values().map(Arc::as_ref)
    }

    /// Returns the standbys of volumes, ordered by ID.
    pub fn standbys(&self) -> impl Iterator<Item = &Standby> {
        self.standbys.values().map(Arc::as_ref)
    }

    /// Returns the backup repositories, ordered by ID. They may lack older backups.
    pub fn repositories(&self) -> impl Iterator<Item = &BackupRepository> {
        self.repositories.values().map(Arc::as_ref)
    }

    /// Returns the audit log, oldest first.
    pub fn events(&self) -> impl DoubleEndedIterator<Item = &AuditEvent> {
        self.events.iter().map(Arc::as_ref)
    }

    /// Looks up a node by ID.
    pub fn node(&self, id: NodeId) -> Option<&Node> {
        self.nodes.get(&id).map(Arc::as_ref)
    }

    /// Looks up a service by ID.
    pub fn service(&self, id: ServiceId) -> Option<&Service> {
        self.services.get(&id).map(Arc::as_ref)
    }

    /// Looks up a task by ID.
    pub fn task(&self, id: TaskId) -> Option<&Task> {
        self.tasks.get(&id).map(Arc::as_ref)
    }

    /// Finds a node by its full ID or, failing that, by its hostname.
    pub fn find_node(&self, name: &str) -> Option<&Node> {
        let by_id = name.parse().ok().and_then(|id| self.node(id));
        by_id.or_else(|| self.nodes().find(|node| node.description.hostname == name))
    }

    /// Finds a service by its name or, failing that, by its full ID.
    pub fn find_service(&self, name: &str) -> Option<&Service> {
        self.services().find(|service| service.spec.name == name).or_else(|| self.service(name.parse().ok()?))
    }

    /// Finds a task by its full ID or, failing that, the newest task with this name.
    pub fn find_task(&self, name: &str) -> Option<&Task> {
        let by_id = name.parse().ok().and_then(|id| self.task(id));
        by_id.or_else(|| self.tasks().filter(|task| task.name == name).max_by_key(|task| task.meta.created_at))
    }

    /// Returns the services of a stack or Compose project, ordered by ID.
    pub fn services_of_stack<'a>(&'a self, stack: &str) -> impl Iterator<Item = &'a Service> {
        self.services().filter(move |service| service.spec.owning_stack() == Some(stack))
    }

    /// Returns the tasks of a service, including its history, ordered by slot and then oldest first.
    pub fn tasks_of(&self, service: ServiceId) -> impl Iterator<Item = &Task> {
        self.by_service.get(&service).into_iter().flat_map(OrdMap::values).map(Arc::as_ref)
    }

    /// Returns the current and former tasks of a node, ordered by service ID and slot.
    pub fn tasks_on(&self, node: NodeId) -> impl Iterator<Item = &Task> {
        self.by_node.get(&node).into_iter().flat_map(OrdMap::values).map(Arc::as_ref)
    }

    /// Returns the tasks in the same slot as `task`, including itself, oldest first.
    pub fn tasks_in_slot<'a>(&'a self, task: &Task) -> impl Iterator<Item = &'a Task> + use<'a> {
        let [first, last] = [i64::MIN, i64::MAX].map(|at| (task.service, task.slot_key(), Timestamp(at), task.id));
        let tasks = self.by_service.get(&task.service).map(|tasks| tasks.range(first..=last));
        tasks.into_iter().flatten().map(|(_, task)| task.as_ref())
    }

    /// Returns the node of a task, unless the task is unassigned or the node was removed.
    pub fn node_of(&self, task: &Task) -> Option<&Node> {
        self.node(task.node?)
    }

    /// Returns why a task has not been scheduled, started or rescheduled yet.
    pub fn waiting(&self, task: TaskId) -> Option<&str> {
        self.waiting.get(&task).map(String::as_str)
    }

    /// Returns the conditions that count against a node.
    pub fn conditions(&self, node: &Node) -> NodeConditions {
        node.conditions(self.nodes())
    }

    /// Adds or replaces a node.
    pub fn put_node(&mut self, node: Node) {
        self.nodes.insert(node.id, Arc::new(node));
    }

    /// Adds or replaces a service.
    pub fn put_service(&mut self, service: Service) {
        self.services.insert(service.id, Arc::new(service));
    }

    /// Adds or replaces a standby.
    pub fn put_standby(&mut self, standby: Standby) {
        self.standbys.insert(standby.id, Arc::new(standby));
    }

    /// Removes a standby, if it exists.
    pub fn remove_standby(&mut self, id: StandbyId) {
        self.standbys.remove(&id);
    }

    /// Adds or replaces a backup repository.
    pub fn put_repository(&mut self, repository: BackupRepository) {
        self.repositories.insert(repository.id, Arc::new(repository));
    }

    /// Removes a backup repository, if it exists.
    pub fn remove_repository(&mut self, id: RepositoryId) {
        self.repositories.remove(&id);
    }

    /// Adds or replaces a task, together with the reason why it waits.
    pub fn put_task(&mut self, mut task: Task, waiting: Option<String>) {
        // Every task arrives with its own copy of the spec, which is most of its size.
        if let Some(same) = self.tasks_of(task.service).take(8).find(|other| other.spec == task.spec) {
            task.spec = same.spec.clone();
        }

        self.remove_task(task.id);
        self.waiting.extend(waiting.map(|reason| (task.id, reason)));
        let task = Arc::new(task);
        self.by_service.entry(task.service).or_default().insert(order(&task), task.clone());
        if let Some(node) = task.node {
            self.by_node.entry(node).or_default().insert(order(&task), task.clone());
        }
        self.tasks.insert(task.id, task);
    }

    /// Appends an event to the audit log. As on the managers, frequent node events cannot evict all actions of users.
    pub fn push_event(&mut self, event: AuditEvent) {
        Arc::make_mut(&mut self.events).push_back(Arc::new(event));
        if self.events.len() > EVENTS_MAX {
            let is_mostly_automatic = self.events().filter(|event| event.actor.is_empty()).count() > EVENTS_MAX / 2;
            let oldest = self.events().position(|event| event.actor.is_empty() == is_mostly_automatic);
            Arc::make_mut(&mut self.events).remove(oldest.unwrap_or(0));
        }
    }

    /// Removes a node, but not its tasks.
    pub fn remove_node(&mut self, id: NodeId) {
        self.nodes.remove(&id);
    }

    /// Removes a service, but not its tasks.
    pub fn remove_service(&mut self, id: ServiceId) {
        self.services.remove(&id);
    }

    /// Removes a task, if it exists.
    pub fn remove_task(&mut self, id: TaskId) {
        let Some(task) = self.tasks.remove(&id) else { return };
        self.waiting.remove(&id);
        unindex(&mut self.by_service, task.service, &task);
        if let Some(node) = task.node {
            unindex(&mut self.by_node, node, &task);
        }
    }
}

fn unindex<K: Ord + Clone>(index: &mut OrdMap<K, SortedTasks>, key: K, task: &Task) {
    let Some(tasks) = index.get_mut(&key) else { return };
    tasks.remove(&order(task));
    if tasks.is_empty() {
        index.remove(&key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_fixture::task;

    #[test]
    fn indexes_follow_a_task_and_leave_nothing_behind() {
        let mut state = ClusterState::default();
        let node = NodeId::from_random(1);
        let pending = task(1, 1, None);
        state.put_task(pending.clone(), Some("no node".into()));
        assert_eq!((state.waiting(pending.id), state.tasks_on(node).count()), (Some("no node"), 0));

        state.put_task(task(1, 1, Some(node)), None);
        assert_eq!((state.waiting(pending.id), state.tasks_on(node).count()), (None, 1));
        assert_eq!(state.tasks_of(pending.service).count(), 1);
        state.remove_task(pending.id);
        assert!(state.tasks.is_empty());
        assert!(state.by_node.is_empty());
        assert!(state.by_service.is_empty());
    }

    #[test]
    fn audit_log_is_bounded_and_keeps_the_actions_of_users() {
        let mut state = ClusterState::default();
        state.push_event(AuditEvent { actor: "ann".into(), ..AuditEvent::default() });
        (0..EVENTS_MAX + 10).for_each(|_| state.push_event(AuditEvent::default()));
        assert_eq!((state.events().count(), state.events().next().unwrap().actor.as_str()), (EVENTS_MAX, "ann"));
    }
}
