//! Handles services that use the namespaces or volumes of another service's container.

use std::collections::BTreeSet;

use api::node::Container;
use client::projects::containers;
use compose_spec::Project;
use model::Stack;

use crate::error::{Error, Result};

/// Returns what the service `key` shares, in Compose's wording, each with the service that owns it.
fn owners<'a>(project: &'a Project, key: &str) -> Vec<(&'static str, &'a str)> {
    let Some(service) = project.service(key) else { return Vec::new() };
    let modes = [("network namespace", "network_mode"), ("IPC namespace", "ipc"), ("PID namespace", "pid")];
    let namespaces =
        modes.into_iter().filter_map(|(what, key)| Some((what, service.text(key)?.strip_prefix("service:")?)));
    let sources = service.list(&["volumes_from"]).iter().filter_map(|source| source.as_str()?.split(':').next());
    let all = namespaces.chain(sources.filter(|name| *name != "container").map(|name| ("volume", name)));
    all.map(|(what, name)| (what, project.main_of(name).unwrap_or(name))).filter(|(_, name)| *name != key).collect()
}

fn has_container(containers: &[Container], key: &str) -> bool {
    containers.iter().any(|container| containers::service(container) == key && !containers::is_one_off(container))
}

/// Fails if an owner has no container and will not get one, as can happen with `--no-deps`.
pub fn check_owners(project: &Project, stack: &Stack, containers: &[Container]) -> Result<()> {
    let exists = |key: &str| stack.services.iter().any(|spec| spec.key() == key) || has_container(containers, key);
    match stack.services.iter().flat_map(|spec| owners(project, spec.key())).find(|(_, owner)| !exists(owner)) {
        Some((what, owner)) => Err(Error::MissingOwner { what, owner: owner.to_owned() }),
        None => Ok(()),
    }
}

/// Returns the services that must be recreated because an owner gets a new container. `replaced` holds the keys of the
/// services that are recreated anyway.
pub fn stale_sharers(
    project: &Project,
    stack: &Stack,
    containers: &[Container],
    replaced: &BTreeSet<&str>,
) -> Vec<String> {
    let mut stale: Vec<String> = Vec::new();
    // Owners come first in a stack.
    for key in stack.services.iter().map(|spec| spec.key()).filter(|key| has_container(containers, key)) {
        let is_new = |owner: &str| {
            replaced.contains(owner) || stale.iter().any(|key| key == owner) || !has_container(containers, owner)
        };
        if !replaced.contains(key) && owners(project, key).iter().any(|(_, owner)| is_new(owner)) {
            stale.push(key.to_owned());
        }
    }
    stale
}
