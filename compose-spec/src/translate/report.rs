//! Reports whether each attribute of a project is supported, for `orca compose config --report`.

use std::collections::BTreeMap;
use std::fmt;

use super::diagnostics::Diagnostics;
use super::{TranslateOptions, build_stack};
use crate::error::{Error, Errors};
use crate::files::Files;
use crate::node::{Map, Node};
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
    /// The attribute is accepted with a warning. Contains the reason why it has no effect.
    NoEffect(String),
    /// The attribute is rejected. Contains the error message.
    Rejected(String),
}

impl fmt::Display for Support {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Supported => f.write_str("supported"),
            Self::Indirect(effect) => write!(f, "supported: {effect}"),
            Self::NoEffect(reason) => write!(f, "no effect: {reason}"),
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

/// Reports how [`super::translate`] handles every attribute of every service and resource in use, in canonical order.
/// Each nested key that is rejected or has no effect gets a separate row.
pub fn report(project: &Project, options: &TranslateOptions, files: &dyn Files) -> Vec<ReportRow> {
    let mut selected = project.clone();
    let mut found = Diagnostics::default();
    if let Err(error) = build_stack(&mut selected, options, files, &mut found) {
        found.push(error);
    }

    let mut problems: BTreeMap<String, Vec<Support>> = BTreeMap::new();
    let mut rows = Vec::new();
    for error in Errors(found.rejected).with_file_names(&project.sources).0 {
        let support = Support::Rejected(error.to_string());
        match error_path(&error) {
            Some(path) => problems.entry(path).or_default().push(support),
            None => rows.push(ReportRow { path: project.name.clone(), support }),
        }
    }

    for setting in found.ignored {
        problems.entry(setting.path).or_default().push(Support::NoEffect(setting.reason));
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
            rows.extend(resource_rows(section, name, resource, &mut problems));
        }
    }

    for (path, found) in problems {
        rows.extend(found.into_iter().map(|support| ReportRow { path: path.clone(), support }));
    }
    rows
}

fn resource_rows(
    section: &str,
    name: &str,
    node: &Node,
    problems: &mut BTreeMap<String, Vec<Support>>,
) -> Vec<ReportRow> {
    let resource_path = format!("{section}.{name}");
    let mut rows = Vec::new();
    let mut take = |path: &str, below: bool| -> Vec<ReportRow> {
        let hit = |key: &str| {
            key == path || (below && key.strip_prefix(path).is_some_and(|rest| rest.starts_with(['.', '['])))
        };
        let keys: Vec<String> = problems.keys().filter(|key| hit(key)).cloned().collect();
        let taken = keys.into_iter().flat_map(|key| {
            let found = problems.remove(&key).unwrap_or_default();
            found.into_iter().map(move |support| ReportRow { path: key.clone(), support })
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
