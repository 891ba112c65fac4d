//! Each published host port of a node belongs to at most one container.

use manager::state::State;
use model::{Node, PortSpec, PublishMode, Service, Task};

use super::{Invariant, Moment};
use crate::world::World;

#[derive(Debug)]
pub struct Ports;

impl Invariant for Ports {
    fn check(&mut self, world: &World, moment: &Moment<'_>) -> Result<(), String> {
        let Moment::Begins { node, .. } = *moment else { return Ok(()) };
        let mut held: Vec<u16> = world.scheduled(node).flat_map(|record| record.ports.clone()).collect();
        held.sort_unstable();
        match held.windows(2).find(|two| two[0] == two[1]) {
            Some(two) => Err(format!("port {} on node {node} is used by two containers", two[0])),
            None => Ok(()),
        }
    }
}

/// Returns the host-mode ports that a container of `service` publishes on its node.
pub fn of_host(service: &Service) -> Vec<u16> {
    let ports = service.spec.ports.iter().filter(|port: &&PortSpec| port.mode == PublishMode::Host);
    ports.filter_map(|port| port.published).collect()
}

/// Returns whether a task on `node` already uses a host port that `task` needs.
pub fn taken(state: &State, node: &Node, task: &Task) -> bool {
    let ports = |task: &Task| state.services.get(&task.service).map(of_host).unwrap_or_default();
    let needed = ports(task);
    let others = state.tasks_on(node.id).filter(|other| !other.status.state.is_terminal());
    others.flat_map(|other| ports(other)).any(|port| needed.contains(&port))
}
