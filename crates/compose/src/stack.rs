//! The defaults in which a stack differs from a Compose project. Pure.

use std::collections::BTreeSet;

use compose_spec::Project;
use model::{DependencyCondition, RestartCondition, Stack};

/// The maximum number of restarts of a service that other services wait for with `service_completed_successfully`.
/// After the last restart, the release fails.
///
/// The restart delays add up to about 30 seconds, which gives the service's own dependencies time to start.
const MAX_RESTARTS: u64 = 8;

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
        // As in Swarm, the default restart condition in a stack is to always restart. The exceptions are jobs and
        // services that other services wait to complete, which restart only on failure, and scheduled jobs, which do
        // not restart.
        if service.step_of.is_none() && service.schedule.is_none() && !has_restart_policy(project, service.key()) {
            let is_awaited = awaited.contains(service.key());
            service.container.restart.condition = match service.mode.is_job() || is_awaited {
                true => RestartCondition::OnFailure,
                false => RestartCondition::Always,
            };
            service.container.restart.max_attempts = is_awaited.then_some(MAX_RESTARTS);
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
