//! Reports whether each attribute of a project is supported, for `orca compose config --report`.

use std::collections::BTreeMap;
use std::fmt;

use super::{TranslateOptions, stack};
use crate::error::{Error, Errors, Warning};
use crate::files::Files;
use crate::node::{Map, Node, Span};
use crate::project::Project;

/// Service attributes that are not part of the container spec, each with a description of its effect.
pub const ELSEWHERE: [(&str, &str); 10] = [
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
pub enum Outcome {
    /// The attribute is supported.
    Carried,
    /// The attribute is supported, but is not part of the container spec. Contains a description of its effect.
    Elsewhere(&'static str),
    /// The attribute is rejected. Contains the error message.
    Refused(String),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Carried => f.write_str("supported"),
            Self::Elsewhere(what) => write!(f, "supported: {what}"),
            Self::Refused(reason) => write!(f, "rejected: {reason}"),
        }
    }
}

/// The report entry for one attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The attribute's key path, such as `services.web.ports`.
    pub path: String,
    pub outcome: Outcome,
}

/// Returns the key paths and positions of a service's `update_config` and `rollback_config`. They apply only to stacks,
/// which have rolling updates.
fn of_stacks<'a>(name: &'a str, service: &'a Node) -> impl Iterator<Item = (String, Span)> + use<'a> {
    ["update_config", "rollback_config"].into_iter().filter_map(move |key| {
        let node = service.at(&["deploy", key]).filter(|node| !node.is_null())?;
        Some((format!("services.{name}.deploy.{key}"), node.key))
    })
}

/// Returns a warning if the project sets attributes that apply only to stacks.
pub fn only_for_stacks(project: &Project) -> Option<Warning> {
    let found = project.services().flat_map(|service| of_stacks(service.name, service.node));
    let (paths, places): (Vec<String>, Vec<Span>) = found.unzip();
    let message = format!(
        "{}: applies only to stacks and services; up recreates changed containers without a rolling update",
        paths.join(", ")
    );
    places.first().map(|at| Warning::new(*at, message).locate(&project.sources))
}

/// Reports how [`super::translate`] handles every attribute of every service and resource in use, in canonical order.
/// Each rejected nested key gets a separate row.
pub fn report(project: &Project, options: &TranslateOptions, files: &dyn Files) -> Vec<Row> {
    let mut selected = project.clone();
    let errors = match stack(&mut selected, options, files) {
        Ok(_) => Errors::default(),
        Err(errors) => errors,
    };
    let mut refused: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut rows = Vec::new();
    for error in errors.locate(&project.sources).0 {
        match path(&error) {
            Some(path) => refused.entry(path).or_default().push(error.to_string()),
            None => rows.push(Row { path: project.name.clone(), outcome: Outcome::Refused(error.to_string()) }),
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
            rows.extend(of_resource(section, name, resource, &mut refused));
        }
    }
    let left =
        refused.into_iter().flat_map(|(path, reasons)| reasons.into_iter().map(move |reason| (path.clone(), reason)));
    rows.extend(left.map(|(path, reason)| Row { path, outcome: Outcome::Refused(reason) }));
    rows
}

fn of_resource(section: &str, name: &str, node: &Node, refused: &mut BTreeMap<String, Vec<String>>) -> Vec<Row> {
    let own = format!("{section}.{name}");
    let mut rows = Vec::new();
    let mut take = |path: &str, below: bool| -> Vec<Row> {
        let hit = |key: &str| {
            key == path || (below && key.strip_prefix(path).is_some_and(|rest| rest.starts_with(['.', '['])))
        };
        let keys: Vec<String> = refused.keys().filter(|key| hit(key)).cloned().collect();
        let taken = keys.into_iter().flat_map(|key| {
            let reasons = refused.remove(&key).unwrap_or_default();
            reasons.into_iter().map(move |reason| Row { path: key.clone(), outcome: Outcome::Refused(reason) })
        });
        taken.collect()
    };
    rows.extend(take(&own, false));
    for (key, value) in node.as_map().into_iter().flat_map(Map::iter) {
        if key.starts_with("x-") || value.is_null() {
            continue;
        }
        let path = format!("{own}.{key}");
        let found = take(&path, true);
        if found.is_empty() {
            let elsewhere = ELSEWHERE.iter().find(|(name, _)| section == "services" && name == key);
            let outcome = elsewhere.map_or(Outcome::Carried, |(_, what)| Outcome::Elsewhere(what));
            rows.push(Row { path, outcome });
        }
        rows.extend(found);
        if section == "services" && key == "deploy" {
            let outcome =
                Outcome::Elsewhere("by stack deploy only; up recreates changed containers without a rolling update");
            rows.extend(of_stacks(name, node).map(|(path, _)| Row { path, outcome: outcome.clone() }));
        }
    }
    rows
}

/// Returns the key path that an error refers to.
fn path(error: &Error) -> Option<String> {
    match error {
        Error::Unsupported { path, .. } | Error::Invalid { path, .. } | Error::Type { path, .. } => Some(path.clone()),
        _ => None,
    }
}
