//! Separates a node's Compose projects from the objects that belong to a swarm.

use crate::model::{ServiceSpec, Stack};

/// The owner of the copies that projects have of the swarm's secrets and configs. It is not a valid stack name, and
/// like any owned object, a copy is deleted once it is unused.
const SWARM_OWNER: &str = "(swarm)";

/// Returns whether `stack` may carry a secret or config of `owner` because `State::copy_external_files` has added it.
pub(super) fn is_external_copy(stack: &Stack, owner: Option<&str>) -> bool {
    stack.services.iter().any(ServiceSpec::belongs_to_node) && owner.is_none_or(|owner| owner == SWARM_OWNER)
}
