//! Chooses the slots that a replicated service keeps when its replica count changes.

use std::collections::{BTreeMap, BTreeSet};

use model::{NodeId, NodeState, Service, ServiceMode, ServiceSpec, SlotHistory, SlotKey, Task, UpdateOrder};

use crate::state::State;

/// Returns the slot numbering of `service` once it has the spec `after`.
///
/// As in SwarmKit's replicated orchestrator, scaling down removes the slots that are not serving first, and then those
/// on the nodes with the most replicas. Scaling up reuses the lowest free numbers.
pub(super) fn slots_after(state: &State, service: &Service, after: &ServiceSpec) -> SlotHistory {
    let (ServiceMode::Replicated { replicas: old }, ServiceMode::Replicated { replicas: new }) =
        (service.spec.mode, after.mode)
    else {
        return SlotHistory::default();
    };

    let is_interchangeable = service.has_interchangeable_replicas(after);
    if let Some(autoscale) = after.autoscale.filter(|_| is_interchangeable && (1..new).contains(&old)) {
        // A removed replica may still be finishing its requests, and would have to stop for the next one in its slot.
        let is_busy =
            |slot| state.tasks_in_slot(service.id, SlotKey::Slot(slot)).any(|task| !task.status.state.is_terminal());
        let highest = if may_exceed_max(service, after) { autoscale.max.saturating_mul(2) } else { autoscale.max };
        let unused = || (1..=highest).filter(|slot| !service.has_slot(*slot));
        let added = unused().filter(|slot| !is_busy(*slot)).chain(unused().filter(|slot| is_busy(*slot)));
        return history_of(service.slots.numbers(old).chain(added).take(new as usize));
    }

    if new >= old {
        let skipped = service.slots.skipped.iter().skip((new - old) as usize).copied().collect();
        return SlotHistory { skipped, ..SlotHistory::default() };
    }

    let mut slots: Vec<u32> = service.slots.numbers(old).collect();
    // Other services lose their highest slots, so that the user can predict which members remain.
    if is_interchangeable {
        slots = by_priority(state, service, slots);
    }

    history_of(slots.into_iter().take(new as usize))
}

/// Returns whether `max` replicas may run next to removed ones that finish their requests. Those must hold nothing that
/// a new replica could have to wait for, and a deployer's quota does not cover them.
fn may_exceed_max(service: &Service, spec: &ServiceSpec) -> bool {
    let may_overlap = !spec.is_swarm() || spec.default_order() == UpdateOrder::StartFirst;
    let takes_room = spec.reservations() != Default::default()
        || spec.placement.max_replicas > 0
        || spec.placement.anti_affinity.iter().any(|rule| rule.is_required);

    !spec.routes.is_empty() && may_overlap && !takes_room && service.confined_to().is_none()
}

fn history_of(slots: impl Iterator<Item = u32>) -> SlotHistory {
    let kept: BTreeSet<u32> = slots.collect();
    let skipped = (1..kept.last().copied().unwrap_or(0)).filter(|slot| !kept.contains(slot)).collect();
    SlotHistory { skipped, ..SlotHistory::default() }
}

/// How much a task is worth keeping, best first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    Serving,
    /// A task of a new target that has restarted, and may serve only until its next crash.
    Doubtful,
    Idle,
}

/// Sorts slots so that those to keep come first.
fn by_priority(state: &State, service: &Service, slots: Vec<u32>) -> Vec<u32> {
    let is_up = |node: NodeId| state.nodes.get(&node).is_some_and(|node| node.state != NodeState::Down);
    let standing = |task: &Task| {
        let is_of_target = service.has_new_target() && task.spec_version == service.spec_version;
        if !task.status.is_serving() || !task.node.is_some_and(is_up) {
            Standing::Idle
        } else if is_of_target && task.status.restart_count() > 0 {
            Standing::Doubtful
        } else {
            Standing::Serving
        }
    };

    let mut counts: BTreeMap<(Standing, Option<NodeId>), usize> = BTreeMap::new();
    let mut ranked = BTreeSet::new();
    for slot in slots {
        let live = state.tasks_in_slot(service.id, SlotKey::Slot(slot)).filter(|task| task.is_live());
        let (best, node) = live.map(|task| (standing(task), task.node)).min().unwrap_or((Standing::Idle, None));
        let on_node = counts.entry((best, node)).or_default();
        *on_node += 1;
        ranked.insert((best, node.is_none(), *on_node, slot));
    }
    ranked.into_iter().map(|(.., slot)| slot).collect()
}
