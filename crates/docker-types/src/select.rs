//! Selects swarm objects by name, ID or filter. Pure.

use model::{Node, Service, Task};

use crate::filters::Filters;

/// The reason why a name does not identify an object.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("{kind} {name} not found")]
    NotFound { kind: &'static str, name: String },
    #[error("{kind} {name} is ambiguous ({count} matches found): use the {kind} ID")]
    Ambiguous { kind: &'static str, name: String, count: usize },
}

type Result<T> = std::result::Result<T, LookupError>;

fn only<'a, T>(kind: &'static str, name: &str, found: impl Iterator<Item = &'a T>) -> Result<&'a T> {
    match found.filter(|_| !name.is_empty()).collect::<Vec<_>>()[..] {
        [one] => Ok(one),
        [] => Err(LookupError::NotFound { kind, name: name.to_owned() }),
        ref several => Err(LookupError::Ambiguous { kind, name: name.to_owned(), count: several.len() }),
    }
}

/// Finds an object by ID, name or ID prefix, in that order. `keys` returns an object's ID and name.
pub fn object<'a, T>(
    kind: &'static str,
    all: &'a [T],
    name: &str,
    keys: impl Fn(&T) -> (String, &str),
) -> Result<&'a T> {
    let exact = all.iter().find(|it| keys(it).0 == name).or_else(|| all.iter().find(|it| keys(it).1 == name));
    exact.map_or_else(|| only(kind, name, all.iter().filter(|it| keys(it).0.starts_with(name))), Ok)
}

/// Finds a service by ID, name or ID prefix.
pub fn service<'a>(services: &'a [Service], name: &str) -> Result<&'a Service> {
    object("service", services, name, |service| (service.id.to_string(), service.spec.name.as_str()))
}

/// Finds a task by ID, by container name or by ID prefix, in that order. Among tasks with the same name, prefers the
/// newest live one.
pub fn task<'a>(tasks: &'a [Task], name: &str) -> Result<&'a Task> {
    let named =
        || tasks.iter().filter(|task| task.name == name).max_by_key(|task| (task.is_live(), task.meta.created_at));
    let exact = tasks.iter().find(|task| task.id.to_string() == name).or_else(named);
    exact.map_or_else(|| only("task", name, tasks.iter().filter(|task| task.id.to_string().starts_with(name))), Ok)
}

/// Finds a node by ID, hostname or ID prefix.
pub fn node<'a>(nodes: &'a [Node], name: &str) -> Result<&'a Node> {
    if let Some(node) = nodes.iter().find(|node| node.id.to_string() == name) {
        return Ok(node);
    }
    // Give ID prefixes the same precedence as hostnames. Otherwise a worker, which chooses its own hostname, could
    // shadow another node's ID prefix. Names shorter than three characters prefer the hostname, because they often
    // match an ID by chance.
    let is_named = |node: &Node| node.description.hostname == name;
    let by_prefix = name.len() >= 3 || !nodes.iter().any(is_named);
    only("node", name, nodes.iter().filter(|node| is_named(node) || by_prefix && node.id.to_string().starts_with(name)))
}

/// Returns whether a service satisfies the filters `id`, `label`, `mode` and `name`.
pub fn service_matches(filters: &Filters, Service { id, spec, .. }: &Service) -> bool {
    filters.any("id", |wanted| id.to_string().starts_with(wanted))
        && filters.any("name", |wanted| spec.name.starts_with(wanted))
        && filters.any("mode", |wanted| spec.mode.as_str() == wanted)
        && filters.matches_labels(&spec.labels)
}

/// Returns whether a node satisfies the filters `id`, `label`, `membership`, `name`, `node.label` and `role`.
pub fn node_matches(filters: &Filters, node: &Node) -> bool {
    let has_label = |filter_value: &str| model::filter::has_label(&node.spec.labels, filter_value);
    filters.any("id", |filter_value| node.id.to_string().starts_with(filter_value))
        && filters.any("name", |filter_value| node.description.hostname.starts_with(filter_value))
        && filters.any("role", |filter_value| node.spec.role.as_str() == filter_value)
        && filters.any("membership", |filter_value| filter_value == "accepted")
        && filters.values("node.label").all(has_label)
        && filters.matches_labels(&node.description.labels)
}
