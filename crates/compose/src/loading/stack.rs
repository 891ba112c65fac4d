//! The defaults in which a stack differs from a Compose project. Pure.

use std::collections::BTreeSet;

use compose_spec::Project;
use model::{DependencyCondition, RestartCondition, Stack};

/// Prefixes the services of `stack` with `name`, and sets the restart policies and network drivers that `project`
/// leaves unspecified.
pub fn apply_defaults(stack: &mut Stack, project: &Project, name: &str) {
    let complete = DependencyCondition::ServiceCompletedSuccessfully;
    let dependencies = stack.services.iter().flat_map(|service| service.depends_on.clone());
    let awaited: BTreeSet<String> =
        dependencies.filter(|(_, on)| on.condition == complete).map(|(key, _)| key).collect();

    for service in &mut stack.services {
        service.name = format!("{name}_{}", service.key());
        service.labels.insert(model::STACK_IMAGE_LABEL.into(), service.container.image.clone());
        // As in Swarm, a service restarts always, and a job on failure. A scheduled job does not restart. Nor does a
        // migration, as under `up`: each attempt would apply its first steps again.
        if service.step_of.is_none() && service.schedule.is_none() && !has_restart_policy(project, service.key()) {
            service.container.restart.condition = if awaited.contains(service.key()) {
                RestartCondition::No
            } else if service.mode.is_job() {
                RestartCondition::OnFailure
            } else {
                RestartCondition::Always
            };
        }
    }

    // Networks default to the overlay driver, as with `network create -d overlay`.
    for network in stack.networks.iter_mut().filter(|network| network.driver.is_empty() && !network.is_shared_link()) {
        network.driver = "overlay".into();
    }
}

/// Returns whether the Compose file sets `restart` or `deploy.restart_policy` for a service.
fn has_restart_policy(project: &Project, key: &str) -> bool {
    let service = project.services().find(|service| service.name == key);
    service.is_some_and(|service| {
        let policy = service.node.get("deploy").and_then(|deploy| deploy.as_map()?.get("restart_policy"));
        service.node.get("restart").is_some() || policy.is_some()
    })
}
