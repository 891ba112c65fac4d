//! Extracts the variables that a model references, with their default values.

use std::collections::BTreeMap;

use super::template::{leading_name, split_braced};
use crate::node::{Node, Value};

/// Maximum depth to which nested default values are scanned.
const DEPTH_LIMIT: usize = 32;

/// A variable referenced by a Compose file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Variable {
    pub name: String,
    /// Whether loading fails if the variable is unset.
    pub required: bool,
    /// The default value from `${NAME:-VALUE}`.
    pub default: String,
    /// The alternate value from `${NAME:+VALUE}`.
    pub alternate: String,
}

/// Returns the variables referenced by all values under `node`, sorted by name. If a variable appears more than once,
/// the last reference wins.
pub fn extract(node: &Node) -> Vec<Variable> {
    let mut found = BTreeMap::new();
    collect(node, &mut found);
    found.into_values().collect()
}

fn collect(node: &Node, found: &mut BTreeMap<String, Variable>) {
    match &node.value {
        Value::String(text) => collect_from_text(text, found, 0),
        Value::List(items) => items.iter().for_each(|item| collect(item, found)),
        Value::Map(map) => map.values().for_each(|child| collect(child, found)),
        _ => {}
    }
}

/// Collects the variables in `text`. If a variable appears more than once, the reference that wins is chosen as in
/// compose-go. A nested reference overrides the one that contains it. Among the `${…}` references on one line, the
/// first wins. References after the line's last brace override those before it.
fn collect_from_text(text: &str, found: &mut BTreeMap<String, Variable>, depth: usize) {
    if depth > DEPTH_LIMIT {
        return;
    }

    let mut rest = text;
    // The pending expressions of the current line, and the offset just after that line's last brace.
    let mut pending = Vec::new();
    let mut later = text.len();
    while let Some(dollar) = rest.find('$') {
        let at = text.len() - rest.len() + dollar;
        if at >= later {
            pending.drain(..).rev().for_each(|expression| collect_from_expression(expression, found, depth));
        }

        let after = &rest[dollar + 1..];
        rest = match after.as_bytes().first() {
            Some(b'$') => &after[1..],
            Some(b'{') => match split_braced(after) {
                Ok((expression, tail)) => {
                    if pending.is_empty() {
                        let line = tail.split('\n').next().unwrap_or_default();
                        later = text.len() - tail.len() + line.rfind('}').map_or(0, |at| at + 1);
                    }
                    pending.push(expression);
                    tail
                }
                Err(_) => &after[1..],
            },
            _ => {
                let name = leading_name(after);
                if !name.is_empty() {
                    found.insert(name.to_owned(), Variable { name: name.to_owned(), ..Variable::default() });
                }
                &after[name.len()..]
            }
        };
    }
    pending.drain(..).rev().for_each(|expression| collect_from_expression(expression, found, depth));
}

fn collect_from_expression(expression: &str, found: &mut BTreeMap<String, Variable>, depth: usize) {
    let name = leading_name(expression);
    if name.is_empty() {
        return;
    }

    let rest = &expression[name.len()..];
    let rest = rest.strip_prefix(':').unwrap_or(rest);
    let mut variable = Variable { name: name.to_owned(), ..Variable::default() };
    let word = rest.get(1..).unwrap_or_default();
    match rest.as_bytes().first() {
        Some(b'?') => variable.required = true,
        Some(b'-') => variable.default = word.to_owned(),
        Some(b'+') => variable.alternate = word.to_owned(),
        _ => {}
    }

    let nested = !variable.required;
    found.insert(name.to_owned(), variable);
    if nested {
        collect_from_text(word, found, depth + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::Span;

    #[test]
    fn extracts_names_defaults_and_nested_variables() {
        let text = "$A ${B:-b} ${C?why} ${D+d} $$E ${F:-${G:-g}} ${H";
        let found = extract(&Node::string(text, Span::default()));
        let row = |v: &Variable| format!("{}|{}|{}|{}", v.name, v.required, v.default, v.alternate);
        let rows: Vec<String> = found.iter().map(row).collect();
        assert_eq!(rows, ["A|false||", "B|false|b|", "C|true||", "D|false||d", "F|false|${G:-g}|", "G|false|g|"]);
    }
}
