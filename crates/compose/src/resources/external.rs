//! Checks that the objects exist which a project uses but does not create.

use api::node::InspectContainerRequest;
use compose_spec::{Project, ResourceKind};
use model::{ServiceSpec, Stack};
use tonic::Code;

use super::findings::{at_attribute, at_resource};
use crate::error::{Error, Result};
use crate::session::Session;

/// Checks the external networks, secrets, configs and containers of a stack whose local networks are resolved. `start`
/// is whether its containers will be started.
///
/// # Errors
/// Returns [`Error::Preflight`] with the file, line and key of each missing object.
pub async fn check(session: &Session, project: &Project, stack: &Stack, start: bool) -> Result<()> {
    let mut problems = missing_networks(project, stack);
    problems.extend(missing_files(session, project, stack).await?);
    problems.extend(missing_containers(session, project, stack, start).await?);
    problems.dedup();
    if problems.is_empty() { Ok(()) } else { Err(Error::Preflight(problems)) }
}

/// Describes the external networks that the node does not have, or to which containers may not attach.
fn missing_networks(project: &Project, stack: &Stack) -> Vec<String> {
    let describe = |name: &String| {
        let hint =
            format!("create it with `orca network create {name}`, and with --attachable if it is an overlay network");
        if let Some(service) = project.services().find(|service| service.text("network_mode") == Some(name.as_str())) {
            return at_attribute(
                project,
                service.name,
                "network_mode",
                name,
                &format!("network {name} not found; {hint}"),
            );
        }

        let reason = format!("network {name} declared as external, but could not be found; {hint}");
        at_resource(project, ResourceKind::Network, name, &reason)
    };
    stack.external_networks.iter().map(describe).collect()
}

async fn missing_files(session: &Session, project: &Project, stack: &Stack) -> Result<Vec<String>> {
    let containers = || stack.services.iter().flat_map(ServiceSpec::containers);
    let mut secrets: Vec<&String> = containers().flat_map(|it| &it.secrets).map(|file| &file.secret).collect();
    secrets.extend(stack.services.iter().flat_map(ServiceSpec::route_secrets));
    secrets.retain(|name| stack.secrets.iter().all(|own| own.name != **name));
    let mut configs: Vec<&String> = containers().flat_map(|it| &it.configs).map(|file| &file.config).collect();
    configs.retain(|name| stack.configs.iter().all(|own| own.name != **name));

    // The swarm is asked only for those of which the node has no copy.
    for mut control in [session.control(), session.swarm_control()] {
        if !secrets.is_empty() {
            let existing = unless_worker(control.secrets().await)?;
            secrets.retain(|name| existing.iter().flat_map(|it| &it.spec).all(|spec| spec.name != **name));
        }
        if !configs.is_empty() {
            let existing = unless_worker(control.configs().await)?;
            configs.retain(|name| existing.iter().flat_map(|it| &it.spec).all(|spec| spec.name != **name));
        }
    }

    let describe = |kind, noun: &str, name: &str| {
        let command = match kind {
            ResourceKind::Config => format!("orca config create {name} FILE"),
            _ => format!("orca secret create {name} FILE"),
        };
        let reason = format!("no such {noun}: {name}; create it with `{command}` (on a swarm worker, use a file)");
        at_resource(project, kind, name, &reason)
    };
    let secrets = secrets.into_iter().map(|name| describe(ResourceKind::Secret, "secret", name));
    Ok(secrets.chain(configs.into_iter().map(|name| describe(ResourceKind::Config, "config", name))).collect())
}

/// Returns an empty list on a worker, which may not read the swarm's objects.
fn unless_worker<T: Default>(reply: Result<T, tonic::Status>) -> Result<T> {
    match reply {
        Err(status) if status.code() == Code::FailedPrecondition => Ok(T::default()),
        reply => Ok(reply?),
    }
}

async fn missing_containers(session: &Session, project: &Project, stack: &Stack, start: bool) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    for key in stack.services.iter().filter(|spec| spec.mode.slots() != Some(0)).map(ServiceSpec::key) {
        for (attribute, name) in named_containers(project, key) {
            // Docker looks up the owner of a network namespace only when the container starts.
            if attribute == "network_mode" && !start || stack.services.iter().any(|spec| may_create(spec, name)) {
                continue;
            }

            match session
                .node()
                .inspect_container(InspectContainerRequest { container: name.to_owned(), size: false })
                .await
            {
                Ok(_) => {}
                Err(status) if status.code() == Code::NotFound => {
                    let reason = format!("No such container: {name}; create it first");
                    problems.push(at_attribute(project, key, attribute, name, &reason));
                }
                Err(status) => return Err(status.into()),
            }
        }
    }
    Ok(problems)
}

/// Returns whether a container of the service can have this name.
fn may_create(spec: &ServiceSpec, name: &str) -> bool {
    let slot = name.rsplit(['-', '_']).next().and_then(|number| number.parse().ok());
    spec.container_name_of(slot.unwrap_or(1)) == name
}

/// Returns the containers that a service needs, each with the attribute that names it.
fn named_containers<'a>(project: &'a Project, key: &str) -> Vec<(&'static str, &'a str)> {
    let Some(service) = project.service(key) else { return Vec::new() };
    let items = |key: &'static str| service.list(&[key]).iter().filter_map(move |item| Some((key, item.as_str()?)));
    let modes = ["network_mode", "pid", "ipc"].into_iter().filter_map(|key| Some((key, service.text(key)?)));
    let shared =
        modes.chain(items("volumes_from")).filter_map(|(key, text)| Some((key, text.strip_prefix("container:")?)));
    // On other networks, a link is only an alias, and its target may appear later.
    let links = items("external_links").filter(|_| matches!(service.text("network_mode"), Some("bridge" | "default")));
    shared.chain(links).filter_map(|(key, text)| Some((key, text.split(':').next()?))).collect()
}
