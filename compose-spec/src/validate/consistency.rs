//! Checks consistency among a service's attributes, and between services and the resources they reference.

use std::collections::{HashMap, HashSet};

use model::{BACKUP_ATTRIBUTE, STANDBY_ATTRIBUTE};

use super::graph;
use crate::content::{has_source, is_withheld};
use crate::error::{Error, Errors};
use crate::node::{Map, Node};
use crate::project::Project;
use crate::service::Service;
use crate::suggest;

/// Checks the names of the containers that the selected services would have. Loading does not check them, because
/// services can share a `container_name` if they are started separately.
///
/// # Errors
/// Reports each service whose `container_name` an earlier service has.
pub fn check_container_names(project: &Project) -> Result<(), Errors> {
    let mut names: HashMap<&str, &str> = HashMap::new();
    let conflicts = project.services().filter_map(|service| {
        let name = service.text("container_name")?;
        let other = names.insert(name, service.name)?;
        let reason = format!("container name {name:?} is already in use by service {other}");
        Some(Error::invalid(service.span("container_name"), format!("services.{}", service.name), reason))
    });
    Errors(conflicts.collect()).with_file_names(&project.sources).into_result()
}

/// Checks the enabled services of a project. A service listed in `requested` is a valid dependency even if its profiles
/// are inactive, because selecting a service enables it.
///
/// # Errors
/// Returns all errors found. A dependency cycle is reported only if there are no other errors.
pub fn check_consistency(project: &Project, requested: &[String]) -> Result<(), Errors> {
    let mut errors = Vec::new();
    for service in project.services() {
        check_build(project, service, &mut errors);
        check_references(project, requested, service, &mut errors);
        check_replicas(service, &mut errors);
        check_duplicate_limits(service, &mut errors);
        check_mount_targets(service, &mut errors);
        check_attributes(service, &mut errors);
    }

    for (name, secret) in &project.secrets {
        let external = secret.get("external").and_then(Node::as_bool) == Some(true);
        if !external && !has_source(secret) && !is_withheld(secret) {
            let reason = format!("secret {name:?} must declare either `file` or `environment`");
            errors.push(Error::invalid(secret.key_span, format!("secrets.{name}"), reason));
        }
    }

    Errors(errors).into_result()?;
    graph::check_cycles(project).map_err(Errors::from)
}

/// Checks that a service, in any profile, mounts each volume that has a policy. Must run before volumes are pruned.
///
/// # Errors
/// Returns [`Error::Invalid`] for each policy that would never make a copy.
pub fn check_unmounted_volumes(project: &Project) -> Result<(), Errors> {
    let mounts = project.all_services().flat_map(|service| service.volumes());
    let mounted: HashSet<&str> = mounts.map(|(name, _)| name).collect();

    let mut errors = Vec::new();
    for (name, volume) in project.volumes.iter().filter(|(name, _)| !mounted.contains(name.as_str())) {
        for key in [BACKUP_ATTRIBUTE, STANDBY_ATTRIBUTE] {
            if let Some(node) = volume.get(key).filter(|node| node.scalar_text().as_deref() != Some("false")) {
                let reason = "no service mounts the volume, so it would get no copies: mount it, or remove this key";
                errors.push(Error::invalid(node.key_span, format!("volumes.{name}.{key}"), reason));
            }
        }
    }
    Errors(errors).into_result()
}

fn invalid(service: Service, key: &str, reason: impl Into<String>) -> Error {
    Error::invalid(service.span(key), format!("services.{}", service.name), reason)
}

fn check_build(project: &Project, service: Service, errors: &mut Vec<Error>) {
    let Some(build) = service.node.get("build") else {
        if service.image().is_none() && service.node.get("provider").is_none() {
            let reason = format!("service {:?} has neither an image nor a build context specified", service.name);
            errors.push(Error::invalid(service.node.key_span, format!("services.{}", service.name), reason));
        }
        return;
    };
    if build.get("dockerfile").is_some() && build.get("dockerfile_inline").is_some() {
        errors.push(invalid(service, "build", "mutually exclusive dockerfile and dockerfile_inline"));
    }

    for (name, context) in build.entries("additional_contexts") {
        let Some(target) = context.as_str().and_then(|context| context.strip_prefix("service:")) else { continue };
        let problem = match project.service(target) {
            None => "declares unknown service",
            Some(other) if other.node.get("build").is_none() => "declares non-buildable service",
            Some(_) => continue,
        };
        errors.push(Error::invalid(
            context.span,
            format!("services.{}.build.additional_contexts.{name}", service.name),
            format!("{problem} {target:?}"),
        ));
    }

    let platforms = service.list(&["build", "platforms"]);
    if let Some(platform) = service.text("platform")
        && !platforms.is_empty()
        && !platforms.iter().any(|item| item.as_str() == Some(platform))
    {
        errors.push(invalid(
            service,
            "platform",
            format!("build.platforms must include the service's platform {platform:?}"),
        ));
    }
}

/// The resource names that a service references, each with its node for error positions.
type References<'a> = Vec<(&'a str, &'a Node)>;

fn check_references(project: &Project, requested: &[String], service: Service, errors: &mut Vec<Error>) {
    let mut undefined = |node: &Node, relation: &'static str, name: &str, hint: String| {
        let at = node.key_span.into();
        let service = service.name.to_owned();
        let name = name.to_owned();
        errors.push(Error::Undefined { at, service, relation, name, hint });
    };

    let resources: [(&Map, &str, &'static str, References); 8] = [
        (&project.networks, "networks", "refers to undefined network", service.networks().collect()),
        (&project.volumes, "volumes", "refers to undefined volume", service.volumes().collect()),
        (&project.secrets, "secrets", "refers to undefined secret", service.sources(&["secrets"]).collect()),
        (
            &project.secrets,
            "secrets",
            "refers to undefined build secret",
            service.sources(&["build", "secrets"]).collect(),
        ),
        (&project.secrets, "secrets", "refers to undefined secret", crate::routes::secrets(service.node).collect()),
        (&project.secrets, "secrets", "refers to undefined secret", service.variable_secrets().collect()),
        (&project.configs, "configs", "refers to undefined config", service.sources(&["configs"]).collect()),
        (&project.models, "models", "refers to undefined model", service.map("models").collect()),
    ];

    for (known, section, relation, named) in resources {
        for (name, node) in named.into_iter().filter(|(name, _)| !known.contains_key(*name)) {
            let hint = match suggest::closest(name, known.keys().map(String::as_str)) {
                None => format!(": declare it under \"{section}:\" at the top level"),
                likely => suggest::did_you_mean(likely),
            };
            undefined(node, relation, name, hint);
        }
    }

    for ((name, dependency), (_, node)) in service.dependencies().zip(service.map("depends_on")) {
        let is_requested = requested.iter().any(|other| other == name);
        let may_be_disabled = (is_requested || !dependency.required) && project.disabled.contains_key(name);
        if !project.services.contains_key(name) && !may_be_disabled {
            undefined(node, "depends on undefined service", name, missing_service_hint(project, name));
        }
    }

    // Normalization turns shared namespaces into dependencies, which were checked above. `network_mode` must be checked
    // even without normalization.
    let shared = service.text("network_mode").and_then(|mode| mode.strip_prefix("service:"));
    let is_dependency = |name: &str| service.dependencies().any(|(other, _)| other == name);
    if let Some(name) = shared.filter(|name| !project.services.contains_key(*name) && !is_dependency(name))
        && let Some(node) = service.node.get("network_mode")
    {
        undefined(node, "shares the network of undefined service", name, missing_service_hint(project, name));
    }
}

/// Returns a hint for an undefined service: the profile that enables it, or a similar service name.
fn missing_service_hint(project: &Project, name: &str) -> String {
    match project.disabled.get(name) {
        Some(node) => {
            let profiles: Vec<&str> = Service { name, node }.texts("profiles").collect();
            format!(": enable it with --profile {}", profiles.join(" or --profile "))
        }
        None => suggest::did_you_mean(suggest::closest(name, project.services.keys().map(String::as_str))),
    }
}

fn check_replicas(service: Service, errors: &mut Vec<Error>) {
    let scale = service.node.get("scale").and_then(Node::as_int);
    let replicas = service.node.get_path(&["deploy", "replicas"]).and_then(Node::as_int);
    if let (Some(scale), Some(replicas)) = (scale, replicas)
        && scale != replicas
    {
        errors.push(invalid(service, "scale", "can't set distinct values on 'scale' and 'deploy.replicas'"));
    }

    if service.replicas() < 0 {
        errors.push(invalid(
            service,
            if scale.is_some() { "scale" } else { "deploy" },
            "the number of replicas must be greater than or equal to 0",
        ));
    }

    if service.replicas() > 1 && service.node.get("container_name").is_some() {
        let key = if scale.is_some() { "scale" } else { "deploy.replicas" };
        errors.push(invalid(
            service,
            "container_name",
            format!("can't set container_name and {key} as container name must be unique"),
        ));
    }
}

/// Checks that limits set both on the service and under `deploy.resources` are equal.
fn check_duplicate_limits(service: Service, errors: &mut Vec<Error>) {
    for (key, section, name) in [
        ("cpus", "limits", "cpus"),
        ("mem_limit", "limits", "memory"),
        ("mem_reservation", "reservations", "memory"),
        ("pids_limit", "limits", "pids"),
    ] {
        let (Some(value), Some(section_node)) =
            (service.node.get(key), service.node.get_path(&["deploy", "resources", section]))
        else {
            continue;
        };
        if section_node.get(name) != Some(value) {
            let reason = format!("can't set distinct values on '{key}' and 'deploy.resources.{section}.{name}'");
            errors.push(invalid(service, key, reason));
        }
    }
}

fn check_mount_targets(service: Service, errors: &mut Vec<Error>) {
    let mut seen: HashMap<&str, String> = HashMap::new();
    let tmpfs = service.list(&["tmpfs"]).iter().enumerate().map(|(index, node)| {
        let text = node.as_str().unwrap_or_default();
        (text.split_once(':').map_or(text, |(path, _)| path), format!("tmpfs[{index}]"), node)
    });
    let volumes = service.list(&["volumes"]).iter().enumerate().map(|(index, node)| {
        (node.get("target").and_then(Node::as_str).unwrap_or_default(), format!("volumes[{index}]"), node)
    });

    for (target, key, node) in tmpfs.chain(volumes) {
        let path = format!("services.{}.{key}", service.name);
        if let Some(other) = seen.insert(target, path.clone()) {
            errors.push(Error::invalid(node.span, path, format!("target {target} already mounted as {other}")));
        }
    }
}

fn check_attributes(service: Service, errors: &mut Vec<Error>) {
    if service.node.get("network_mode").is_some() && service.networks().next().is_some() {
        errors.push(invalid(service, "network_mode", "declares mutually exclusive `network_mode` and `networks`"));
    }

    if let Some(first) = service.list(&["healthcheck", "test"]).first()
        && !matches!(first.as_str(), Some("CMD" | "CMD-SHELL" | "NONE"))
    {
        let path = format!("services.{}.healthcheck.test", service.name);
        errors.push(Error::invalid(first.span, path, "must start either by \"CMD\", \"CMD-SHELL\" or \"NONE\""));
    }

    for watch in service.list(&["develop", "watch"]) {
        let action = watch.get("action").and_then(Node::as_str);
        if watch.get("target").is_none() && !matches!(action, Some("rebuild" | "restart")) {
            let path = format!("services.{}.develop.watch", service.name);
            errors.push(Error::invalid(watch.span, path, "target is required for non-rebuild actions"));
        }
    }
}
