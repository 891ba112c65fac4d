//! Healthy tasks are left alone: a leader change restarts nothing, and the tasks of a reachable node are not orphaned.

use std::time::Duration;

use manager::state::{Command, Entry, Event, State, Verdict};
use model::{Availability, ContainerPhase, Health, Service, SlotKey, Task, TaskState};

use super::{Invariant, Observation};
use crate::event::{Author, short_id};
use crate::world::World;

/// How long a node must have been reachable before orphaning its tasks is a violation. This is twice the heartbeat
/// timeout, which is enough for a heartbeat to arrive despite elections and broken streams.
const HEARTBEAT_GRACE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct NoSpuriousRestart;

impl Invariant for NoSpuriousRestart {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, base_state, entry, author: Author::Leader, touched } = observation else {
            return Ok(());
        };
        for event in *touched {
            let Event::Task(id) = event else { continue };
            let Some(old) = before.tasks.get(id) else { continue };
            let now = world.state().tasks.get(id);
            let is_orphaned = old.status.state != TaskState::Orphaned
                && now.is_some_and(|task| task.status.state == TaskState::Orphaned);

            if is_orphaned && is_node_reachable(world, old) {
                return Err(format!(
                    "task {} ({}) was orphaned although its node is reachable",
                    short_id(id),
                    old.name
                ));
            }

            let is_stopping = now.is_none_or(|task| !task.is_live());
            let known = base_state.tasks.get(id).filter(|known| **known == *old);
            // The rollback of a canary also restores the replica count.
            let versions = before.services.get(&old.service).zip(world.state().services.get(&old.service));
            let is_surplus = versions.is_some_and(|(was, is)| was.is_in_canary() && !is.has_slot(old.slot));

            // A service that a user has pruned is removed later, by the leader.
            let is_pruned = versions.is_some_and(|(was, is)| was.retiring && is.removing);
            let is_undone = versions.is_some_and(|(_, is)| is_rolled_back(entry, is) && !is_wanted(is, old));
            let preview = before.services.get(&old.service).and_then(|service| service.spec.preview());
            if is_stopping
                && !preview.is_some_and(|stack| observation.expired_previews().contains(&stack))
                && !is_undone
                && !is_surplus
                && !is_pruned
                && known.is_some_and(|task| should_keep_running(base_state, task))
            {
                return Err(format!("task {} ({}) was stopped for no reason", short_id(id), old.name));
            }
        }
        Ok(())
    }
}

/// Returns whether `entry` rolls back the service, or the failed release of its stack.
fn is_rolled_back(entry: &Entry, service: &Service) -> bool {
    entry.commands.iter().any(|command| match command {
        Command::SettleRelease { stack, verdict: Verdict::RollBack { .. }, .. } => {
            service.spec.owning_stack() == Some(stack.as_str())
        }
        Command::RollbackService { service: id, failed: Some(_), .. } => *id == service.id,
        _ => false,
    })
}

/// Returns whether the target of `service` still has the revision and the slot of `task`.
fn is_wanted(service: &Service, task: &Task) -> bool {
    !service.removing && service.spec_version == task.spec_version && has_slot(service, task.slot_key())
}

fn has_slot(service: &Service, key: SlotKey) -> bool {
    match key {
        SlotKey::Slot(slot) => service.spec.mode.slots().is_some_and(|slots| service.slots.contains(slots, slot)),
        SlotKey::Node(_) => service.spec.mode.slots().is_none(),
    }
}

fn is_node_reachable(world: &World, task: &Task) -> bool {
    let since = task.node.and_then(|node| world.node(node)?.reachable_since);
    since.is_some_and(|since| world.now().saturating_sub(since) > HEARTBEAT_GRACE)
}

/// Returns whether `task` is running with the current spec, is not unhealthy or crashing, is on an eligible node and
/// is alone in its slot.
fn should_keep_running(state: &State, task: &Task) -> bool {
    let Some(service) = state.services.get(&task.service) else { return false };
    let Some(node) = task.node.and_then(|node| state.nodes.get(&node)) else { return false };
    let key = task.slot_key();
    let may_stay = node.spec.availability != Availability::Drain && service.may_run_on(node);
    let is_alone = || state.tasks_of(service.id).all(|other| other.id == task.id || other.slot_key() != key);
    let health = task.status.container.as_ref().map_or(Health::None, |container| container.health);
    let keeps_crashing =
        task.status.containers().any(|it| it.phase == ContainerPhase::Restarting && it.restart_count > 2);
    // The task's state is `Running` after its first failed step, but nothing of the release has worked.
    let has_failed_step = !task.spec.group.is_empty() && !task.status.is_serving() && task.status.restart_count() > 0;

    task.is_live()
        && !(has_failed_step && service.has_new_target())
        && !(keeps_crashing && service.spec.is_swarm())
        && task.status.state == TaskState::Running
        && health != Health::Unhealthy
        && task.spec_version == if service.is_in_canary() { service.stable_version() } else { service.spec_version }
        // A target whose update has failed gives its slots back, unless it serves.
        && (task.status.is_serving() || !service.is_paused() || task.spec_version == service.stable_version())
        && !service.removing
        // A task is stopped before the last look at its storage.
        && task.storage_check_since.is_none()
        // The `schedules` invariant covers the tasks of runs.
        && task.run.is_none()
        && has_slot(service, key)
        && may_stay
        && task.volumes.keys().all(|name| state.move_of(name, node.id).is_none_or(|it| is_still_copying(state, it)))
        && is_alone()
}

fn is_still_copying(state: &State, moving: &model::VolumeMove) -> bool {
    let report = state.nodes.get(&moving.target).and_then(|target| moving.report_of(target));
    moving.phase == model::MovePhase::Copying && report.is_none_or(|it| it.outcome != model::MoveOutcome::Done)
}
