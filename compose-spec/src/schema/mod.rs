//! The Compose Specification's schema as data: the valid keys, the types that their values may have, and the shapes to
//! which those are converted.
//!
//! [`rule`] and [`shape`] define the notation. [`top`], [`service`], [`deploy`] and [`values`] contain the schema, and
//! [`check`] validates a model against it.

mod check;
mod deploy;
mod rule;
mod service;
mod shape;
#[cfg(test)]
mod tests;
mod top;
mod values;

use crate::error::Errors;
use crate::node::Node;
pub use rule::Rule;
pub use shape::Shape;
pub use top::PROJECT;

/// Returns every key path in the specification, such as `services.*.ports.target`. `*` stands for any name, and list
/// indexes are omitted.
pub fn attributes() -> Vec<String> {
    let mut paths = Vec::new();
    collect(&PROJECT, "", &mut paths);
    paths.sort();
    paths.dedup();
    paths
}

fn collect(rule: &'static Rule, path: &str, paths: &mut Vec<String>) {
    let below = |name: &str| if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") };
    match rule {
        Rule::Object(object) => {
            for (name, rule) in object.fields {
                paths.push(below(name));
                collect(rule, &below(name), paths);
            }
        }
        Rule::Map { values, .. } => collect(values, &below("*"), paths),
        Rule::List { items, .. } => collect(items, path, paths),
        Rule::OneOf(rules) => rules.iter().for_each(|rule| collect(rule, path, paths)),
        Rule::Typed(_, rule) => collect(rule, path, paths),
        Rule::Any | Rule::Scalar(..) => {}
    }
}

/// Returns whether `key` is a valid service attribute.
pub fn is_service_key(key: &str) -> bool {
    matches!(&service::SERVICE, Rule::Object(object) if object.fields.iter().any(|(name, _)| *name == key))
}

/// Validates a model against the schema.
///
/// # Errors
/// Returns the unknown keys and invalid values, each with its position.
pub fn check(model: &Node) -> Result<(), Errors> {
    check::check(model, &PROJECT)
}
