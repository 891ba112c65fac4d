//! Predicts what the nodes will run once the restores of a rebuild have finished. Pure.

use std::collections::BTreeSet;

use model::{ClusterVolume, Node, Service, SlotKey, Task, TaskState, Timestamp, VolumeUser};

use crate::services::reconcile::Plan;
use crate::services::reconcile::task::new_task;
use crate::state::{IdSource, State};

/// A copy of the state in which tasks are already on the nodes of their volumes.
pub struct Forecast {
    pub state: State,
    ids: IdSource,
}

impl Forecast {
    /// Counts the tasks of the volumes that are restored already. The scheduler may not have assigned them yet.
    pub fn new(state: &State) -> Self {
        // Any seed works, because these tasks never reach the log.
        let mut forecast = Self { state: state.clone(), ids: IdSource::new(0x7072_6f62) };
        for node in state.nodes.values() {
            forecast.assign(&Vec::from_iter(state.volumes.on(node.id)), node);
        }
        forecast
    }

    /// Reserves the names of the lost copies in `group` on `node`, and room for their tasks.
    pub fn restore(&mut self, group: &[&ClusterVolume], node: &Node) {
        self.assign(group, node);
        for copy in group {
            let name = self.state.name_after_rebuild(copy, node);
            if self.state.volumes.get(&name, node.id).is_none() {
                self.state.volumes.insert(ClusterVolume::new(name, node.id, node.name()));
            }
        }
    }

    /// Returns a task for each replica that uses `copies` and still needs a node.
    pub fn tasks(&mut self, copies: &[&ClusterVolume]) -> Vec<Task> {
        let state = &self.state;
        let ids = &mut self.ids;
        let users = BTreeSet::from_iter(copies.iter().flat_map(|copy| state.volume_users(copy)));
        users.into_iter().filter_map(|user| next_task(state, user, ids)).collect()
    }

    fn assign(&mut self, copies: &[&ClusterVolume], node: &Node) {
        for mut task in self.tasks(copies) {
            task.node = Some(node.id);
            task.status.state = TaskState::Assigned;
            self.state.put_task(task);
        }
    }
}

/// Builds the task of a replica, because the orchestrator may not have replaced the lost one yet.
fn next_task(state: &State, user: &VolumeUser, ids: &mut IdSource) -> Option<Task> {
    let service = state.service_named(&user.service)?;
    let slot = SlotKey::Slot(user.slot);
    let is_settled = state.tasks_in_slot(service.id, slot).any(|task| {
        let has_node = task.node.is_some() && !task.status.state.is_terminal();
        task.is_live() && (has_node || task.status.state == TaskState::Complete)
    });

    // An idle service wakes in its first slot, on the node of that slot's volumes.
    let is_wanted = service.has_slot(user.slot) || service.is_idle() && user.slot == 1;

    // Slot 0 stands for a job, which needs no lasting room.
    if is_settled || user.slot == 0 || service.removing || !is_wanted {
        return None;
    }

    let serving =
        Service { spec: service.stable_spec().clone(), spec_version: service.stable_version(), ..service.clone() };
    Some(new_task(state, &serving, slot, ids, Timestamp::NEVER, TaskState::Running, &mut Plan::default()))
}
