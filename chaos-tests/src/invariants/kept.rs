//! Healthy tasks are left alone: a leader change restarts nothing, and the tasks of a reachable node are not orphaned.

use std::time::Duration;

use manager::state::{Event, State};
use model::{Availability, Health, Place, Task, TaskState};

use super::{Invariant, Moment};
use crate::event::{Author, short};
use crate::world::World;

/// Twice the heartbeat timeout. A node that is reachable for this long must get a heartbeat through, despite elections
/// and broken streams.
const HEARD: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub struct Kept;

impl Invariant for Kept {
    fn check(&mut self, world: &World, moment: &Moment<'_>) -> Result<(), String> {
        let Moment::Entry { before, decided_on, author: Author::Leader, touched, .. } = moment else { return Ok(()) };
        for event in *touched {
            let Event::Task(id) = event else { continue };
            let Some(old) = before.tasks.get(id) else { continue };
            let now = world.state().tasks.get(id);
            let is_given_up = old.status.state != TaskState::Orphaned
                && now.is_some_and(|task| task.status.state == TaskState::Orphaned);
            if is_given_up && is_heard_of(world, old) {
                return Err(format!("task {} ({}) was orphaned although its node is reachable", short(id), old.name));
            }
            let ends = now.is_none_or(|task| !task.is_live());
            let known = decided_on.tasks.get(id).filter(|known| **known == *old);
            if ends && known.is_some_and(|task| is_as_it_should_be(decided_on, task)) {
                return Err(format!("task {} ({}) was stopped for no reason", short(id), old.name));
            }
        }
        Ok(())
    }
}

fn is_heard_of(world: &World, task: &Task) -> bool {
    let since = task.node.and_then(|node| world.node(node)?.reachable_since);
    since.is_some_and(|since| world.now().saturating_sub(since) > HEARD)
}

/// Returns whether `task` is running with the current spec, is not unhealthy, is on an eligible node and is alone in
/// its slot.
fn is_as_it_should_be(state: &State, task: &Task) -> bool {
    let Some(service) = state.services.get(&task.service) else { return false };
    let Some(node) = task.node.and_then(|node| state.nodes.get(&node)) else { return false };
    let place = task.place();
    let is_wanted = match place {
        Place::Slot(slot) => service.spec.mode.slots().is_some_and(|slots| slot <= slots),
        Place::Node(_) => service.spec.mode.slots().is_none(),
    };
    let may_stay = node.spec.availability != Availability::Drain && service.spec.placement.unmet(node).is_none();
    let is_alone = || state.tasks_of(service.id).all(|other| other.id == task.id || other.place() != place);
    let health = task.status.container.as_ref().map_or(Health::None, |container| container.health);
    task.is_live()
        && task.status.state == TaskState::Running
        && health != Health::Unhealthy
        && task.spec_version == service.spec_version
        && !service.removing
        && is_wanted
        && may_stay
        && is_alone()
}
