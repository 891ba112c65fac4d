//! Converts node trees to JSON.

use serde_json::Map;

use crate::node::{Node, Value};
use crate::schema::{PROJECT, Rule, Shape};

/// Converts a project's tree to a JSON value in Docker Compose's key order. The keys that the schema lists come first,
/// in that order, and all other keys are sorted.
pub fn to_ordered_value(project: &Node) -> serde_json::Value {
    ordered(project, &PROJECT)
}

fn ordered(node: &Node, rule: &Rule) -> serde_json::Value {
    match (rule.long_syntax(), &node.value) {
        (Rule::List { items, .. }, Value::List(list)) => list.iter().map(|item| ordered(item, items)).collect(),
        (Rule::Map { values, .. }, Value::Map(map)) => {
            let mut entries: Vec<_> = map.iter().collect();
            entries.sort_by(|a, b| a.0.cmp(b.0));
            entries.into_iter().map(|(key, child)| (key.clone(), ordered(child, values))).collect()
        }
        (Rule::Object(object), Value::Map(map)) => {
            let mut out = Map::new();
            for (name, rule) in object.fields {
                if let Some(child) = map.get(*name) {
                    out.insert((*name).to_owned(), ordered(child, rule));
                }
            }
            let mut rest: Vec<_> = map.iter().filter(|(key, _)| !out.contains_key(*key)).collect();
            rest.sort_by(|a, b| a.0.cmp(b.0));
            out.extend(rest.into_iter().map(|(key, child)| (key.clone(), child.to_json())).collect::<Map<_, _>>());
            serde_json::Value::Object(out)
        }
        (Rule::Typed(Shape::Ulimit, limits), Value::Map(_)) => ordered(node, limits),
        _ => node.to_json(),
    }
}

/// Doubles every `$` in string values, so that the output can be loaded again.
pub fn escape_dollars(value: &mut serde_json::Value) {
    match value {
        serde_json::Value::String(text) if text.contains('$') => *text = text.replace('$', "$$"),
        serde_json::Value::Array(items) => items.iter_mut().for_each(escape_dollars),
        serde_json::Value::Object(map) => map.values_mut().for_each(escape_dollars),
        _ => {}
    }
}

/// Applies the differences between Docker Compose's JSON output and the specification: omits `models` and
/// `pull_refresh_after`, and capitalizes the fields of `blkio_config`.
pub fn apply_docker_quirks(project: &mut serde_json::Value) {
    if let Some(top) = project.as_object_mut() {
        top.shift_remove("models");
    }

    let services = project.get_mut("services").and_then(|services| services.as_object_mut());
    for service in services.into_iter().flat_map(|map| map.values_mut()) {
        if let Some(service) = service.as_object_mut() {
            service.shift_remove("pull_refresh_after");
        }

        let limits = service.get_mut("blkio_config").and_then(|blkio| blkio.as_object_mut());
        for item in limits.into_iter().flat_map(|map| map.values_mut()).filter_map(|list| list.as_array_mut()).flatten()
        {
            let Some(fields) = item.as_object_mut() else { continue };
            for (from, to) in [("path", "Path"), ("rate", "Rate"), ("weight", "Weight")] {
                if let Some(value) = fields.shift_remove(from) {
                    fields.insert(to.to_owned(), value);
                }
            }
        }
    }
}
