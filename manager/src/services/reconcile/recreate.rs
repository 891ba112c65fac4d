//! Reconciles Compose-style services. Each slot has one task, and a replacement is created only after the old task is
//! completely removed.

use std::collections::BTreeMap;

use model::{Service, SlotKey, Task, TaskState, Timestamp};

use super::Plan;
use super::slots::DesiredSlots;
use super::task::{create, must_evict, new_task, reconcile_task, remove, shut_down};
use crate::state::{Command, IdSource, State};

/// Reconciles one service.
pub fn reconcile(state: &State, service: &Service, now: Timestamp, ids: &mut IdSource, plan: &mut Plan) {
    let desired = DesiredSlots::new(state, service);
    let mut slots: BTreeMap<SlotKey, Vec<&Task>> = desired.iter().map(|slot| (slot, Vec::new())).collect();
    for task in state.tasks_of(service.id) {
        slots.entry(task.slot_key()).or_default().push(task);
    }

    let is_outdated = |task: &Task| task.spec_version != service.spec_version || must_evict(state, service, task);
    for (slot, tasks) in slots {
        if plan.is_full() {
            return;
        }

        // The node gets both changes together, so that the slot's volumes belong to a task at every moment.
        if let [idle] = tasks.as_slice()
            && service.spec.autoscale.is_some()
            && desired.contains(slot)
            && idle.desired == TaskState::Shutdown
            && idle.status.container.is_some()
        {
            if idle.status.state.is_terminal() {
                let next = new_task(state, service, slot, ids, now, TaskState::Running, plan);
                let delete = Command::DeleteTask { task: idle.id, expected_version: idle.meta.version };
                plan.commands.extend([delete, create(service, next)]);
            }
            continue;
        }

        // The runs of a former schedule, or the containers of a service that was idle, would occupy the slot forever.
        let is_kept = |task: &Task| service.keeps_idle_containers() && task.status.container.is_some();
        let ended = tasks.iter().filter(|task| task.desired == TaskState::Shutdown && !is_kept(task));
        plan.commands.extend(ended.map(|task| remove(task)));

        let current = tasks.iter().find(|task| task.is_live());
        match current {
            Some(task) if is_kept(task) => plan.commands.push(shut_down(task)),
            Some(task) if !desired.keeps(slot) || is_outdated(task) => plan.commands.push(remove(task)),
            Some(task) => reconcile_task(state, service, task, now, ids, plan),
            // The old container must be gone before the new one takes its name, volumes and ports.
            None if desired.contains(slot) && tasks.is_empty() => {
                let task = new_task(state, service, slot, ids, now, TaskState::Running, plan);
                plan.commands.push(create(service, task));
            }
            None => {}
        }
    }
}
