//! Limits how far a small file can expand in memory through aliases, `extends`, `include` and variables.

use crate::error::Error;
use crate::node::{Node, Value};

/// The size of a budget in MiB.
const LIMIT_MIB: usize = 128;

/// The error of a [`Budget`] that has been used up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the project expands to more than {LIMIT_MIB} MiB: repeat less through aliases, extends, include or variables")]
pub struct TooLarge;

/// Counts the bytes that loading has produced so far.
#[derive(Debug, Default)]
pub struct Budget(usize);

impl Budget {
    /// Counts `bytes`, and fails if the total exceeds the limit.
    pub fn charge(&mut self, bytes: usize) -> Result<(), TooLarge> {
        self.0 = self.0.saturating_add(bytes);
        if self.0 > LIMIT_MIB << 20 { Err(TooLarge) } else { Ok(()) }
    }

    /// Counts one copy of `node`, and fails with its position if the total exceeds the limit.
    pub fn charge_node(&mut self, node: &Node) -> Result<(), Error> {
        self.charge(weight(node, 0)).map_err(|error| Error::Yaml { at: node.span.into(), reason: error.to_string() })
    }
}

/// Estimates the bytes of a subtree whose key path takes `path` bytes. The path counts once per node, because an error
/// or a `!reset` stores a copy of it.
fn weight(node: &Node, path: usize) -> usize {
    let child_path = path + size_of::<String>();
    let content = match &node.value {
        Value::String(text) => text.len(),
        Value::List(items) => items.iter().map(|item| weight(item, child_path)).sum(),
        Value::Map(map) => map.iter().map(|(key, child)| weight(child, child_path + key.len())).sum(),
        _ => 0,
    };
    size_of::<Node>() + path + content
}
