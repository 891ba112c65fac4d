//! Keeps the names and ports that a release drops from its endpoints, until that release has converged (ADR 83).

use std::collections::BTreeSet;

use model::{EndpointPort, NamedEndpoint, Service, ServiceSpec};

use super::Draft;
use super::partial_release::aliases;
use crate::state::State;

/// The most former endpoints of a service. The oldest stay, because they belong to the last release that worked.
const FORMER_MAX: usize = 16;

impl Draft<'_> {
    /// Adds to [`Service::former_endpoints`] what the new release of `stack` has changed.
    pub(super) fn keep_former_endpoints(&mut self, before: &State, stack: &str) {
        for old in before.services_of_stack(stack).filter(|it| it.spec.is_swarm() && !it.removing) {
            self.amend_service(old.id, |service| {
                let dropped = old.serving_spec().endpoints.iter().filter(|it| !old.former_endpoints.contains(it));
                service.former_endpoints.extend(dropped.cloned());
                service.former_endpoints.retain(|it| !service.spec.endpoints.contains(it));
                service.former_endpoints.truncate(FORMER_MAX);
            });
        }
    }

    /// Updates the former endpoints, and drops those that are no longer needed. Call this once, after an entry.
    pub(super) fn release_former_endpoints(&mut self, before: &State) {
        let after = self.state.clone();
        let changed = self.changed_services(before);
        let members = changed.iter().filter_map(|id| after.services.get(id)?.spec.stack.as_ref());

        for stack in BTreeSet::from_iter(members.map(|member| &member.stack)) {
            for service in after.services_of_stack(stack).filter(|it| !it.former_endpoints.is_empty()) {
                let has_converged = after.has_converged(stack);
                let is_needed = |former: &NamedEndpoint| {
                    let mut others = after.services_of_stack(stack).filter(|other| other.id != service.id);
                    !has_converged && !others.any(|other| has_taken_over(&after, other, former))
                };
                self.amend_service(service.id, |it| {
                    it.former_endpoints.retain(is_needed);
                    it.former_endpoints.iter_mut().for_each(|former| follow_targets(former, service.serving_spec()));
                });
            }
        }
    }
}

/// Gives each port of `former` the target of its successor in `spec`: the port of the same name, or the only unnamed
/// one.
fn follow_targets(former: &mut NamedEndpoint, spec: &ServiceSpec) {
    let Some(current) = spec.endpoint_named(former.name()) else { return };
    let is_only = former.ports.len() == 1 && current.ports.len() == 1;

    for port in &mut former.ports {
        let is_successor =
            |it: &&EndpointPort| it.protocol == port.protocol && it.name == port.name && (is_only || it.name.is_some());
        port.target = current.ports.iter().find(is_successor).map_or(port.target, |it| it.target);
    }
}

/// Returns whether `heir` serves under a name of `former`. The name must not lead to both, which may be databases.
fn has_taken_over(state: &State, heir: &Service, former: &NamedEndpoint) -> bool {
    let mut names = aliases(&heir.spec);
    names.extend([heir.spec.key(), &heir.spec.name]);

    former.names.iter().any(|name| names.contains(name.as_str()))
        && state.tasks_of(heir.id).any(|task| task.is_live() && task.status.is_serving())
}
