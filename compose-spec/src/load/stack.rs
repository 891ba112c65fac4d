//! The rules for loading a stack. A setting that it cannot honor is removed if that is harmless, and refused otherwise.

use std::collections::BTreeSet;

use indexmap::IndexSet;
use model::DependencyCondition;

use crate::error::{Error, Warning};
use crate::groups::Mains;
use crate::node::Node;
use crate::project::Project;
use crate::service::dependency;
use crate::validate::cyclic_dependency;

/// Checks that no variable was replaced with an empty string, which could blank a password in production.
///
/// # Errors
/// Returns [`Error::UnsetVariables`] with every such reference in `warnings`, whose file names must be resolved.
pub fn check_variables(warnings: &[Warning]) -> Result<(), Error> {
    let reference = |warning: &Warning| warning.unset.as_ref().map(|unset| format!("{}{unset}", warning.at));
    let references: IndexSet<String> = warnings.iter().filter_map(reference).collect();
    if references.is_empty() {
        return Ok(());
    }
    Err(Error::UnsetVariables { references: references.into_iter().collect() })
}

/// Removes the namespace modes that a task cannot use. Must run before services get the default network.
///
/// Returns an error, by service, for each `network_mode` without which traffic would take another way out.
pub fn remove_namespace_modes(model: &mut Node, mains: &Mains, warnings: &mut Vec<Warning>) -> Vec<(String, Error)> {
    let mut refused = Vec::new();
    let group = |name: &str| mains.get(name).cloned().unwrap_or_else(|| name.to_owned());
    for (name, service) in model.entries_mut("services") {
        for key in ["network_mode", "pid", "ipc"] {
            let Some(mode) = service.get(key).and_then(Node::as_str) else { continue };
            let has = |key| service.get(key).and_then(Node::as_list).is_some_and(|list| !list.is_empty());
            let has_networks = service.get("networks").and_then(Node::as_map).is_some_and(|map| !map.is_empty());
            let other = mode.strip_prefix("service:").filter(|other| *other != name.as_str());
            let outcome = match mode {
                _ if key == "network_mode" && mains.contains_key(name) => continue,
                _ if key != "network_mode" && other.is_some_and(|other| group(other) == group(name)) => continue,
                _ if key != "network_mode" && mode.contains(':') => Ok("the other container may run on another node"),
                _ if key != "network_mode" => continue,
                "" | "bridge" | "default" => Ok("use networks to attach a stack's service to a network"),
                "host" if has_networks => Ok("networks takes precedence in a stack"),
                "host" if has("ports") || has("links") || has("external_links") => Ok("the service has ports or links"),
                _ if has_networks => Err("cannot be combined with networks: remove one of them"),
                "host" | "none" => continue,
                _ if mode.contains(':') => Err("a task can share only the network of another service of its stack: \
                     write service:NAME to run as a sidecar of that service"),
                _ => Err("a stack cannot join a network this way: list it under networks, and declare it as external"),
            };

            match outcome {
                Ok(reason) => ignore(name, service, &[key], reason, warnings),
                Err(reason) => {
                    let at = service.remove_path(&[key]).map(|node| node.span).unwrap_or_default();
                    refused.push((name.clone(), Error::invalid(at, format!("services.{name}.{key}"), reason)));
                }
            }
        }
    }
    refused
}

/// Removes names and addresses that several containers would share, and dependencies that cannot be ordered.
pub fn ignore_inapplicable(project: &mut Project, warnings: &mut Vec<Warning>) {
    let defined: BTreeSet<String> = project.services.keys().cloned().collect();
    let mut container_names = BTreeSet::new();
    for (name, service) in &mut project.services {
        if let Some(reason) = overlap_reason(service) {
            for key in ["container_name", "mac_address"] {
                ignore(name, service, &[key], reason, warnings);
            }
            for network in keys_of(service, "networks") {
                for key in ["ipv4_address", "ipv6_address"] {
                    ignore(name, service, &["networks", &network, key], reason, warnings);
                }
            }
        }

        if service.get("container_name").and_then(Node::as_str).is_some_and(|it| !container_names.insert(it.to_owned()))
        {
            ignore(name, service, &["container_name"], "another service has the same container name", warnings);
        }

        // No container can start without the volumes of such a service, so validation must report it.
        let sources = service.items("volumes_from").iter().filter_map(|item| item.as_str()?.split(':').next());
        let sources = BTreeSet::from_iter(sources.map(str::to_owned));
        for other in keys_of(service, "depends_on").difference(&sources) {
            if !defined.contains(other) && !must_wait_for(service, other) {
                ignore(name, service, &["depends_on", other], "the stack has no such service", warnings);
            }
        }
    }

    while let Some((name, other)) = cyclic_dependency(project)
        && let Some(service) = project.services.get_mut(&name)
    {
        ignore(&name, service, &["depends_on", &other], "the dependencies form a cycle", warnings);
    }
}

/// Returns why the service can have several containers at the same time, or `None` if it cannot.
fn overlap_reason(service: &Node) -> Option<&'static str> {
    let deploy = service.get("deploy")?;
    let is_global = deploy.get("mode").and_then(Node::as_str).is_some_and(|mode| mode.starts_with("global"));
    if is_global || deploy.get("replicas").and_then(Node::as_int) > Some(1) {
        return Some("the service has several containers");
    }
    let order = deploy.get_path(&["update_config", "order"])?.as_str()?;
    (order == "start-first").then_some("a start-first update runs two containers")
}

/// Returns whether `service` may start only once `other` is healthy or has succeeded, as after a migration.
fn must_wait_for(service: &Node, other: &str) -> bool {
    let entry = service.get_path(&["depends_on", other]);
    entry.map(dependency).is_some_and(|it| it.required && it.condition != DependencyCondition::ServiceStarted)
}

fn keys_of(service: &Node, key: &str) -> BTreeSet<String> {
    service.get(key).and_then(Node::as_map).into_iter().flat_map(|map| map.keys().cloned()).collect()
}

/// Removes the setting at `path` from the service `name`, and warns if it was set.
fn ignore(name: &str, service: &mut Node, path: &[&str], reason: &str, warnings: &mut Vec<Warning>) {
    if let Some(node) = service.remove_path(path) {
        warnings
            .push(Warning::new(node.key_span, format!("services.{name}.{} has no effect: {reason}", path.join("."))));
    }
}
