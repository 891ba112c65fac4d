//! Each published host port of a node belongs to at most one container.

use manager::state::State;
use model::{Node, Task};

use super::{Invariant, Observation};
use crate::world::World;
use crate::world::node::host_ports;

#[derive(Debug)]
pub struct Ports;

impl Invariant for Ports {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Started { node, .. } = *observation else { return Ok(()) };
        let mut ports: Vec<u16> = world.scheduled_containers(node).flat_map(|record| record.ports.clone()).collect();
        ports.sort_unstable();
        match ports.windows(2).find(|two| two[0] == two[1]) {
            Some(two) => Err(format!("port {} on node {node} is used by two containers", two[0])),
            None => Ok(()),
        }
    }
}

/// Returns whether a task on `node` already uses a host port that `task` needs.
pub fn has_conflict(state: &State, node: &Node, task: &Task) -> bool {
    let ports = |task: &Task| state.services.get(&task.service).map(|it| host_ports(it, task)).unwrap_or_default();
    let needed = ports(task);
    let others = state.tasks_on(node.id).filter(|other| !other.status.state.is_terminal());
    others.flat_map(|other| ports(other)).any(|port| needed.contains(&port))
}
