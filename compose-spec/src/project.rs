//! The loaded Compose project.

use std::collections::{BTreeMap, HashSet};
use std::path::PathBuf;

use indexmap::IndexMap;

use crate::config;
use crate::node::{Map, Node, SourceFiles, Span, Value};
use crate::service::Service;
use crate::typed;
use model::glob;

/// The top-level attribute of a file that is valid only as a stack.
pub const STACK_ATTRIBUTE: &str = "x-orca-stack";

/// Services by name.
pub type Services = IndexMap<String, Node>;

/// A fully loaded Compose project: interpolated, merged, validated, canonicalized and normalized, with paths resolved.
///
/// Nodes keep their source positions, so that errors about unsupported attributes can give the file and line.
#[derive(Clone)]
pub struct Project {
    pub name: String,
    /// Whether the name was derived from the directory because none was specified.
    pub named_by_directory: bool,
    /// Absolute path of the project directory.
    pub directory: PathBuf,
    /// The Compose files, in merge order.
    pub files: Vec<String>,
    /// Variables from the process environment and from env files.
    pub environment: BTreeMap<String, String>,
    /// Active profiles.
    pub profiles: Vec<String>,
    /// Enabled services.
    pub services: Services,
    /// Services that are not enabled by an active profile or were not selected.
    pub disabled: Services,
    /// Networks in use, by key.
    pub networks: Map,
    /// Volumes in use, by key.
    pub volumes: Map,
    /// Secrets in use, by key.
    pub secrets: Map,
    /// Configs in use, by key.
    pub configs: Map,
    /// Models in use, by key.
    pub models: Map,
    /// Top-level `x-…` extension fields.
    pub extensions: Map,
    /// Separator in generated names: `-`, or `_` for compatibility with Compose V1.
    pub separator: char,
    /// Whether generated image names must be those that a stack owns. Set when files are loaded for a stack.
    pub needs_owned_images: bool,
    /// Values of the secrets and configs that use `environment:`, keyed by `SECTION.KEY` and variable name.
    pub(crate) env_contents: BTreeMap<(String, String), String>,
    /// The main service of each sidecar and init step.
    pub(crate) mains: BTreeMap<String, String>,
    /// The sidecars and init steps of each main service, sorted by name.
    pub(crate) members: BTreeMap<String, Vec<String>>,
    /// The `depends_on` of each service from which a selection has removed entries, as it was declared.
    pub(crate) declared_dependencies: Map,
    pub(crate) sources: SourceFiles,
}

/// Omits the environment, which may contain secrets.
impl std::fmt::Debug for Project {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Project")
            .field("name", &self.name)
            .field("files", &self.files)
            .field("services", &self.service_names())
            .finish_non_exhaustive()
    }
}

impl Project {
    /// Creates a project from the sections of a normalized model.
    pub(crate) fn from_model(
        model: Node,
        name: String,
        directory: PathBuf,
        environment: BTreeMap<String, String>,
        sources: SourceFiles,
    ) -> Self {
        let mut top = match model.value {
            Value::Map(map) => map,
            _ => Map::new(),
        };
        let mut section = |key: &str| match top.shift_remove(key).map(|node| node.value) {
            Some(Value::Map(map)) => map,
            _ => Map::new(),
        };
        let services = section("services");
        let networks = section("networks");
        let volumes = section("volumes");
        let secrets = section("secrets");
        let configs = section("configs");
        let models = section("models");
        top.retain(|key, _| key.starts_with("x-"));

        Self {
            name,
            named_by_directory: false,
            directory,
            files: Vec::new(),
            environment,
            profiles: Vec::new(),
            services,
            disabled: Services::new(),
            networks,
            volumes,
            secrets,
            configs,
            models,
            extensions: top,
            separator: '-',
            needs_owned_images: false,
            env_contents: BTreeMap::new(),
            mains: BTreeMap::new(),
            members: BTreeMap::new(),
            declared_dependencies: Map::new(),
            sources,
        }
    }

    /// Returns whether the files set [`STACK_ATTRIBUTE`], and were therefore loaded as a stack.
    pub fn is_stack_only(&self) -> bool {
        self.extensions.get(STACK_ATTRIBUTE).and_then(Node::as_bool) == Some(true)
    }

    /// Returns the service `name` if it is enabled.
    pub fn service(&self, name: &str) -> Option<Service<'_>> {
        self.services.get_key_value(name).map(|(name, node)| Service { name, node })
    }

    /// Returns the service `name`, even if it is disabled.
    pub fn any_service(&self, name: &str) -> Option<Service<'_>> {
        let found = self.services.get_key_value(name).or_else(|| self.disabled.get_key_value(name));
        found.map(|(name, node)| Service { name, node })
    }

    /// Returns the enabled services.
    pub fn services(&self) -> impl Iterator<Item = Service<'_>> {
        self.services.iter().map(|(name, node)| Service { name, node })
    }

    /// Returns all services, including disabled ones.
    pub fn all_services(&self) -> impl Iterator<Item = Service<'_>> {
        self.services.iter().chain(&self.disabled).map(|(name, node)| Service { name, node })
    }

    /// Returns the sorted names of the enabled services.
    pub fn service_names(&self) -> Vec<&str> {
        sorted(self.services.keys().map(String::as_str))
    }

    /// Expands service names and glob patterns such as `web*` to the names of the matching enabled services. Other
    /// names are returned unchanged.
    pub fn expand(&self, names: &[String]) -> Vec<String> {
        let mut found: Vec<String> = Vec::new();
        for name in names {
            let known = self.services.contains_key(name) || self.disabled.contains_key(name);
            let candidates = if known { Vec::new() } else { self.service_names() };
            let matching = candidates.into_iter().filter(|service| glob::is_match(name, service));
            let before = found.len();
            found.extend(matching.map(str::to_owned));
            if found.len() == before {
                found.push(name.clone());
            }
        }

        let mut seen = HashSet::new();
        found.retain(|name| seen.insert(name.clone()));
        found
    }

    /// Returns the sorted network keys.
    pub fn network_names(&self) -> Vec<&str> {
        sorted(self.networks.keys().map(String::as_str))
    }

    /// Returns the sorted volume keys.
    pub fn volume_names(&self) -> Vec<&str> {
        sorted(self.volumes.keys().map(String::as_str))
    }

    /// Returns the sorted names of all profiles that services declare.
    pub fn profile_names(&self) -> Vec<&str> {
        sorted(self.all_services().flat_map(|service| service.texts("profiles").collect::<Vec<_>>()))
    }

    /// Returns the sorted images of the enabled services and their `pre_start` hooks. A service without `image` uses
    /// `<project>-<service>`.
    pub fn images(&self) -> Vec<String> {
        let step = |node: &Node| node.get("image").and_then(Node::as_str).map(str::to_owned);
        let steps = self
            .services()
            .flat_map(|service| service.list(&["pre_start"]).iter().filter_map(step).collect::<Vec<_>>());
        sorted(self.services().map(|service| self.image_name(service)).chain(steps))
    }

    /// Returns the service's `image`, or the generated name `<project>-<service>`. In a stack, that is
    /// `<stack>_<service>`.
    pub fn image_name(&self, service: Service) -> String {
        match service.image() {
            Some(image) => image.to_owned(),
            None if self.needs_owned_images => format!("{}_{}", self.name, service.name).to_lowercase(),
            None => self.scoped_name(&[service.name]),
        }
    }

    /// Gives each image that the project builds its generated name, also in the services that only run it. A build
    /// then moves no tag that another stack uses.
    pub fn rename_built_images(&mut self) {
        let untagged = |image: &str| image.strip_suffix(":latest").unwrap_or(image).to_owned();
        let mut builders = BTreeMap::new();
        for (name, node) in self.services.iter_mut().filter(|(_, node)| node.get("build").is_some()) {
            node.remove_path(&["build", "tags"]);
            if let Some(image) = node.remove_path(&["image"]).as_ref().and_then(Node::as_str) {
                builders.entry(untagged(image)).or_insert_with(|| name.clone());
            }
        }

        let name_of = |(image, key): (String, String)| Some((image, self.image_name(self.service(&key)?)));
        let renamed = BTreeMap::from_iter(builders.into_iter().filter_map(name_of));
        for image in self.services.values_mut().filter_map(|node| node.get_mut("image")) {
            if let Some(name) = image.as_str().and_then(|text| renamed.get(&untagged(text))) {
                image.value = Value::String(name.clone());
            }
        }
    }

    /// Returns the name that `up` and `compose build` generate for the image of a stack's service, if the stack
    /// generates another. Within the stack, both mean the same image.
    pub fn compose_image_name(&self, service: Service) -> Option<String> {
        let name = self.scoped_name(&[service.name]).to_lowercase();
        let is_generated = self.needs_owned_images && service.image().is_none();
        (is_generated && name != self.image_name(service)).then_some(name)
    }

    /// Returns the platform that a service's image is pulled or built for: its `platform`, or
    /// `DOCKER_DEFAULT_PLATFORM`.
    pub fn platform(&self, service: Service) -> Option<String> {
        let default = self.environment.get("DOCKER_DEFAULT_PLATFORM").filter(|platform| !platform.is_empty());
        service.text("platform").map(str::to_owned).or_else(|| default.cloned())
    }

    /// Returns the name of a service's first container: its `container_name`, or `PROJECT-SERVICE-1`.
    pub fn first_container_name(&self, service: &str) -> String {
        let chosen = self.any_service(service).and_then(|service| service.text("container_name"));
        chosen.map_or_else(|| self.scoped_name(&[service, "1"]), str::to_owned)
    }

    /// Joins the project name and `parts` with the project's separator.
    pub fn scoped_name(&self, parts: &[&str]) -> String {
        parts.iter().fold(self.name.clone(), |name, part| format!("{name}{}{part}", self.separator))
    }

    /// Returns the sorted names of the models in use.
    pub fn model_names(&self) -> Vec<&str> {
        sorted(self.models.values().filter_map(|model| model.get("model").and_then(Node::as_str)))
    }

    /// Returns the canonical form as JSON, with `$` escaped as `$$`.
    pub fn config_json(&self) -> serde_json::Value {
        let mut tree = typed::without_extensions(&self.tree());
        config::empty_objects::add(&mut tree);
        let mut value = config::json::to_ordered_value(&tree);
        config::json::apply_docker_quirks(&mut value);
        value.as_object_mut().into_iter().for_each(serde_json::Map::sort_keys);
        config::json::escape_dollars(&mut value);
        value
    }

    /// Returns the canonical form as YAML, with `$` escaped as `$$`.
    pub fn config_yaml(&self) -> String {
        let mut tree = self.tree();
        config::empty_objects::remove(&mut tree);
        let mut value = config::json::to_ordered_value(&tree);
        config::json::escape_dollars(&mut value);
        for service in value
            .get_mut("services")
            .and_then(|services| services.as_object_mut())
            .into_iter()
            .flat_map(|map| map.values_mut())
        {
            if let Some(map) = service.as_object_mut() {
                map.retain(|key, value| !(matches!(key.as_str(), "command" | "entrypoint") && value.is_null()));
            }
        }
        config::yaml::to_string(&value)
    }

    /// Returns the service's config hash as Docker Compose computes it: the hex SHA-256 of its JSON. Excludes `build`,
    /// `pull_policy`, the replica count, dependencies and profiles.
    pub fn config_hash(&self, name: &str) -> Option<String> {
        self.services.get(name).map(|node| config::hash::service_hash(node, &[]))
    }

    /// Returns the config hash that Compose uses in container labels. Also excludes `env_file` and `label_file`, whose
    /// contents are already merged into other attributes.
    pub(crate) fn label_hash(&self, name: &str) -> Option<String> {
        self.services.get(name).map(|node| config::hash::service_hash(node, &["env_file", "label_file"]))
    }

    /// Reassembles the project into a single tree.
    fn tree(&self) -> Node {
        let span = Span::default();
        let mut top = Map::new();
        top.insert("name".into(), Node::string(self.name.clone(), span));
        top.insert("services".into(), Node::new(Value::Map(self.services.clone()), span));
        let sections = [
            ("networks", &self.networks),
            ("volumes", &self.volumes),
            ("secrets", &self.secrets),
            ("configs", &self.configs),
            ("models", &self.models),
        ];

        for (key, section) in sections {
            if !section.is_empty() {
                top.insert(key.into(), Node::new(Value::Map(section.clone()), span));
            }
        }

        top.extend(self.extensions.clone());
        Node::new(Value::Map(top), span)
    }
}

fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.sort();
    items.dedup();
    items
}
