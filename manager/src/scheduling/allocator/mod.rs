//! Allocates network subnets, per-node address leases, and service VIPs and ports. Pure. Reads the state and returns
//! commands.

mod endpoints;
mod lan;
mod node_blocks;
mod subnets;
#[cfg(test)]
mod tests;

pub use endpoints::network_missing_vip;
pub use lan::full_range;
pub use node_blocks::exhausted_range;
pub use subnets::{default_pools, exhausted_pools};

use super::dirty_set::DirtySet;
use crate::state::{Command, State};

/// Returns commands for all missing allocations in `scope` that can be satisfied.
pub fn allocate(state: &State, scope: &DirtySet) -> Vec<Command> {
    let mut commands = Vec::new();
    subnets::allocate(state, &mut commands);
    node_blocks::allocate(state, scope, &mut commands);
    if commands.is_empty() {
        commands.extend(state.networks.values().flat_map(|network| lan::reclaim(state, network)));
    }
    endpoints::allocate(state, scope, &mut commands);
    commands
}
