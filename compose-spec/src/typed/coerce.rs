//! Coerces each value of a tree to its [`Shape`].

use super::scalars;
use crate::error::{Error, Errors};
use crate::key_path::KeyPath;
use crate::node::{Map, Node, Value};
use crate::schema::{PROJECT, Rule, Shape};

/// Coerces the model, which must use the long syntax, in place.
///
/// # Errors
/// Reports every value that cannot be converted.
pub fn coerce(model: &mut Node) -> Result<(), Errors> {
    let mut errors = Vec::new();
    coerce_node(model, &PROJECT, &KeyPath::ROOT, &mut errors);
    Errors(errors).into_result()
}

fn coerce_node(node: &mut Node, rule: &Rule, path: &KeyPath, errors: &mut Vec<Error>) {
    match rule.long_syntax() {
        Rule::Object(rule) => object(node, rule.fields, path, errors),
        Rule::Map { values, .. } => {
            for (key, child) in node.as_map_mut().into_iter().flatten() {
                if !child.is_null() {
                    coerce_node(child, values, &path.key(key), errors);
                }
            }
        }
        Rule::List { items, .. } => {
            for (index, child) in node.as_list_mut().into_iter().flatten().enumerate() {
                coerce_node(child, items, &path.index(index), errors);
            }
        }
        Rule::Typed(shape, _) => match scalars::coerce_value(node, *shape, path) {
            Ok(value) => node.value = value,
            Err(error) => errors.push(error),
        },
        Rule::Any | Rule::Scalar(..) | Rule::OneOf(_) => {}
    }
}

fn object(node: &mut Node, fields: &[(&'static str, Rule)], path: &KeyPath, errors: &mut Vec<Error>) {
    let is_command = |rule: &Rule| matches!(rule, Rule::Typed(Shape::Command, _));
    let span = node.span;
    let Some(map) = node.as_map_mut() else { return };

    map.retain(|key, child| {
        let Some((name, rule)) = fields.iter().find(|(name, _)| name == key) else { return true };
        if child.is_null() && !is_command(rule) {
            return false;
        }
        coerce_node(child, rule, &path.key(name), errors);
        !is_zero(child, rule)
    });

    // An absent command becomes null, which selects the image's default.
    for (name, _) in fields.iter().filter(|(_, rule)| is_command(rule)) {
        map.entry((*name).to_owned()).or_insert_with(|| Node::new(Value::Null, span));
    }
}

/// Returns whether an attribute has its zero value and is therefore omitted.
fn is_zero(node: &Node, rule: &Rule) -> bool {
    match (rule.long_syntax(), &node.value) {
        (Rule::Typed(shape, _), _) => is_zero_of(node, *shape),
        (Rule::List { .. } | Rule::Map { .. }, Value::List(items)) => items.is_empty(),
        (Rule::Map { .. }, Value::Map(map)) => map.is_empty(),
        _ => false,
    }
}

fn is_zero_of(node: &Node, shape: Shape) -> bool {
    match (shape, &node.value) {
        (Shape::OptOut, Value::Bool(value)) => *value,
        (Shape::Flag, Value::Bool(value)) => !value,
        (Shape::Integer | Shape::DeviceCount, Value::Int(value)) => *value == 0,
        (Shape::Float | Shape::Cpus, _) => node.as_float() == Some(0.0),
        (Shape::Text, Value::String(text)) => text.is_empty(),
        (Shape::Bytes, Value::String(text)) => text == "0",
        (Shape::Duration, Value::String(text)) => text == "0s",
        (Shape::TextList | Shape::Hosts | Shape::Ssh | Shape::HealthTest, Value::List(items)) => items.is_empty(),
        (Shape::Environment | Shape::Labels | Shape::MultiOptions, Value::Map(map)) => map.is_empty(),
        _ => false,
    }
}

/// Returns a copy of a project's tree without `x-…` extension keys, except those at the top level.
pub fn without_extensions(project: &Node) -> Node {
    let mut out = project.clone();
    strip(&mut out, &PROJECT, true);
    out
}

fn strip(node: &mut Node, rule: &Rule, top: bool) {
    match (rule.long_syntax(), &mut node.value) {
        (Rule::Map { values, .. }, Value::Map(map)) => map.values_mut().for_each(|child| strip(child, values, false)),
        (Rule::List { items, .. }, Value::List(list)) => list.iter_mut().for_each(|child| strip(child, items, false)),
        (Rule::Object(object), Value::Map(map)) => {
            if !top {
                drop_extensions(map);
            }
            for (name, rule) in object.fields {
                if let Some(child) = map.get_mut(*name) {
                    strip(child, rule, false);
                }
            }
        }
        _ => {}
    }
}

fn drop_extensions(map: &mut Map) {
    map.retain(|key, _| !key.starts_with("x-"));
}
