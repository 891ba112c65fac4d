//! The Compose Specification's schema as data: the valid keys and the types of their values.
//!
//! [`rule`] defines the notation. [`service`], [`deploy`] and [`top`] contain the schema, and [`check`] validates a
//! model against it.

mod check;
mod deploy;
mod rule;
mod service;
#[cfg(test)]
mod tests;
mod top;

use crate::error::Errors;
use crate::node::Node;

/// Returns every key path in the specification, such as `services.*.ports.target`. `*` stands for any name, and list
/// indexes are omitted.
pub fn attributes() -> Vec<String> {
    let mut paths = Vec::new();
    collect(&top::ROOT, "", &mut paths);
    paths.sort();
    paths.dedup();
    paths
}

fn collect(rule: &'static rule::Rule, path: &str, paths: &mut Vec<String>) {
    let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match rule {
        rule::Rule::Object(object) => {
            for (name, rule) in object.fields {
                paths.push(below(name));
                collect(rule, &below(name), paths);
            }
        }
        rule::Rule::Map { values, .. } => collect(values, &below("*"), paths),
        rule::Rule::List { items, .. } => collect(items, path, paths),
        rule::Rule::OneOf(rules) => rules.iter().for_each(|rule| collect(rule, path, paths)),
        rule::Rule::Ref(rule) => collect(rule, path, paths),
        rule::Rule::Any | rule::Rule::Scalar(..) => {}
    }
}

/// Returns whether `key` is a valid service attribute.
pub fn is_service_key(key: &str) -> bool {
    matches!(&service::SERVICE, rule::Rule::Object(object) if object.fields.iter().any(|(name, _)| *name == key))
}

/// Validates a model against the schema.
///
/// # Errors
/// Returns the unknown keys and invalid values, each with its position.
pub fn check(model: &Node) -> Result<(), Errors> {
    check::check(model, &top::ROOT)
}
