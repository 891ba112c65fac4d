//! Services that share a local volume are placed together: a task gets no empty copy of a volume that another service
//! uses elsewhere, unless a per-node limit asks for its replicas to be spread.

use model::{ClusterVolume, Service};

use super::{Invariant, Observation};
use crate::stacks::named_volumes;
use crate::world::World;

#[derive(Debug)]
pub struct SharedVolumes;

impl Invariant for SharedVolumes {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Entry { base_state, .. } = observation else { return Ok(()) };
        for (task, node) in observation.assigned_tasks(world) {
            if base_state.services.get(&task.service).is_none_or(|service| service.spec.placement.max_replicas > 0) {
                continue;
            }

            let is_new = |name: &&String| {
                !node.description.volumes.contains(*name) && base_state.volumes.get(name, node.id).is_none()
            };
            for name in task.volumes.keys().filter(is_new) {
                let shares = |other: &Service| {
                    let is_other = other.id != task.service && !other.removing && !other.spec.mode.is_global();
                    is_other && named_volumes(&other.spec.container, task.slot).any(|it| it == *name)
                };
                let is_shared = |copy: &&ClusterVolume| {
                    copy.users.iter().filter_map(|user| base_state.service_named(&user.service)).any(shares)
                };
                let nodes: Vec<_> = world.state().volumes.named(name).filter(is_shared).map(|copy| copy.node).collect();
                if !nodes.is_empty() && !nodes.contains(&node.id) {
                    return Err(format!("{} was placed away from the services that share volume {name}", task.name));
                }
            }
        }
        Ok(())
    }
}
