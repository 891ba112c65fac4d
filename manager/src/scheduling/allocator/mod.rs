//! Allocates network subnets, per-node address leases, and service VIPs and ports. Pure. Reads the state and returns
//! commands.

#[cfg(test)]
mod capacity_tests;
mod endpoints;
mod lan;
mod node_blocks;
mod pass;
mod standalone;
mod subnets;
#[cfg(test)]
mod tests;

pub use endpoints::network_missing_vip;
pub use lan::full_range;
pub use node_blocks::exhausted_range;
pub use subnets::{default_pools, exhausted_pools};

use std::collections::BTreeSet;

use super::dirty_set::DirtySet;
use crate::state::{Command, State};
use pass::Pass;

/// Returns commands for all missing allocations in `scope` that can be satisfied.
pub fn allocate(state: &State, scope: &DirtySet) -> Vec<Command> {
    let mut commands = Vec::new();
    subnets::allocate(state, &mut commands);
    let mut pass = Pass::new(state);
    node_blocks::allocate(state, scope, &mut pass, &mut commands);

    // A network whose leases change now is in the scope of the next pass.
    let changing = BTreeSet::from_iter(commands.iter().filter_map(|command| match command {
        Command::SetLease { network, .. } | Command::SetSubnets { network, .. } => Some(*network),
        _ => None,
    }));
    for network in scope.networks(state).filter(|network| !changing.contains(&network.id)) {
        commands.extend(node_blocks::release_idle_blocks(state, network, &pass.fixed));
    }

    if commands.is_empty() {
        commands.extend(state.networks.values().flat_map(|network| lan::reclaim(state, network)));
    }
    endpoints::allocate(state, scope, &mut pass, &mut commands);
    commands
}
