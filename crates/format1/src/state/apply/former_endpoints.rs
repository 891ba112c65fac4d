//! Keeps the names and ports that a release drops from its endpoints, until that release has converged.

use std::collections::BTreeSet;

use crate::model::{NamedEndpoint, Service};

use super::Draft;
use super::partial_release::aliases;
use crate::state::{MovedTargets, State};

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
    pub(super) fn update_former_endpoints(&mut self, before: &State) {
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
                let old = before.services.get(&service.id).unwrap_or(service);
                let moved = MovedTargets::between(old.serving_spec(), service.serving_spec());

                self.amend_service(service.id, |it| {
                    it.former_endpoints.retain(is_needed);
                    for port in it.former_endpoints.iter_mut().flat_map(|former| &mut former.ports) {
                        port.target = moved.target_of(port);
                    }
                });
            }
        }
    }
}

/// Returns whether `heir` serves under a name of `former`. The name must not lead to both, which may be databases.
fn has_taken_over(state: &State, heir: &Service, former: &NamedEndpoint) -> bool {
    let mut names = aliases(&heir.spec);
    names.extend([heir.spec.key(), &heir.spec.name]);

    former.names.iter().any(|name| names.contains(name.as_str()))
        && state.tasks_of(heir.id).any(|task| task.is_live() && task.status.is_serving())
}
