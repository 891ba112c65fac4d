//! Adds Docker Compose's labels, which other tools rely on.

use model::compose_label as label;
use model::{MountSource, ServiceSpec, Stack};

use super::TranslateOptions;
use crate::config::hash;
use crate::files::path_string;
use crate::node::Node;
use crate::project::Project;
use crate::service::Service;

/// The environment variable of a stack's `pre_start` step that holds the config hash of its service.
const SERVICE_HASH_VARIABLE: &str = "ORCA_SERVICE_HASH";

/// The labels by which a node finds the related containers of a stack. Compose claims no object because of them.
const KEPT_IN_STACK: [&str; 2] = [label::SERVICE, label::DEPENDS_ON];

/// Sets the label that lists the service's dependencies outside its group.
pub fn set_dependencies(project: &Project, service: Service, spec: &mut ServiceSpec) {
    let entry = |(name, node): (&str, &Node)| {
        let condition = node.get("condition").and_then(Node::as_str).unwrap_or("service_started");
        let restart = spec.depends_on.get(name).is_some_and(|dependency| dependency.restart);
        format!("{name}:{condition}:{restart}")
    };

    let outer = service.map("depends_on").filter(|(name, _)| project.main_of(name).is_none());
    let mut dependencies: Vec<String> = outer.map(entry).collect();
    dependencies.sort();
    spec.container.labels.insert(label::DEPENDS_ON.to_owned(), dependencies.join(","));
}

/// Adds the labels that all containers of a service share. The node adds those of the individual container.
pub fn add_to_service(project: &Project, service: Service, options: &TranslateOptions, spec: &mut ServiceSpec) {
    set_dependencies(project, service, spec);

    let mut put = |key: &str, value: String| {
        spec.container.labels.insert(key.to_owned(), value);
    };
    put(label::PROJECT, project.name.clone());
    put(label::SERVICE, service.name.to_owned());
    put(label::ONE_OFF, "False".into());
    put(label::CONFIG_HASH, project.label_hash(service.name).unwrap_or_default());
    put(label::WORKING_DIR, path_string(&project.directory));
    put(label::CONFIG_FILES, project.files.join(","));
    put(label::VERSION, label::IMPLEMENTED_VERSION.into());
    if !options.env_files.is_empty() {
        put(label::ENVIRONMENT_FILE, options.env_files.join(","));
    }
}

/// Adds the version and config hash to the networks and named volumes that the project creates.
pub fn add_to_resources(project: &Project, stack: &mut Stack) {
    for network in &mut stack.networks {
        let node = network.labels.get("com.docker.compose.network").and_then(|key| project.networks.get(key));
        network.labels.extend(node.map(hash::network_hash).into_iter().flat_map(of_resource));
    }
    for mount in stack.services.iter_mut().flat_map(ServiceSpec::containers_mut).flat_map(|it| &mut it.mounts) {
        let MountSource::Volume { spec, .. } = &mut mount.source else { continue };
        let node = spec.labels.get("com.docker.compose.volume").and_then(|key| project.volumes.get(key));
        spec.labels.extend(node.map(hash::volume_hash).into_iter().flat_map(of_resource));
    }
}

/// Labels the objects of a stack with its name, as `docker stack deploy` does. Removes the labels by which Docker
/// Compose would take them for those of a project, and delete them.
pub fn add_stack_namespace(stack: &mut Stack) {
    let mut all = Vec::new();
    for service in &mut stack.services {
        // A step must run again when its service changes. As a label, the hash would make Compose claim the container
        // if the image has a project label.
        if service.step_of.is_some() {
            let hash = service.container.labels.remove(label::CONFIG_HASH);
            service.container.env.extend(hash.map(|hash| (SERVICE_HASH_VARIABLE.to_owned(), hash)));
        }

        for member in service.group.members_mut() {
            member.container.labels.insert(label::SERVICE.into(), member.name.clone());
        }

        all.push(&mut service.labels);
        for container in service.group.members_mut().map(|member| &mut member.container).chain([&mut service.container])
        {
            all.push(&mut container.labels);
            all.extend(container.mounts.iter_mut().filter_map(|mount| match &mut mount.source {
                MountSource::Volume { name: Some(_), spec, .. } if !spec.external => Some(&mut spec.labels),
                _ => None,
            }));
        }
    }

    all.extend(stack.networks.iter_mut().map(|network| &mut network.labels));
    all.extend(stack.secrets.iter_mut().map(|secret| &mut secret.labels));
    all.extend(stack.configs.iter_mut().map(|config| &mut config.labels));
    for labels in all {
        labels.retain(|key, _| !key.starts_with(label::PREFIX) || KEPT_IN_STACK.contains(&key.as_str()));
        labels.insert(model::STACK_LABEL.into(), stack.name.clone());
    }
}

/// Returns the labels of a network or volume whose definition has this hash.
pub fn of_resource(hash: String) -> [(String, String); 2] {
    [(label::VERSION.into(), label::IMPLEMENTED_VERSION.into()), (label::CONFIG_HASH.into(), hash)]
}
