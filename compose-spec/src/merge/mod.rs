//! Merges a later file over an earlier one, and a service over the service that it extends.
//!
//! Mappings are merged by key, scalars are replaced, and sequences are appended. [`rule`] lists the exceptions.

pub mod reset;
pub mod unicity;

use std::collections::HashSet;

use crate::canonical::names_to_mapping;
use crate::error::Error;
use crate::key_path::KeyPath;
use crate::node::{Map, Node, Value};
use crate::routes;

enum Rule {
    Plain,
    Replace,
    /// Converts both list and mapping forms to `K=V` lists and appends them.
    KeyValues,
    /// Like `KeyValues`, but skips duplicates.
    Hosts,
    /// Expands `build: DIR` to `build: {context: DIR}` before merging.
    Build,
    /// Converts lists of names to mappings before merging. If `dependency` is set, each name gets the `depends_on`
    /// defaults.
    Names {
        dependency: bool,
    },
    Logging,
    IpamConfig,
    /// Appends, but a later route replaces an earlier one with the same host and path.
    Routes,
}

/// Returns the merge rule for the value at `path`.
fn rule(path: &[&str]) -> Rule {
    match path {
        ["networks", _, "ipam", "config"] => Rule::IpamConfig,
        ["networks" | "volumes", _, "labels"] => Rule::KeyValues,
        ["services", _, rest @ ..] => match rest {
            [
                "annotations" | "dns" | "dns_opt" | "dns_search" | "env_file" | "label_file" | "environment" | "labels"
                | "sysctls" | "tmpfs",
            ]
            | ["build", "args" | "additional_contexts" | "labels"]
            | ["deploy", "labels"] => Rule::KeyValues,
            ["extra_hosts"] | ["build", "extra_hosts"] => Rule::Hosts,
            ["command" | "entrypoint"] | ["healthcheck", "test"] | ["ulimits", _] => Rule::Replace,
            [model::PROBES_ATTRIBUTE, _, "command"] => Rule::Replace,
            ["build"] => Rule::Build,
            ["depends_on"] => Rule::Names { dependency: true },
            ["networks" | "models"] => Rule::Names { dependency: false },
            ["logging"] => Rule::Logging,
            [model::ROUTES_ATTRIBUTE] => Rule::Routes,
            [model::ENDPOINTS_ATTRIBUTE] => Rule::Replace,
            _ => Rule::Plain,
        },
        _ => Rule::Plain,
    }
}

/// Merges `later` over `earlier`.
///
/// # Errors
/// Returns [`Error::Unmergeable`] if a mapping or list is overridden by a value of a different kind.
pub fn merge(earlier: Node, later: Node, path: &KeyPath) -> Result<Node, Error> {
    let spans = (later.key_span, later.span);
    let conflict = |earlier: &Node, later: &Node| Error::Unmergeable {
        at: later.span.into(),
        path: path.to_string(),
        earlier: earlier.kind(),
        later: later.kind(),
    };

    let (earlier, later) = match path.matches(rule) {
        Rule::Replace => return Ok(later),
        Rule::KeyValues => return Ok(append(earlier, later)),
        Rule::Hosts => return Ok(append_unique(earlier, later)),
        Rule::Build => (expand_build(earlier), expand_build(later)),
        Rule::Names { dependency } => (names_to_mapping(earlier, dependency), names_to_mapping(later, dependency)),
        Rule::Logging if !same_driver(&earlier, &later) => return Ok(later),
        Rule::IpamConfig => return ipam_config(earlier, later, path),
        Rule::Routes => (without_replaced_routes(earlier, &later), later),
        Rule::Plain | Rule::Logging => (earlier, later),
    };
    if later.is_null() {
        return Ok(earlier);
    }

    match (earlier.value, later.value) {
        (Value::Map(into), Value::Map(from)) => {
            let mut merged = Node::new(Value::Map(merge_maps(into, from, path)?), spans.1);
            merged.key_span = spans.0;
            Ok(merged)
        }
        (Value::List(mut into), Value::List(from)) => {
            into.extend(from);
            let mut merged = Node::new(Value::List(into), spans.1);
            merged.key_span = spans.0;
            Ok(merged)
        }
        (before @ (Value::Map(_) | Value::List(_)), after) => {
            Err(conflict(&Node::new(before, earlier.span), &Node::new(after, later.span)))
        }
        (_, after) => Ok(Node { value: after, ..later }),
    }
}

/// Merges the entries of `from` into `into`.
pub fn merge_maps(mut into: Map, from: Map, path: &KeyPath) -> Result<Map, Error> {
    for (key, node) in from {
        let merged = match into.get_mut(&key) {
            Some(slot) => {
                let earlier = std::mem::replace(slot, Node::new(Value::Null, node.span));
                merge(earlier, node, &path.key(&key))?
            }
            None => node,
        };
        into.insert(key, merged);
    }
    Ok(into)
}

fn without_replaced_routes(mut earlier: Node, later: &Node) -> Node {
    let replaced: HashSet<String> = later.as_list().unwrap_or_default().iter().filter_map(routes::name).collect();
    if let Some(items) = earlier.as_list_mut() {
        items.retain(|item| routes::name(item).is_none_or(|name| !replaced.contains(&name)));
    }
    earlier
}

fn append(earlier: Node, later: Node) -> Node {
    let key_span = later.key_span;
    let span = later.span;
    let mut items = into_items(earlier);
    items.extend(into_items(later));
    Node { value: Value::List(items), span, key_span, directive: None }
}

fn append_unique(earlier: Node, later: Node) -> Node {
    let key_span = later.key_span;
    let span = later.span;
    let mut items = into_items(earlier);
    for item in into_items(later) {
        if !items.contains(&item) {
            items.push(item);
        }
    }
    Node { value: Value::List(items), span, key_span, directive: None }
}

/// Converts a node to list items. A mapping becomes sorted `K=V` items, and a string becomes a single item.
fn into_items(node: Node) -> Vec<Node> {
    match node.value {
        Value::List(items) => items,
        Value::String(text) => vec![Node::string(text, node.span)],
        Value::Map(map) => {
            let mut items = Vec::with_capacity(map.len());
            for (key, value) in map {
                match (&value.value, value.scalar_text()) {
                    (Value::List(values), _) => {
                        items.extend(
                            values
                                .iter()
                                .filter_map(Node::scalar_text)
                                .map(|text| Node::string(format!("{key}={text}"), value.span)),
                        );
                    }
                    (_, Some(text)) => items.push(Node::string(format!("{key}={text}"), value.key_span)),
                    (Value::Null, _) => items.push(Node::string(key, value.key_span)),
                    (_, None) => items.push(value),
                }
            }

            items.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
            items
        }
        _ => Vec::new(),
    }
}

fn expand_build(node: Node) -> Node {
    match node.value {
        Value::String(text) => {
            let mut build = Node::map(node.span);
            build.key_span = node.key_span;
            if let Some(map) = build.as_map_mut() {
                map.insert("context".into(), Node::string(text, node.span));
            }
            build
        }
        value => Node { value, ..node },
    }
}

fn same_driver(earlier: &Node, later: &Node) -> bool {
    match (earlier.get("driver"), later.get("driver")) {
        (Some(earlier), Some(later)) => earlier == later,
        _ => true,
    }
}

/// Merges IPAM pools by subnet. Pools with the same subnet are merged, and other pools are appended.
fn ipam_config(earlier: Node, later: Node, path: &KeyPath) -> Result<Node, Error> {
    let key_span = later.key_span;
    let span = later.span;
    let (Value::List(originals), Value::List(overrides)) = (earlier.value, later.value) else {
        return Err(Error::wrong_type(&Node::new(Value::Null, span), path, "a list in every file"));
    };
    let mut pools: Vec<Node> = originals;
    for pool in overrides {
        match pools.iter().position(|other| other.get("subnet") == pool.get("subnet")) {
            Some(at) => {
                let original = std::mem::replace(&mut pools[at], Node::new(Value::Null, pool.span));
                pools[at] = merge(original, pool, &path.index(at))?;
            }
            None => pools.push(pool),
        }
    }
    Ok(Node { value: Value::List(pools), span, key_span, directive: None })
}
