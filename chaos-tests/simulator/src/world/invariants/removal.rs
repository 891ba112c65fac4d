//! A node that learns that it was removed stops the cluster's tasks, also after a reboot.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Invariant, Observation};
use crate::world::World;

/// How long a daemon may take to stop its tasks. It covers their hooks and grace periods.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// For each node that was notified, the incarnation of its daemon and the time since which that daemon has known.
#[derive(Debug, Default)]
pub struct Removal(BTreeMap<usize, (u64, Duration)>);

impl Invariant for Removal {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        if let Observation::RemovalReported(node) = *observation {
            self.0.entry(node).or_insert((world.nodes[node].incarnation, world.now()));
        }

        for (index, (incarnation, since)) in &mut self.0 {
            let node = &world.nodes[*index];
            if !node.alive || node.incarnation != *incarnation {
                (*incarnation, *since) = (node.incarnation, world.now());
            }
            let running = node.shims.iter().filter(|(_, shim)| shim.is_running());
            let task = running.filter_map(|(id, _)| node.containers.get(id)).find(|record| !record.is_compose);
            if let Some(record) = task.filter(|_| world.now() > *since + STOP_TIMEOUT) {
                return Err(format!("removed node {index} still runs {}", record.name));
            }
        }
        Ok(())
    }
}
