//! Validates a tree against a [`Rule`].

use std::collections::HashSet;

use super::rule::{BOOL, Constraint, INT, KeyPattern, NULL, NUM, Object, Rule, STR, Types};
use crate::error::{Error, Errors};
use crate::key_path::KeyPath;
use crate::node::{Map, Node, Value};
use crate::suggest;

/// Maximum number of errors that one check reports.
const ERROR_LIMIT: usize = 50;

/// Validates `node` and all of its descendants.
pub fn check(node: &Node, rule: &'static Rule) -> Result<(), Errors> {
    let mut errors = Vec::new();
    check_value(node, rule, &KeyPath::ROOT, &mut errors);
    errors.truncate(ERROR_LIMIT);
    Errors(errors).into_result()
}

fn check_value(node: &Node, rule: &'static Rule, path: &KeyPath, errors: &mut Vec<Error>) {
    match (rule, &node.value) {
        (Rule::Any, _) => {}
        (Rule::Typed(_, rule), _) => check_value(node, rule, path, errors),
        (Rule::OneOf(rules), _) => match rules.iter().find(|rule| accepts(rule, node)) {
            Some(rule) => check_value(node, rule, path, errors),
            None => errors.push(Error::wrong_type(node, display(path), expected(rule))),
        },
        (Rule::Scalar(_, constraint), _) if accepts(rule, node) => check_scalar(node, constraint, path, errors),
        (Rule::List { items: rule, unique }, Value::List(items)) => {
            for (index, item) in items.iter().enumerate() {
                check_value(item, rule, &path.index(index), errors);
            }
            if *unique {
                check_unique(items, path, errors);
            }
        }
        (Rule::Map { values, names }, Value::Map(map)) => check_map(map, values, *names, path, errors),
        (Rule::Object(object), Value::Map(map)) => check_object(node, map, object, path, errors),
        _ => errors.push(Error::wrong_type(node, display(path), expected(rule))),
    }
}

/// Returns whether the node's type is one that the rule allows.
fn accepts(rule: &Rule, node: &Node) -> bool {
    match rule {
        Rule::Any => true,
        Rule::Typed(_, rule) => accepts(rule, node),
        Rule::OneOf(rules) => rules.iter().any(|rule| accepts(rule, node)),
        Rule::List { .. } => matches!(node.value, Value::List(_)),
        Rule::Map { .. } | Rule::Object(_) => matches!(node.value, Value::Map(_)),
        Rule::Scalar(types, _) => match node.value {
            Value::Null => types.has(NULL),
            Value::Bool(_) => types.has(BOOL),
            Value::Int(_) => types.has(INT) || types.has(NUM),
            Value::Float(float) => types.has(NUM) || (types.has(INT) && float.fract() == 0.0),
            Value::String(_) | Value::Time(_) => types.has(STR),
            Value::List(_) | Value::Map(_) => false,
        },
    }
}

fn display(path: &KeyPath) -> String {
    let path = path.to_string();
    if path.is_empty() { "the top level".into() } else { path }
}

/// Describes the types that the rule allows, for example `a string or a list`.
fn expected(rule: &Rule) -> String {
    let mut kinds = Vec::new();
    kinds_of(rule, &mut kinds);
    match kinds.split_last() {
        Some((last, [])) => (*last).to_owned(),
        Some((last, rest)) => format!("{} or {last}", rest.join(", ")),
        None => "something else".into(),
    }
}

fn kinds_of(rule: &Rule, kinds: &mut Vec<&'static str>) {
    match rule {
        Rule::Any => kinds.push("anything"),
        Rule::Typed(_, rule) => kinds_of(rule, kinds),
        Rule::OneOf(rules) => rules.iter().for_each(|rule| kinds_of(rule, kinds)),
        Rule::List { .. } => kinds.push("a list"),
        Rule::Map { .. } | Rule::Object(_) => kinds.push("a mapping"),
        Rule::Scalar(types, _) => {
            let words: [(Types, &str); 5] =
                [(STR, "a string"), (INT, "an integer"), (NUM, "a number"), (BOOL, "a boolean"), (NULL, "null")];
            kinds.extend(words.iter().filter(|(kind, _)| types.has(*kind)).map(|(_, word)| *word));
        }
    }
}

fn check_scalar(node: &Node, constraint: &Constraint, path: &KeyPath, errors: &mut Vec<Error>) {
    let reason = match (constraint, &node.value) {
        (Constraint::Enum(words), Value::String(text)) if !words.contains(&text.as_str()) => {
            let likely = suggest::did_you_mean(suggest::closest(text, words.iter().copied()));
            format!("value must be one of {}, not {text:?}{likely}", words.join(", "))
        }
        (Constraint::Range(low, high), Value::Float(number)) if *number < *low as f64 || *number > *high as f64 => {
            format!("must be from {low} to {high}, not {number}")
        }
        (Constraint::Range(low, high), Value::Int(number))
            if !(i128::from(*low)..=i128::from(*high)).contains(number) =>
        {
            if *high == i64::MAX {
                format!("must be at least {low}, not {number}")
            } else {
                format!("must be from {low} to {high}, not {number}")
            }
        }
        (Constraint::ContainerName, Value::String(text)) if !is_container_name(text) => {
            format!("{text:?} does not match pattern '[a-zA-Z0-9][a-zA-Z0-9_.-]+'")
        }
        (Constraint::PullPolicy, Value::String(text)) if !is_pull_policy(text) => {
            format!(
                "{text:?} must be one of always, never, build, if_not_present, missing, daily, weekly, every_<duration>"
            )
        }
        _ => return,
    };
    errors.push(Error::invalid(node.span, path, reason));
}

/// Returns whether `text` contains a match for `[a-zA-Z0-9][a-zA-Z0-9_.-]+`.
fn is_container_name(text: &str) -> bool {
    let rest = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.' | b'-');
    text.as_bytes().windows(2).any(|pair| pair[0].is_ascii_alphanumeric() && rest(pair[1]))
}

fn is_pull_policy(text: &str) -> bool {
    let words = ["always", "never", "build", "if_not_present", "missing", "refresh", "daily", "weekly"];
    words.iter().any(|word| text.contains(word))
        || text.split_once("every_").is_some_and(|(_, every)| {
            let digits = every.bytes().take_while(u8::is_ascii_digit).count();
            digits > 0 && every.as_bytes().get(digits).is_some_and(|unit| b"wdhms".contains(unit))
        })
}

fn check_unique(items: &[Node], path: &KeyPath, errors: &mut Vec<Error>) {
    let mut seen = HashSet::with_capacity(items.len());
    for (index, item) in items.iter().enumerate() {
        // The number 80 and the string "80" count as duplicates.
        let text = item.scalar_text().unwrap_or_else(|| item.to_json().to_string());
        if !seen.insert(text) {
            errors.push(Error::invalid(
                item.span,
                path,
                format!("items must be unique, but item {index} repeats an earlier one"),
            ));
        }
    }
}

fn check_map(map: &Map, values: &'static Rule, names: KeyPattern, path: &KeyPath, errors: &mut Vec<Error>) {
    for (key, child) in map {
        let resource = !key.is_empty()
            && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-'));
        let (allowed, checked) = match names {
            KeyPattern::Any => (!key.is_empty(), true),
            KeyPattern::Resource => (resource, true),
            KeyPattern::ResourceOrAny => (true, resource),
            KeyPattern::Ulimit => (true, key.bytes().any(|byte| byte.is_ascii_lowercase())),
        };

        if !allowed {
            let hint = match names {
                KeyPattern::Any => String::new(),
                _ => ": names may contain only letters, digits, '.', '_' and '-'".into(),
            };
            report_unknown_key(key, child, hint, path, errors);
        } else if checked {
            check_value(child, values, &path.key(key), errors);
        }
    }
}

fn check_object(node: &Node, map: &Map, object: &'static Object, path: &KeyPath, errors: &mut Vec<Error>) {
    for (key, child) in map {
        match object.fields.iter().find(|(name, _)| name == key) {
            Some((_, rule)) => check_value(child, rule, &path.key(key), errors),
            None if object.extensions && key.starts_with("x-") => {}
            None => {
                let names = object.fields.iter().map(|(name, _)| *name);
                let hint = match is_misplaced_service(child, path) {
                    true => ": services must be defined under \"services:\"".into(),
                    false => suggest::did_you_mean(suggest::closest(key, names)),
                };
                report_unknown_key(key, child, hint, path, errors);
            }
        }
    }

    for name in object.required.iter().filter(|name| !map.contains_key(**name)) {
        errors.push(Error::invalid(node.span, display(path), format!("missing property '{name}'")));
    }
}

/// Returns whether `node` is a top-level entry that looks like a service definition.
fn is_misplaced_service(node: &Node, path: &KeyPath) -> bool {
    path.to_string().is_empty() && ["image", "build"].iter().any(|key| node.get(key).is_some())
}

fn report_unknown_key(key: &str, child: &Node, hint: String, path: &KeyPath, errors: &mut Vec<Error>) {
    let prefix = path.to_string();
    let prefix = if prefix.is_empty() { prefix } else { format!("{prefix} ") };
    errors.push(Error::UnknownKey { at: child.key_span.into(), path: prefix, key: key.to_owned(), hint });
}
