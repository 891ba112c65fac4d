//! Divides image names among stacks, and decides where a stack may build.

use std::collections::BTreeSet;

use model::grants::{Quota, command};
use model::preview::is_covered;
use model::tenant::{ImageOwners, Tenant};
use model::{NodeId, ServiceSpec};
use oci::Reference;

use super::ownership::known_stacks;
use super::{Forbidden, Scope, Verdict};
use crate::state::State;

/// Describes the user of `stacks` to the manager `node`.
pub fn tenant(state: &State, stacks: &BTreeSet<String>, node: NodeId) -> Tenant {
    let images = owners(state, stacks);
    Tenant { builds: stacks.iter().map(|stack| (stack.clone(), build_quota(state, stack, node))).collect(), images }
}

/// Checks that a service of `stack` names no image of another stack, except one that an admin has given to `stack`.
pub fn check(state: &State, scope: &Scope, spec: &ServiceSpec, stack: &str) -> Verdict {
    let owners = owners(state, &scope.0);
    let is_foreign = |image: &str| image.parse::<Reference>().is_ok_and(|it| owners.is_foreign(&it.familiar_name()));
    let deployed = state.service_specs().filter(|known| known.owning_stack() == Some(stack));
    let given = BTreeSet::from_iter(deployed.flat_map(|known| known.images()));

    let found = spec.images().find(|image| !given.contains(image) && is_foreign(image));
    found.map_or(Ok(()), |image| Err(Forbidden::entry("image,volumes", "another stack's image", image)))
}

fn owners(state: &State, own: &BTreeSet<String>) -> ImageOwners {
    let known = BTreeSet::from_iter(known_stacks(state).chain(state.grants.keys().map(String::as_str)));
    let others = known.into_iter().filter(|stack| !is_covered(own, stack));
    ImageOwners { own: own.clone(), others: others.map(str::to_owned).collect(), reserved: reserved_names(state, own) }
}

/// Returns `STACK-SERVICE` for each service that a stack other than `own` has, or that a rollback could restore.
fn reserved_names(state: &State, own: &BTreeSet<String>) -> BTreeSet<String> {
    let mut services = BTreeSet::new();
    for spec in state.service_specs().chain(state.release_specs()).filter(|spec| !spec.belongs_to_node()) {
        let Some(stack) = spec.owning_stack().filter(|stack| !is_covered(own, stack)) else { continue };
        let members = spec.group.members().map(|member| member.name.as_str());
        services.extend(members.chain([spec.key()]).map(|key| (stack, key)));
    }
    services.into_iter().map(|(stack, key)| format!("{stack}-{key}").to_lowercase()).collect()
}

fn build_quota(state: &State, stack: &str, node: NodeId) -> Result<Quota, String> {
    let granted = state.grants_of(stack);
    let node = state.nodes.get(&node);
    match granted.nodes.iter().find(|constraint| node.is_none_or(|node| !constraint.is_met(node))) {
        None => Ok(granted.quota),
        Some(unmet) => Err(format!(
            "stack {stack} is limited to nodes with {unmet}, so it cannot build on this manager; connect to a manager \
             that matches, or build elsewhere and push to a registry; an admin can allow it with `{}`",
            command(stack, "node-rm", &unmet.to_string())
        )),
    }
}
