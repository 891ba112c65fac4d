//! The task map. Tasks are stored in creation order, because tasks that were created together tend to change together.
//! A log entry that changes thousands of tasks then copies few tree nodes, and two versions of the map are cheap to
//! compare.

use std::sync::Arc;

use crate::model::{Task, TaskId};
use imbl::OrdMap;

use super::IdSource;

/// All tasks, by ID.
#[derive(Clone, Default, PartialEq)]
pub struct Tasks(OrdMap<u128, Arc<Task>>);

fn key(id: &TaskId) -> u128 {
    IdSource::after(id.bits()).position()
}

impl Tasks {
    /// Looks up a task by ID.
    pub fn get(&self, id: &TaskId) -> Option<&Arc<Task>> {
        self.0.get(&key(id))
    }

    /// Returns whether a task with this ID exists.
    pub fn contains_key(&self, id: &TaskId) -> bool {
        self.get(id).is_some()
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

    /// Inserts a task. Returns the previous task with the same ID, if any.
    pub(super) fn insert(&mut self, task: impl Into<Arc<Task>>) -> Option<Arc<Task>> {
        let task: Arc<Task> = task.into();
        self.0.insert(key(&task.id), task)
    }

    pub(super) fn remove(&mut self, id: &TaskId) -> Option<Arc<Task>> {
        self.0.remove(&key(id))
    }
}
