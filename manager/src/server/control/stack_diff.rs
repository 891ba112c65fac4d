//! Computes the messages of `WatchStack` from consecutive states. Pure.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use api::control::{StackDelta, StackState};
use api::pages::PAGE_BYTES;
use api::types;
use model::access::ReadScope;
use model::{Service, ServiceId, Task, TaskId};
use prost::Message;

use super::lists;
use super::pending_reason::{self, PendingReason};
use crate::state::State;

/// The objects that a client watches.
pub enum WatchTarget {
    /// All services and networks of the named stack.
    Stack(String),
    /// Individual services.
    Services(Vec<ServiceId>),
}

/// The state that one client will have once it has received the unsent changes.
pub struct StackDiff {
    target: WatchTarget,
    scope: ReadScope,
    /// The version of the latest state, or `None` before the first.
    version: Option<u64>,
    services: Vec<Service>,
    networks: Vec<types::Network>,
    tasks: BTreeMap<TaskId, (Arc<Task>, Option<PendingReason>)>,
    unsent_tasks: VecDeque<TaskId>,
    has_unsent_services: bool,
}

impl StackDiff {
    pub fn new(mut target: WatchTarget) -> Self {
        if let WatchTarget::Services(ids) = &mut target {
            // Each repetition would send all tasks of the service again.
            let mut seen = BTreeSet::new();
            ids.retain(|id| seen.insert(*id));
        }
        let (services, networks, tasks, unsent_tasks) = Default::default();
        Self {
            target,
            scope: ReadScope::All,
            version: None,
            services,
            networks,
            tasks,
            unsent_tasks,
            has_unsent_services: false,
        }
    }

    /// Omits the stacks outside `scope`. This is cheaper than a [view](State::view) of every state.
    pub fn within(self, scope: ReadScope) -> Self {
        Self { scope, ..self }
    }

    /// Returns whether [`next_message`](Self::next_message) has returned every change.
    pub fn is_sent(&self) -> bool {
        self.unsent_tasks.is_empty() && !self.has_unsent_services
    }

    /// Queues what differs in `state`. Returns the number of tasks and nodes that it had to examine.
    pub fn advance(&mut self, state: &State) -> usize {
        let (mut services, networks): (Vec<&Service>, _) = match &self.target {
            WatchTarget::Stack(stack) if !self.scope.includes(Some(stack.as_str())) => (Vec::new(), Vec::new()),
            WatchTarget::Stack(stack) => {
                let networks = state.networks.values().filter(|it| it.spec.stack.as_ref() == Some(stack));
                (state.services_of_stack(stack).collect(), Vec::from_iter(networks.map(lists::without_leases)))
            }
            WatchTarget::Services(ids) => (ids.iter().filter_map(|id| state.services.get(id)).collect(), Vec::new()),
        };
        services.retain(|service| self.scope.includes(service.spec.owning_stack()));

        let tasks = Vec::from_iter(services.iter().flat_map(|service| state.tasks_of(service.id)));
        let is_first = self.version.replace(state.version).is_none();
        if is_first || networks != self.networks || !self.services.iter().eq(services.iter().copied()) {
            (self.services, self.networks) = (services.into_iter().cloned().collect(), networks);
            self.has_unsent_services = true;
        }

        let mut reasons = pending_reason::explain(state, tasks.iter().copied());
        let mut known = std::mem::take(&mut self.tasks);
        for task in tasks.iter().filter_map(|task| state.tasks.get(&task.id)) {
            let entry = (task.clone(), reasons.remove(&task.id).or_else(|| pending_reason::lost(state, task)));
            if known.remove(&task.id).as_ref() != Some(&entry) {
                self.unsent_tasks.push_back(task.id);
            }
            self.tasks.insert(task.id, entry);
        }

        self.unsent_tasks.extend(known.into_keys());
        let ran_scheduler = tasks.iter().any(|task| task.node.is_none() && task.is_live());
        tasks.len() + if ran_scheduler { state.nodes.len() } else { 0 }
    }

    /// Returns the next chunk of changes, if any.
    pub fn next_message(&mut self) -> Option<StackState> {
        let version = self.version.filter(|_| !self.is_sent())?;
        let mut message = StackState { version, networks: self.networks.clone(), ..StackState::default() };
        let same_services = !std::mem::take(&mut self.has_unsent_services);
        if !same_services {
            message.services = self.services.iter().cloned().map(Into::into).collect();
        }

        let mut removed_tasks = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some(id) = self.unsent_tasks.pop_front()
        {
            let Some((task, reason)) = self.tasks.get(&id) else {
                removed_tasks.push(id.to_string());
                continue;
            };
            let task = types::Task::from(Task::clone(task));
            bytes += task.encoded_len();
            message.tasks.push(task);

            if let Some(PendingReason { text, is_blocked }) = reason {
                bytes += pending_reason::write(id, text, &mut message.waiting, &mut message.public_waiting);
                message.blocked.extend(is_blocked.then(|| id.to_string()));
            }
        }

        message.delta = Some(StackDelta { removed_tasks, same_services, partial: !self.is_sent() });
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use model::{Health, ServiceSpec};

    use super::*;
    use crate::test_fixture::{STACK, TestCluster, replicas, rolling, stack};

    /// Returns the numbers of services, tasks, reasons and removed tasks in each message.
    fn sizes(diff: &mut StackDiff, world: &TestCluster) -> Vec<[usize; 4]> {
        diff.advance(&world.state);
        let sizes = std::iter::from_fn(|| {
            let message = diff.next_message()?;
            let delta = message.delta.unwrap_or_default();
            assert_eq!(delta.partial, !diff.is_sent());
            Some([message.services.len(), message.tasks.len(), message.waiting.len(), delta.removed_tasks.len()])
        });
        sizes.collect()
    }

    #[test]
    fn service_that_is_named_twice_is_sent_once() {
        let mut world = TestCluster::new(1);
        world.up(stack([rolling("web", |_| ())])).unwrap();
        world.finish();
        let mut diff = StackDiff::new(WatchTarget::Services(vec![world.service("web").id; 2]));
        assert_eq!(sizes(&mut diff, &world), [[1, 1, 0, 0]]);
        assert!(sizes(&mut diff, &world).is_empty());
    }

    #[test]
    fn stack_outside_the_scope_looks_empty() {
        let mut world = TestCluster::new(1);
        world.up(stack([rolling("web", |_| ())])).unwrap();
        for target in [WatchTarget::Stack(STACK.into()), WatchTarget::Services(vec![world.service("web").id])] {
            let mut diff = StackDiff::new(target).within(ReadScope::Stacks(["blog".into()].into()));
            assert_eq!(sizes(&mut diff, &world), [[0; 4]]);
            assert!(diff.networks.is_empty());
        }
    }

    #[test]
    fn only_changes_are_sent() {
        let mut world = TestCluster::new(1);
        let mut new = StackDiff::new(WatchTarget::Stack(STACK.into()));
        assert_eq!(sizes(&mut new, &world), [[0; 4]]);
        let mut web = ServiceSpec { mode: replicas(6), ..rolling("web", |_| ()) };
        web.container.labels.insert("padding".into(), "x".repeat(PAGE_BYTES / 4));
        web.placement.max_replicas = 5;
        world.up(stack([web])).unwrap();
        world.reconcile();
        assert_eq!(sizes(&mut new, &world), [[1, 4, 0, 0], [0, 2, 1, 0]]);
        assert!(sizes(&mut new, &world).is_empty());

        // The service records that its first task has started.
        world.run(&world.tasks("web")[0], Health::None);
        assert_eq!(sizes(&mut new, &world), [[1, 1, 0, 0]]);
        world.run(&world.tasks("web")[1], Health::None);
        assert_eq!(sizes(&mut new, &world), [[0, 1, 0, 0]]);

        world.update("web", |spec| spec.mode = replicas(5));
        world.reconcile();
        assert_eq!(sizes(&mut new, &world), [[1, 0, 0, 1]]);
    }
}
