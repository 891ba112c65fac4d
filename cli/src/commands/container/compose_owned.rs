//! Removes containers that belong to Compose projects.
//!
//! A Compose service would recreate a container that was removed on its own, so the service is removed together with
//! its containers. The next `up` creates the service and its containers again.

use std::collections::BTreeMap;

use api::control::{ListTasksRequest, RemoveStackRequest};
use api::node::{Container, KillContainerRequest};
use docker_api::convert::summary::is_up;
use model::{Service, Task, TaskState};

use crate::client::{Client, services};
use crate::error::{Error, Result};
use crate::output::reporter;

/// A project's service with all of its containers, including those of its `pre_start` steps.
pub type ServiceContainers<'a> = (&'a Service, Vec<&'a Container>);

/// Returns the Compose services for which `selected` accepts every container, each with its containers. The containers
/// of `pre_start` steps are listed under the service that they belong to.
pub fn fully_selected<'a>(
    services: &'a [Service],
    containers: &'a [Container],
    selected: impl Fn(&Container) -> bool,
) -> Vec<ServiceContainers<'a>> {
    let containers_of = |service: &Service| {
        let id = service.id.to_string();
        containers.iter().filter(move |container| container.task.as_ref().is_some_and(|task| task.service == id))
    };
    let stack = |service: &'a Service| service.spec.stack.as_ref().map(|member| &member.stack);
    let mut found = Vec::new();
    for service in services {
        let spec = &service.spec;
        if stack(service).is_none() || spec.uses_rolling_updates() || spec.step_of.is_some() {
            continue;
        }
        let mut own: Vec<&Container> = containers_of(service).collect();
        if own.is_empty() || !own.iter().all(|container| selected(container)) {
            continue;
        }
        let is_step = |other: &&'a Service| {
            stack(other) == stack(service) && other.spec.step_of.as_deref() == Some(service.spec.key())
        };
        own.extend(services.iter().filter(is_step).flat_map(containers_of));
        found.push((service, own));
    }
    found
}

/// Removes services and waits until their containers are deleted. Running containers are killed.
pub async fn remove(client: &mut Client, services: &[ServiceContainers<'_>], volumes: bool) -> Result<()> {
    let containers = || services.iter().flat_map(|(_, containers)| containers);
    for container in containers().filter(|container| is_up(container)) {
        let kill = KillContainerRequest { container: container.id.clone(), signal: "SIGKILL".into() };
        // Ignore errors: the kill fails if the container has just exited, and then it is stopped anyway.
        let _ = client.node.kill_container(kill).await;
    }
    let mut stacks: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for member in services.iter().filter_map(|(service, _)| service.spec.stack.as_ref()) {
        stacks.entry(&member.stack).or_default().push(member.key.clone());
    }
    let session = reporter::session(client);
    let mut anonymous = Vec::new();
    for (stack, keys) in &stacks {
        if volumes {
            anonymous.extend(compose::down::anonymous_volumes(&session, stack, keys).await?);
        }
        let request = RemoveStackRequest { stack: (*stack).to_owned(), services: keys.clone() };
        client.control.remove_stack(request).await?;
    }
    for (stack, keys) in &stacks {
        compose::down::wait_for_containers(&session, stack, keys).await?;
    }
    Ok(compose::down::remove_anonymous(&session, anonymous).await?)
}

/// Removes the stopped Compose services for which `selected` accepts every container. Returns the removed containers.
pub async fn prune(
    client: &mut Client,
    containers: &[Container],
    selected: impl Fn(&Container) -> bool,
) -> Result<Vec<Container>> {
    if !containers.iter().any(|container| removal_error(container).is_some() && selected(container)) {
        return Ok(Vec::new());
    }
    let mut services = services::list_all(client, None).await?;
    let tasks = client.control.list_tasks(ListTasksRequest::default()).await?.into_inner().tasks;
    let tasks = tasks.into_iter().map(Task::try_from).collect::<Result<Vec<_>, api::Error>>()?;
    services.retain(|service| is_stopped(service, &tasks));
    let found = fully_selected(&services, containers, selected);
    remove(client, &found, false).await?;
    Ok(found.into_iter().flat_map(|(_, containers)| containers).cloned().collect())
}

/// Returns whether a service has no running tasks and will start none without user action.
fn is_stopped(service: &Service, tasks: &[Task]) -> bool {
    let is_done = |task: &Task| matches!(task.status.state, TaskState::Complete | TaskState::Failed);
    let mut own = tasks.iter().filter(|task| task.service == service.id);
    own.all(|task| task.spec_version == service.spec_version && (task.intent.stopped || is_done(task)))
}

/// Returns the error that explains why a Compose service's container cannot be removed on its own, or `None` for any
/// other container.
pub fn removal_error(container: &Container) -> Option<Error> {
    container.task.as_ref()?;
    let project = container.labels.get("com.docker.compose.project")?;
    let service = container.labels.get("com.docker.compose.service")?;
    Some(Error::Unsupported {
        what: format!("removing only this container of service {service} in project {project}"),
        instead: "the service would recreate it; remove all containers of the service, or scale the service down"
            .into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::node::TaskRef;
    use model::{Meta, ServiceId, ServiceSpec, StackMember, UpdateConfig};

    fn service(number: u8, key: &str) -> Service {
        let stack = Some(StackMember { stack: "shop".into(), key: key.into() });
        let spec = ServiceSpec { name: format!("shop-{key}"), stack, ..ServiceSpec::default() };
        Service::new(ServiceId::from_random(number.into()), Meta::default(), spec, false)
    }

    fn container(service: &Service, id: &str) -> Container {
        let task = TaskRef { service: service.id.to_string(), ..TaskRef::default() };
        Container { id: id.into(), task: Some(task), ..Container::default() }
    }

    #[test]
    fn service_is_removed_only_if_all_its_containers_are_selected() {
        let (web, db, mut step, mut rolling) =
            (service(1, "web"), service(2, "db"), service(3, "step"), service(4, "job"));
        step.spec.step_of = Some("web".into());
        rolling.spec.update = Some(UpdateConfig::default());
        let containers = [(&web, "w1"), (&web, "w2"), (&db, "d1"), (&step, "s1"), (&rolling, "r1")];
        let containers = containers.map(|(service, id)| container(service, id));
        let services = [web, db, step, rolling];
        let removed = |ids: &[&str]| {
            let matched = fully_selected(&services, &containers, |container| ids.contains(&container.id.as_str()));
            let summaries = matched.iter().map(|(service, containers)| {
                let ids: Vec<&str> = containers.iter().map(|container| container.id.as_str()).collect();
                format!("{}: {}", service.spec.key(), ids.join(" "))
            });
            summaries.collect::<Vec<_>>().join(", ")
        };
        assert_eq!(removed(&["w1", "d1"]), "db: d1", "web has another container that is not selected");
        assert_eq!(
            removed(&["w1", "w2", "r1"]),
            "web: w1 w2 s1",
            "web includes its step; a service with rolling updates is cluster-wide and is skipped"
        );
        assert_eq!(removed(&["s1"]), "", "a step is removed only with its service");
    }
}
