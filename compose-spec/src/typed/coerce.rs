//! Coerces a tree to its [`Shape`].

use super::Shape;
use super::scalars;
use crate::error::{Error, Errors};
use crate::key_path::KeyPath;
use crate::node::{Map, Node, Value};

/// Coerces the model to `shape` in place.
///
/// # Errors
/// Reports every value that cannot be converted.
pub fn coerce(model: &mut Node, shape: &'static Shape) -> Result<(), Errors> {
    let mut errors = Vec::new();
    coerce_node(model, shape, &KeyPath::ROOT, &mut errors);
    Errors(errors).into_result()
}

fn coerce_node(node: &mut Node, shape: &'static Shape, path: &KeyPath, errors: &mut Vec<Error>) {
    match shape {
        Shape::Ref(shape) => coerce_node(node, shape, path, errors),
        Shape::Object(fields) => object(node, fields, path, errors),
        Shape::Map(values) => {
            for (key, child) in node.as_map_mut().into_iter().flatten() {
                if !child.is_null() {
                    coerce_node(child, values, &path.key(key), errors);
                }
            }
        }
        Shape::List(items) => {
            for (index, child) in node.as_list_mut().into_iter().flatten().enumerate() {
                coerce_node(child, items, &path.index(index), errors);
            }
        }
        _ => match scalars::coerce_value(node, shape, path) {
            Ok(value) => node.value = value,
            Err(error) => errors.push(error),
        },
    }
}

fn object(node: &mut Node, fields: &'static [(&'static str, Shape)], path: &KeyPath, errors: &mut Vec<Error>) {
    let span = node.span;
    let Some(map) = node.as_map_mut() else { return };
    map.retain(|key, child| {
        let Some((name, shape)) = fields.iter().find(|(name, _)| name == key) else { return true };
        if child.is_null() && !matches!(shape, Shape::Command) {
            return false;
        }
        coerce_node(child, shape, &path.key(name), errors);
        !is_zero(child, shape)
    });

    // An absent command becomes null, which selects the image's default.
    for (name, _) in fields.iter().filter(|(_, shape)| matches!(shape, Shape::Command)) {
        map.entry((*name).to_owned()).or_insert_with(|| Node::new(Value::Null, span));
    }
}

/// Returns whether an attribute has its zero value and is therefore omitted.
fn is_zero(node: &Node, shape: &Shape) -> bool {
    match (shape, &node.value) {
        (Shape::Ref(shape), _) => is_zero(node, shape),
        (Shape::OptOut, Value::Bool(value)) => *value,
        (Shape::Flag, Value::Bool(value)) => !value,
        (Shape::Integer | Shape::DeviceCount, Value::Int(value)) => *value == 0,
        (Shape::Float | Shape::Cpus, _) => node.as_float() == Some(0.0),
        (Shape::Text, Value::String(text)) => text.is_empty(),
        (Shape::Bytes, Value::String(text)) => text == "0",
        (Shape::Duration, Value::String(text)) => text == "0s",
        (
            Shape::TextList
            | Shape::Environment
            | Shape::Labels
            | Shape::MultiOptions
            | Shape::Hosts
            | Shape::Ssh
            | Shape::List(_)
            | Shape::Map(_)
            | Shape::HealthTest,
            Value::List(items),
        ) => items.is_empty(),
        (Shape::Environment | Shape::Labels | Shape::MultiOptions | Shape::Map(_), Value::Map(map)) => map.is_empty(),
        _ => false,
    }
}

/// Returns a copy of the tree without `x-…` extension keys, except those at the top level.
pub fn without_extensions(node: &Node, shape: &'static Shape) -> Node {
    let mut out = node.clone();
    strip(&mut out, shape, true);
    out
}

fn strip(node: &mut Node, shape: &'static Shape, top: bool) {
    match (shape, &mut node.value) {
        (Shape::Ref(shape), _) => strip(node, shape, top),
        (Shape::Map(values), Value::Map(map)) => map.values_mut().for_each(|child| strip(child, values, false)),
        (Shape::List(items), Value::List(list)) => list.iter_mut().for_each(|child| strip(child, items, false)),
        (Shape::Object(fields), Value::Map(map)) => {
            if !top {
                drop_extensions(map);
            }
            for (name, shape) in *fields {
                if let Some(child) = map.get_mut(*name) {
                    strip(child, shape, false);
                }
            }
        }
        _ => {}
    }
}

fn drop_extensions(map: &mut Map) {
    map.retain(|key, _| !key.starts_with("x-"));
}
