//! Scaling down a swarm service without volumes keeps its serving tasks, and takes tasks from the fullest nodes.

use manager::state::{Event, State};
use model::{NodeId, NodeState, Service, ServiceMode, SlotKey};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug)]
pub struct ScaleDown;

impl Invariant for ScaleDown {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { before, touched, .. } = observation else { return Ok(()) };
        for event in *touched {
            let Event::Service(id) = event else { continue };
            let Some((old, new)) = before.services.get(id).zip(world.state().services.get(id)) else { continue };
            let (ServiceMode::Replicated { replicas: from }, ServiceMode::Replicated { replicas: to }) =
                (old.spec.mode, new.spec.mode)
            else {
                continue;
            };
            if to >= from || !new.spec.is_swarm() || new.spec.ordered || new.spec.mounts().next().is_some() {
                continue;
            }

            let kept: Vec<_> = new.slots.numbers(to).map(|slot| serving_node(before, old, slot)).collect();
            let count = |node| kept.iter().filter(|other| **other == node).count();
            let fullest = kept.iter().map(|node| count(*node)).max().unwrap_or(0);
            let removed = old.slots.numbers(from).filter(|slot| !new.slots.contains(to, *slot));
            let mut nodes = removed.filter_map(|slot| serving_node(before, old, slot));
            if nodes.any(|node| kept.contains(&None) || count(Some(node)) + 1 < fullest) {
                return Err(format!(
                    "scaling down {} removed the wrong task and kept those on {kept:?}",
                    new.spec.name
                ));
            }
        }
        Ok(())
    }
}

fn serving_node(state: &State, service: &Service, slot: u32) -> Option<NodeId> {
    let tasks =
        state.tasks_in_slot(service.id, SlotKey::Slot(slot)).filter(|it| it.is_live() && it.status.is_serving());
    let is_new_target = |version| service.has_new_target() && version == service.spec_version;
    let tasks = tasks.filter(|task| !is_new_target(task.spec_version) || task.status.restart_count() == 0);
    let nodes = tasks.filter_map(|task| state.nodes.get(&task.node?));
    nodes.filter(|node| node.state != NodeState::Down).map(|node| node.id).min()
}
