//! Allocates network subnets, per-node address leases, and service VIPs and ports. Pure. Reads the state and returns
//! commands.

mod endpoints;
mod leases;
mod subnets;
#[cfg(test)]
mod tests;

pub use endpoints::without_address;
pub use leases::can_lease;
pub use subnets::{default_pools, exhausted_pools};

use crate::scope::Scope;
use crate::state::{Command, State};

/// Returns commands for all missing allocations in `scope` that can be satisfied.
pub fn allocate(state: &State, scope: &Scope) -> Vec<Command> {
    let mut commands = Vec::new();
    subnets::allocate(state, &mut commands);
    leases::allocate(state, scope, &mut commands);
    endpoints::allocate(state, scope, &mut commands);
    commands
}
