//! No IP address is assigned twice, either in the cluster state or among running containers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use manager::state::invariants;
use model::{ContainerId, TaskState};

use super::{Invariant, Observation};
use crate::world::World;

/// The current owner of each address: a node index and a container.
#[derive(Debug, Default)]
pub struct Addresses(BTreeMap<IpAddr, (usize, ContainerId)>);

impl Invariant for Addresses {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            // This checks all state invariants, not only those about addresses.
            Observation::Entry { .. } if world.is_full_check_due() => {
                invariants::check(world.state()).map_err(|broken| format!("a state invariant is violated: {broken}"))
            }
            Observation::Started { node, container } => self.claim(world, node, container),
            Observation::Exited { node, container, .. } => {
                let record = world.nodes[node].containers.get(&container);
                for address in record.into_iter().flat_map(|record| &record.addresses) {
                    if self.0.get(address) == Some(&(node, container)) {
                        self.0.remove(address);
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

impl Addresses {
    fn claim(&mut self, world: &World, node: usize, container: ContainerId) -> Result<(), String> {
        let Some(record) = world.nodes[node].containers.get(&container) else { return Ok(()) };
        // Skip orphaned tasks. A node keeps following its last assignments until it learns that its task is orphaned.
        if is_orphaned(world, (node, container)) {
            return Ok(());
        }

        for address in &record.addresses {
            let before = self.0.insert(*address, (node, container));
            let other = before.filter(|other| *other != (node, container) && !is_orphaned(world, *other));
            if let Some((at, other)) = other {
                let other = other.short();
                return Err(format!(
                    "address {} of {} is also used by container {other} on node {at}",
                    address, record.name
                ));
            }
        }
        Ok(())
    }
}

/// Returns whether the container's task was orphaned or deleted because its node is down. Such a container is isolated
/// from the others and stops when its node reconnects.
fn is_orphaned(world: &World, (node, container): (usize, ContainerId)) -> bool {
    let task = world.nodes[node].containers.get(&container).and_then(|record| world.state().tasks.get(&record.task));
    task.is_none_or(|task| task.status.state == TaskState::Orphaned)
}
