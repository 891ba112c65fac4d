//! Definitions that managers and nodes share to keep the services of a deployer inside their stack.

use std::collections::BTreeMap;

/// The label that managers set on a service that a deployer has written, and copy to the containers of its new tasks.
/// The value is the stack's name. A node lets such a container mount only plain volumes of that stack.
pub const CONFINED_LABEL: &str = "io.orca.confined";

/// The label of a network, secret or config that lists, separated by commas, the other stacks whose deployers may use
/// the object.
pub const SHARED_WITH_LABEL: &str = "io.orca.shared-with";

/// Returns the stacks with which an object that has these labels is shared.
pub fn shared_with(labels: &BTreeMap<String, String>) -> impl Iterator<Item = &str> {
    let stacks = labels.get(SHARED_WITH_LABEL).into_iter().flat_map(|list| list.split(','));
    stacks.map(str::trim).filter(|stack| !stack.is_empty())
}

/// Returns whether the [`SHARED_WITH_LABEL`] among an object's `labels` lists `stack`.
pub fn is_shared_with(labels: &BTreeMap<String, String>, stack: &str) -> bool {
    shared_with(labels).any(|it| it == stack)
}
