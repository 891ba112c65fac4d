//! The tasks by id. Those that were made together change together, so they lie together: an entry that changes thousands of them copies
//! few parts of the map, and two versions of it differ in few.

use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use model::{Task, TaskId};

use super::IdSource;

/// All tasks.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Tasks(OrdMap<u128, Arc<Task>>);

fn key(id: &TaskId) -> u128 {
    IdSource::after(id.bits()).position()
}

impl Tasks {
    /// The one of this id.
    pub fn get(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.0.get(&key(id))
    }

    /// The same, to be changed behind the back of the state's indexes: for who breaks a state on purpose.
    pub fn get_mut(&mut self, id: &TaskId) -> Option<&mut Arc<Task>> {
        self.0.get_mut(&key(id))
    }

    /// Whether there is one of this id.
    pub fn contains_key(&self, id: &TaskId) -> bool {
        self.get(id).is_some()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// All of them, in an order that another release need not have.
    pub fn values(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.0.values()
    }

    /// All of them in the order of their ids.
    pub fn in_order(&self) -> impl Iterator<Item = &Task> {
        let mut tasks: Vec<(TaskId, &Task)> = self.values().map(|task| (task.id, task.as_ref())).collect();
        tasks.sort_unstable_by_key(|(id, _)| *id);
        tasks.into_iter().map(|(_, task)| task)
    }

    /// Those that differ in a later version, as they were and as they are. Costs what differs.
    pub fn changes<'a>(&'a self, later: &'a Self) -> impl Iterator<Item = (Option<&'a Task>, Option<&'a Task>)> {
        self.0.diff(&later.0).map(|item| match item {
            DiffItem::Add(_, new) => (None, Some(new.as_ref())),
            DiffItem::Update { old: (_, old), new: (_, new) } => (Some(old.as_ref()), Some(new.as_ref())),
            DiffItem::Remove(_, old) => (Some(old.as_ref()), None),
        })
    }

    /// Puts it in the place of the one with its id, which is returned.
    pub(super) fn insert(&mut self, task: Task) -> Option<Arc<Task>> {
        self.0.insert(key(&task.id), Arc::new(task))
    }

    pub(super) fn remove(&mut self, id: &TaskId) -> Option<Arc<Task>> {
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
    use model::ServiceSpec;

    use crate::state::codec;
    use crate::world::{World, replicas, service, stack};

    #[test]
    fn they_lie_as_they_were_made_and_are_written_in_the_order_of_their_ids() {
        let mut world = World::new(1);
        world.up(stack([ServiceSpec { mode: replicas(20), ..service("web") }])).unwrap();
        world.settle();
        assert!(world.state.tasks.values().map(|task| task.slot).eq(1..=20));
        let written: api::log::State = prost::Message::decode(&*codec::encode_state(&world.state)).unwrap();
        assert!(written.tasks.is_sorted_by_key(|task| &task.id));
    }
}
