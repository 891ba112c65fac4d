//! The task map. Tasks are stored in creation order, because tasks that were created together tend to change together.
//! A log entry that changes thousands of tasks then copies few tree nodes, and two versions of the map are cheap to
//! compare.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use model::{Task, TaskId};

use super::IdSource;

/// All tasks, by ID.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tasks(OrdMap<u128, Arc<Task>>);

fn key(id: &TaskId) -> u128 {
    IdSource::after(id.bits()).position()
}

impl Tasks {
    /// Looks up a task by ID.
    pub fn get(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.0.get(&key(id))
    }

    /// Returns a mutable task without updating the state's indexes. Only for tests that corrupt a state on purpose.
    pub fn get_mut(&mut self, id: &TaskId) -> Option<&mut Arc<Task>> {
        self.0.get_mut(&key(id))
    }

    /// Returns whether a task with this ID exists.
    pub fn contains_key(&self, id: &TaskId) -> bool {
        self.get(id).is_some()
    }

    /// Returns the number of tasks.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether there are no tasks.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over all tasks. The order may differ between Orca versions.
    pub fn values(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.0.values()
    }

    /// Iterates over all tasks in ID order.
    pub fn in_order(&self) -> impl Iterator<Item = &Task> {
        let mut tasks: Vec<(TaskId, &Task)> = self.values().map(|task| (task.id, task.as_ref())).collect();
        tasks.sort_unstable_by_key(|(id, _)| *id);
        tasks.into_iter().map(|(_, task)| task)
    }

    /// Returns the old and new version of each task that differs in `later`. The cost is proportional to the
    /// difference.
    pub fn changes<'a>(&'a self, later: &'a Self) -> impl Iterator<Item = (Option<&'a Task>, Option<&'a Task>)> {
        self.0.diff(&later.0).map(|item| match item {
            DiffItem::Add(_, new) => (None, Some(new.as_ref())),
            DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old.as_ref()), Some(new.as_ref())),
            DiffItem::Remove(_, old) => (Some(old.as_ref()), None),
        })
    }

    /// Inserts a task. Returns the previous task with the same ID, if any.
    pub(crate) fn insert(&mut self, task: impl Into<Arc<Task>>) -> Option<Arc<Task>> {
        let task: Arc<Task> = task.into();
        self.0.insert(key(&task.id), task)
    }

    pub(crate) fn remove(&mut self, id: &TaskId) -> Option<Arc<Task>> {
        self.0.remove(&key(id))
    }
}

#[cfg(test)]
impl std::ops::Index<&TaskId> for Tasks {
    type Output = Arc<Task>;

    fn index(&self, id: &TaskId) -> &Arc<Task> {
        &self.0[&key(id)]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use model::ServiceSpec;

    use crate::state::codec;
    use crate::test_fixture::{TestCluster, replicas, service, stack};

    #[test]
    fn updated_tasks_share_their_spec_between_old_tasks() {
        let mut world = TestCluster::new(1);
        world.up(stack([ServiceSpec { mode: replicas(20), ..service("web") }])).unwrap();
        world.reconcile();
        let old = model::Task::clone(world.state.tasks.values().next().unwrap());
        for slot in 5..10 {
            let mut task = model::Task { id: model::TaskId::from_random(slot as u128), slot, ..old.clone() };
            Arc::make_mut(&mut task.spec).has_own_endpoint ^= true;
            world.state.put_task(task);
        }

        let encoded = codec::encode_state(&world.state);
        assert_eq!(encoded, prost::Message::encode_to_vec(&api::log::State::from(world.state.clone())));
        for state in [&world.state, &codec::decode_state(&encoded).unwrap()] {
            assert_eq!(BTreeSet::from_iter(state.tasks.values().map(|task| Arc::as_ptr(&task.spec))).len(), 2);
        }
    }

    #[test]
    fn tasks_are_stored_in_creation_order_and_encoded_in_id_order() {
        let mut world = TestCluster::new(1);
        world.up(stack([ServiceSpec { mode: replicas(20), ..service("web") }])).unwrap();
        world.reconcile();
        assert!(world.state.tasks.values().map(|task| task.slot).eq(1..=20));
        let written: api::log::State = prost::Message::decode(&*codec::encode_state(&world.state)).unwrap();
        assert!(written.tasks.is_sorted_by_key(|task| &task.id));
    }
}
