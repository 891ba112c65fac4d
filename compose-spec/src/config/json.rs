//! Converts node trees to JSON.

use serde_json::Map;

use crate::node::{Node, Value};
use crate::typed::Shape;

/// Converts the tree to a JSON value in Docker Compose's key order. The keys listed in `shape` come first, in that
/// order, and all other keys are sorted.
pub fn to_ordered_value(node: &Node, shape: &'static Shape) -> serde_json::Value {
    match (shape, &node.value) {
        (Shape::Ref(shape), _) => to_ordered_value(node, shape),
        (Shape::List(items), Value::List(list)) => list.iter().map(|item| to_ordered_value(item, items)).collect(),
        (Shape::Map(values), Value::Map(map)) => {
            let mut entries: Vec<_> = map.iter().collect();
            entries.sort_by(|a, b| a.0.cmp(b.0));
            entries.into_iter().map(|(key, child)| (key.clone(), to_ordered_value(child, values))).collect()
        }
        (Shape::Object(fields), Value::Map(map)) => {
            let mut out = Map::new();
            for (name, shape) in *fields {
                if let Some(child) = map.get(*name) {
                    out.insert((*name).to_owned(), to_ordered_value(child, shape));
                }
            }
            let mut rest: Vec<_> = map.iter().filter(|(key, _)| !out.contains_key(*key)).collect();
            rest.sort_by(|a, b| a.0.cmp(b.0));
            out.extend(rest.into_iter().map(|(key, child)| (key.clone(), child.to_json())).collect::<Map<_, _>>());
            serde_json::Value::Object(out)
        }
        (Shape::Ulimit, Value::Map(_)) => to_ordered_value(node, &LIMITS),
        _ => node.to_json(),
    }
}

static LIMITS: Shape = Shape::Object(&[("soft", Shape::OptionalInteger), ("hard", Shape::OptionalInteger)]);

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
