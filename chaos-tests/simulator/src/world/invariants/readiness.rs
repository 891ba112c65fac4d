//! A task without a health check is reported as serving only once it listens on its published port, or the wait for it
//! has timed out. A task with routes, or of a stack's unproven revision, must always listen first.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::task::LISTEN_TIMEOUT;
use model::ContainerId;

use super::{Invariant, Observation};
use crate::world::World;

/// The earliest time at which each starting container may serve, by node index and container, with the
/// incarnation of the daemon that waits for it.
#[derive(Debug, Default)]
pub struct Readiness(BTreeMap<(usize, ContainerId), (Duration, u64)>);

impl Invariant for Readiness {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::PortPublished { node, container } => {
                let agent = &world.nodes[node];
                let shim = &agent.shims[&container];
                // The node's clock may run fast.
                let timeout = shim.since + LISTEN_TIMEOUT * 3 / 4;
                let record = &agent.containers[&container];
                let must_listen = world.must_listen(node, container);
                if must_listen || record.spec.healthcheck.is_none() {
                    let earliest = shim.listens_at(must_listen).unwrap_or(timeout);
                    self.0.insert((node, container), (earliest, agent.incarnation));
                }
            }
            Observation::Started { node, container } => drop(self.0.remove(&(node, container))),
            // A restarted daemon decides again, because the service may no longer publish a port.
            Observation::Node(node) => {
                self.0.retain(|(node, _), (until, daemon)| {
                    *until > world.now() && world.nodes[*node].incarnation == *daemon
                });
                let mut starting = self.0.keys().filter_map(|(_, id)| world.nodes[node].containers.get(id));
                if let Some(record) = starting.find(|record| record.status.is_serving()) {
                    return Err(format!("{} is reported as serving before it listens", record.name));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
