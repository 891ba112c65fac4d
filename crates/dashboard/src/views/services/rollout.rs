//! The progress of a rolling update or rollback.

use std::collections::BTreeMap;

use model::{Node, Service, SlotKey, Task, UpdateState};
use serde::Serialize;

use crate::cluster::Snapshot;
use crate::views::rows::{Health, is_outdated, millis, task_health};

/// The number of replicas that are shown individually.
const MAX_REPLICAS: usize = 48;

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub(super) struct Rollout {
    #[cfg_attr(test, ts(as = "crate::test_bindings::Variants<_>"))]
    state: UpdateState,
    message: String,
    started_at: Option<i64>,
    completed_at: Option<i64>,
    /// The number of replicas that are ready with the current spec.
    updated: usize,
    total: usize,
    /// The first replicas, in slot order.
    replicas: Vec<Replica>,
}

#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct Replica {
    task: String,
    name: String,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Health"))]
    health: Health,
    state: String,
    outdated: bool,
}

impl Rollout {
    /// Describes the current or latest rollout, if there was one.
    pub fn of(snapshot: &Snapshot, service: &Service) -> Option<Self> {
        let update = service.update.as_ref()?;
        let slots = task_by_slot(snapshot, service);
        let is_updated = |task: &&&Task| {
            !is_outdated(service, task) && matches!(task_health(snapshot, task).0, Health::Healthy | Health::Complete)
        };

        Some(Self {
            state: update.state,
            message: explain::failure::plain(&update.message),
            started_at: millis(update.started_at),
            completed_at: millis(update.completed_at),
            updated: slots.values().filter(is_updated).count(),
            total: service.spec.mode.slots().map_or(slots.len(), |count| count as usize),
            replicas: slots.values().take(MAX_REPLICAS).map(|task| replica(snapshot, service, task)).collect(),
        })
    }
}

/// Returns the live task of each slot. With `start-first` a slot has two for a while, and the replacement is chosen.
fn task_by_slot<'a>(snapshot: &'a Snapshot, service: &Service) -> BTreeMap<SlotKey, &'a Task> {
    let mut slots = BTreeMap::new();
    let is_replica = |task: &&Task| task.is_live() && !task.is_canary() && service.has_slot(task.slot);
    for task in snapshot.tasks_of(service.id).filter(is_replica) {
        let chosen = slots.entry(task.slot_key()).or_insert(task);
        if !is_outdated(service, task) {
            *chosen = task;
        }
    }
    slots
}

fn replica(snapshot: &Snapshot, service: &Service, task: &Task) -> Replica {
    let name = match task.slot_key() {
        SlotKey::Slot(slot) => format!("Replica {slot}"),
        SlotKey::Node(id) => snapshot.node(id).map_or_else(|| id.to_string(), Node::name),
    };
    let (health, state) = task_health(snapshot, task);
    Replica { task: task.id.to_string(), name, health, state: state.into_owned(), outdated: is_outdated(service, task) }
}
