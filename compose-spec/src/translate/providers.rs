//! Translates the parts of a project that external programs handle instead of containers: `provider` services and
//! `models`.

use std::collections::{BTreeMap, BTreeSet};

use model::{Dependency, DependencyCondition};

use super::TranslateOptions;
use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::error::{Error, Errors};
use crate::node::{Map, Node};
use crate::profiles;
use crate::project::Project;
use crate::service::Service;
use crate::validate::dependency_order;

/// The hint for rejecting `models` when no model runner is available.
const NO_MODEL_RUNNER: &str = "the docker-model executable must be in PATH or installed as a Docker CLI plugin";

/// The hint for rejecting `models` in a stack.
const NO_MODEL_IN_STACK: &str =
    "a stack runs no model runner: serve the model from a service with an image, and set its URL in environment";

/// The hint for rejecting `provider` in a stack.
const NO_PROVIDER_IN_STACK: &str =
    "a stack runs no provider: create the resource yourself, remove this service, and set its variables in environment";

/// A service that a provider plugin manages instead of containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Provider {
    /// The service's key in the Compose file.
    pub service: String,
    /// The provider `type`, which names the executable to run.
    pub kind: String,
    /// Options passed to the provider, in file order.
    pub options: Vec<(String, Vec<String>)>,
    /// The container services that this service depends on, with the condition that each must meet.
    pub depends_on: Vec<(String, DependencyCondition)>,
}

/// An AI model that services use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AiModel {
    /// The model's key in the Compose file.
    pub key: String,
    /// The model reference to pull.
    pub model: String,
    /// Context window size, in tokens.
    pub context_size: Option<i64>,
    /// Arguments passed to the inference engine.
    pub runtime_flags: Vec<String>,
}

/// Environment variables, keyed by service name.
pub type ServiceVariables = BTreeMap<String, BTreeMap<String, String>>;

pub fn has_provider(project: &Project, name: &str) -> bool {
    project.service(name).is_some_and(|service| service.node.get("provider").is_some())
}

/// Returns the provider services that `options` selects, in dependency order.
///
/// # Errors
/// Fails on an unknown service or a dependency cycle.
pub fn providers(project: &Project, options: &TranslateOptions) -> Result<Vec<Provider>, Errors> {
    let mut project = project.clone();
    profiles::select(&mut project, &options.services, !options.no_deps)?;
    let provider = |name: &str| {
        let service = project.service(name)?;
        let node = service.node.get("provider")?;
        let containers = service.dependencies().filter(|(name, _)| !has_provider(&project, name));
        let enabled = containers.filter(|(name, _)| project.services.contains_key(*name));
        let options = node.get("options").and_then(Node::as_map);
        Some(Provider {
            service: name.to_owned(),
            kind: node.get("type").and_then(Node::as_str).unwrap_or_default().to_owned(),
            options: options.into_iter().flat_map(Map::iter).map(|(key, value)| (key.clone(), texts(value))).collect(),
            depends_on: enabled.map(|(name, dependency)| (name.to_owned(), dependency.condition)).collect(),
        })
    };
    Ok(dependency_order(&project)?.into_iter().filter_map(provider).collect())
}

fn texts(node: &Node) -> Vec<String> {
    let items = node.as_list().unwrap_or_else(|| std::slice::from_ref(node));
    items.iter().filter_map(Node::as_str).map(str::to_owned).collect()
}

/// Refuses a provider service in a stack. Otherwise, warns about the attributes that have no effect on it, because it
/// has no containers.
pub fn check_provider(service: Service, fields: Fields, options: &TranslateOptions, diagnostics: &mut Diagnostics) {
    if options.is_stack {
        fields.unsupported("provider", Some(NO_PROVIDER_IN_STACK), diagnostics);
        return;
    }

    for key in ["provider", "depends_on", "profiles", "develop"] {
        fields.take(key);
    }

    // The canonical form attaches every service to the default network.
    if service.networks().all(|(name, _)| name == "default") {
        fields.take("networks");
    }
    if service.node.get_path(&["provider", "type"]).and_then(Node::as_str).is_none() {
        fields.invalid("provider", "type is required", diagnostics);
    }

    for key in fields.unread() {
        fields.no_effect(key, "a provider service has no containers", diagnostics);
    }
}

/// Returns the container services that `service` depends on. A dependency on a provider service is replaced by the
/// provider service's own dependencies.
pub fn dependencies(project: &Project, service: Service) -> BTreeMap<String, Dependency> {
    let mut found = BTreeMap::new();
    let mut visited = BTreeSet::new();
    let mut pending: Vec<(String, Dependency)> = direct_dependencies(service);
    while let Some((name, dependency)) = pending.pop() {
        match project.service(&name).filter(|_| has_provider(project, &name)) {
            Some(provided) if !visited.insert(provided.name) => {}
            Some(provided) => {
                pending.extend(direct_dependencies(provided).into_iter().filter(|(name, _)| !found.contains_key(name)))
            }
            None => drop(found.insert(name, dependency)),
        }
    }

    found.extend(direct_dependencies(service).into_iter().filter(|(name, _)| !has_provider(project, name)));
    found
}

fn direct_dependencies(service: Service) -> Vec<(String, Dependency)> {
    service.dependencies().map(|(name, dependency)| (name.to_owned(), dependency)).collect()
}

/// Returns the container services that depend on the provider service `provided`, directly or transitively.
pub fn all_dependents(project: &Project, provided: &str) -> Vec<String> {
    let mut dependents: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for service in project.services() {
        for (name, _) in service.dependencies() {
            dependents.entry(name).or_default().push(service.name);
        }
    }

    let mut found = BTreeSet::new();
    let mut pending = vec![provided];
    while let Some(name) = pending.pop() {
        pending.extend(dependents.remove(name).into_iter().flatten().filter(|dependent| found.insert(*dependent)));
    }

    let names = project.services().map(|service| service.name);
    names.filter(|name| found.contains(name) && !has_provider(project, name)).map(str::to_owned).collect()
}

/// Returns the services that depend directly on the provider service `provided`. These services receive the environment
/// variables that the provider sets.
pub fn dependents<'a>(project: &'a Project, provided: &str) -> Vec<&'a str> {
    let depends = |service: &Service| service.dependencies().any(|(name, _)| name == provided);
    project.services().filter(depends).map(|service| service.name).collect()
}

/// Returns the models in use.
pub fn models(project: &Project) -> Vec<AiModel> {
    let model = |(key, node): (&String, &Node)| AiModel {
        key: key.clone(),
        model: node.get("model").and_then(Node::as_str).unwrap_or_default().to_owned(),
        context_size: node.get("context_size").and_then(Node::as_int),
        runtime_flags: node.get("runtime_flags").map(texts).unwrap_or_default(),
    };
    project.models.iter().map(model).collect()
}

/// Returns the environment variables that give each service the endpoint and name of the models it uses.
pub fn model_variables(project: &Project, endpoint: &str) -> ServiceVariables {
    let mut variables = ServiceVariables::new();
    for service in project.services() {
        for (key, usage) in service.map("models") {
            let prefix = key.to_uppercase().replace('-', "_");
            let name = |option: &str, suffix: &str| {
                let given = usage.get(option).and_then(Node::as_str).filter(|name| !name.is_empty());
                given.map_or_else(|| format!("{prefix}_{suffix}"), str::to_owned)
            };
            let model = project.models.get(key).and_then(|node| node.get("model")).and_then(Node::as_str);
            let env = variables.entry(service.name.to_owned()).or_default();
            env.insert(name("model_var", "MODEL"), model.unwrap_or_default().to_owned());
            env.insert(name("endpoint_var", "URL"), endpoint.to_owned());
        }
    }
    variables
}

/// Validates the `models` section, and rejects every model in a stack, or if no model runner is available.
pub fn check_models(project: &Project, options: &TranslateOptions, diagnostics: &mut Diagnostics) {
    for (key, node) in &project.models {
        let fields = Fields::new(node, format!("models.{key}"));
        // `name` is only descriptive. Compose does not pass it to anything.
        for key in ["name", "model", "context_size", "runtime_flags"] {
            fields.take(key);
        }

        if options.is_stack || !options.has_model_runner {
            diagnostics.push(Error::Unsupported {
                at: node.key_span.into(),
                path: format!("models.{key}"),
                hint: Some(if options.is_stack { NO_MODEL_IN_STACK } else { NO_MODEL_RUNNER }),
            });
        }
        fields.finish(diagnostics);
    }
}
