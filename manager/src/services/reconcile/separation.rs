//! Moves the replicas that break a required anti-affinity rule, as after a new rule or a change of node labels, and
//! those that keep a pending task off a node.
//!
//! A service moves one replica at a time, with the hand-over of an update. A replica without another node stays.

use model::{Service, SlotVolume, Task};

use super::slots::Slot;
use super::{Plan, update};
use crate::scheduling::scheduler::anti_affinity::Neighbours;
use crate::scheduling::scheduler::mobility::{is_leaving, is_movable};
use crate::scheduling::scheduler::{check_fit, vacancy};
use crate::state::{Command, State};

/// Marks the slots that are moving. If there is none, turns the next task to move into an old task of its slot.
pub fn mark(state: &State, service: &Service, slots: &mut [Slot<'_>], plan: &Plan) {
    resolve_conflicts(state, service, slots, plan);
    make_room(state, service, slots, plan);
}

fn make_room(state: &State, service: &Service, slots: &mut [Slot<'_>], plan: &Plan) {
    let Some(vacancy) = vacancy::find(state, service.id) else { return };
    let may_begin = !is_busy(state, service, slots, plan);

    for slot in slots {
        let nodes = || slot.live().filter_map(|task| task.node);
        let is_moving = nodes().count() > 1 && nodes().any(|node| vacancy.nodes.contains(&node));
        if is_moving || may_begin && slot.live().any(|task| Some(task.id) == vacancy.next) {
            slot.separate();
        }
    }
}

fn resolve_conflicts(state: &State, service: &Service, slots: &mut [Slot<'_>], plan: &Plan) {
    let Some(sample) = slots.iter().find_map(|slot| slot.current) else { return };
    let neighbours = Neighbours::of(state, sample);
    for slot in slots.iter_mut().filter(|slot| slot.current.is_some_and(|task| task.node.is_some())) {
        slot.is_separating = slot.old.iter().any(|old| neighbours.is_too_close(old));
    }

    let has_conflict = slots.iter().filter_map(|slot| slot.current).any(|task| neighbours.is_too_close(task));
    if !has_conflict || service.has_new_target() || is_busy(state, service, slots, plan) {
        return;
    }

    let staying = Neighbours::among(state, sample, |task| !is_leaving(state, task));
    let should_move = |task: &Task| {
        staying.is_too_close(task)
            && is_movable(state, service, task)
            && SlotVolume::of_task(service, task).count() == 0
    };
    if let Some(slot) = slots.iter_mut().rfind(|slot| slot.current.is_some_and(should_move)) {
        slot.old.extend(slot.current.take_if(|task| check_fit(state, task, &[]).is_ok()));
    }
}

/// Returns whether the service is replacing tasks, or this plan may already move the other side of a conflict.
fn is_busy(state: &State, service: &Service, slots: &[Slot<'_>], plan: &Plan) -> bool {
    let avoided = state.avoided_by(service, service.spec_version);
    let creates_neighbour = |command: &Command| match command {
        Command::CreateTask { task, .. } => avoided.iter().any(|(_, other)| other.id == task.service),
        _ => false,
    };

    // Next to a paused target, the tasks of the stable revision are old but stay.
    let is_replaced = |slot: &Slot<'_>| {
        if service.has_new_target() { slot.live().count() > 1 } else { !slot.old.is_empty() }
    };

    service.retiring
        || update::running(service).is_some()
        || slots.iter().any(|slot| is_replaced(slot) || slot.has_stopping_task)
        || plan.commands.iter().any(creates_neighbour)
}
