//! Reports whether each attribute of a project is supported, for `orca compose config --report`.

use std::collections::BTreeMap;
use std::fmt;

use super::{TranslateOptions, build_stack};
use crate::error::{Error, Errors, Warning};
use crate::files::Files;
use crate::node::{Map, Node, Span};
use crate::project::Project;

/// Service attributes that are not part of the container spec, each with a description of its effect.
pub const NON_CONTAINER_ATTRIBUTES: [(&str, &str); 10] = [
    ("attach", "controls whether up shows the service's logs"),
    ("build", "defines the image that compose build, up, create and run build"),
    ("depends_on", "sets the order in which services start and stop"),
    ("develop", "configures what compose watch does when files change"),
    ("label_file", "merged into the service's labels"),
    (
        "models",
        "up pulls and configures the models with the model runner (docker-model) and passes their endpoint to the service",
    ),
    ("platform", "selects the platform of the pulled image"),
    ("profiles", "controls whether the service is enabled"),
    (
        "provider",
        "up, stop and down run the provider (docker-TYPE or TYPE), and dependent services receive the variables that it sets",
    ),
    ("scale", "sets the number of containers"),
];

/// How Orca handles one attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Support {
    /// The attribute is supported.
    Supported,
    /// The attribute is supported, but is not part of the container spec. Contains a description of its effect.
    Indirect(&'static str),
    /// The attribute is rejected. Contains the error message.
    Rejected(String),
}

impl fmt::Display for Support {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Supported => f.write_str("supported"),
            Self::Indirect(effect) => write!(f, "supported: {effect}"),
            Self::Rejected(reason) => write!(f, "rejected: {reason}"),
        }
    }
}

/// The report entry for one attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReportRow {
    /// The attribute's key path, such as `services.web.ports`.
    pub path: String,
    pub support: Support,
}

/// Returns the key paths and positions of a service's `update_config` and `rollback_config`. They apply only to stacks,
/// which have rolling updates.
fn stack_only_attributes<'a>(name: &'a str, service: &'a Node) -> impl Iterator<Item = (String, Span)> + use<'a> {
    ["update_config", "rollback_config"].into_iter().filter_map(move |key| {
        let node = service.get_path(&["deploy", key]).filter(|node| !node.is_null())?;
        Some((format!("services.{name}.deploy.{key}"), node.key_span))
    })
}

/// Returns a warning if the project sets attributes that apply only to stacks.
pub fn stack_only_warning(project: &Project) -> Option<Warning> {
    let found = project.services().flat_map(|service| stack_only_attributes(service.name, service.node));
    let (paths, spans): (Vec<String>, Vec<Span>) = found.unzip();
    let message = format!(
        "{}: applies only to stacks and services; up recreates changed containers without a rolling update",
        paths.join(", ")
    );
    spans.first().map(|at| Warning::new(*at, message).with_file_name(&project.sources))
}

/// Reports how [`super::translate`] handles every attribute of every service and resource in use, in canonical order.
/// Each rejected nested key gets a separate row.
pub fn report(project: &Project, options: &TranslateOptions, files: &dyn Files) -> Vec<ReportRow> {
    let mut selected = project.clone();
    let errors = match build_stack(&mut selected, options, files) {
        Ok(_) => Errors::default(),
        Err(errors) => errors,
    };
    let mut rejected: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut rows = Vec::new();
    for error in errors.with_file_names(&project.sources).0 {
        match error_path(&error) {
            Some(path) => rejected.entry(path).or_default().push(error.to_string()),
            None => rows.push(ReportRow { path: project.name.clone(), support: Support::Rejected(error.to_string()) }),
        }
    }
    let sections = [
        ("services", &selected.services),
        ("networks", &selected.networks),
        ("volumes", &selected.volumes),
        ("secrets", &selected.secrets),
        ("configs", &selected.configs),
        ("models", &selected.models),
    ];
    for (section, resources) in sections {
        for (name, resource) in resources {
            rows.extend(resource_rows(section, name, resource, &mut rejected));
        }
    }
    let left =
        rejected.into_iter().flat_map(|(path, reasons)| reasons.into_iter().map(move |reason| (path.clone(), reason)));
    rows.extend(left.map(|(path, reason)| ReportRow { path, support: Support::Rejected(reason) }));
    rows
}

fn resource_rows(
    section: &str,
    name: &str,
    node: &Node,
    rejected: &mut BTreeMap<String, Vec<String>>,
) -> Vec<ReportRow> {
    let resource_path = format!("{section}.{name}");
    let mut rows = Vec::new();
    let mut take = |path: &str, below: bool| -> Vec<ReportRow> {
        let hit = |key: &str| {
            key == path || (below && key.strip_prefix(path).is_some_and(|rest| rest.starts_with(['.', '['])))
        };
        let keys: Vec<String> = rejected.keys().filter(|key| hit(key)).cloned().collect();
        let taken = keys.into_iter().flat_map(|key| {
            let reasons = rejected.remove(&key).unwrap_or_default();
            reasons.into_iter().map(move |reason| ReportRow { path: key.clone(), support: Support::Rejected(reason) })
        });
        taken.collect()
    };
    rows.extend(take(&resource_path, false));
    for (key, value) in node.as_map().into_iter().flat_map(Map::iter) {
        if key.starts_with("x-") || value.is_null() {
            continue;
        }
        let path = format!("{resource_path}.{key}");
        let found = take(&path, true);
        if found.is_empty() {
            let indirect = NON_CONTAINER_ATTRIBUTES.iter().find(|(name, _)| section == "services" && name == key);
            let support = indirect.map_or(Support::Supported, |(_, effect)| Support::Indirect(effect));
            rows.push(ReportRow { path, support });
        }
        rows.extend(found);
        if section == "services" && key == "deploy" {
            let support =
                Support::Indirect("by stack deploy only; up recreates changed containers without a rolling update");
            rows.extend(
                stack_only_attributes(name, node).map(|(path, _)| ReportRow { path, support: support.clone() }),
            );
        }
    }
    rows
}

/// Returns the key path that an error refers to.
fn error_path(error: &Error) -> Option<String> {
    match error {
        Error::Unsupported { path, .. } | Error::Invalid { path, .. } | Error::Type { path, .. } => Some(path.clone()),
        _ => None,
    }
}
