//! Limits how far a small file can expand in memory through aliases, `extends`, `include`, variables, port
//! ranges and files that several services read.

use crate::error::Error;
use crate::node::{Node, Span, Value};

/// The size of a budget in MiB.
pub const LIMIT_MIB: usize = 128;
/// What one port of a range in `ports` counts as, in bytes. It becomes a mapping, which several steps copy.
pub const PUBLISHED_PORT_BYTES: usize = 2 << 10;
/// What one port in `expose`, or one line of an env file or label file, adds in bytes.
pub const ENTRY_BYTES: usize = 128;

/// The error of a [`Budget`] that has been used up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the project expands to more than {LIMIT_MIB} MiB: repeat less through aliases, extends, include, variables, port \
     ranges or files"
)]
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

    /// Counts `bytes`, and fails with the position `at` if the total exceeds the limit.
    pub fn charge_at(&mut self, at: Span, bytes: usize) -> Result<(), Error> {
        self.charge(bytes).map_err(|error| Error::Yaml { at: at.into(), reason: error.to_string() })
    }

    /// Counts one copy of `node`, and fails with its position if the total exceeds the limit.
    pub fn charge_node(&mut self, node: &Node) -> Result<(), Error> {
        self.charge_at(node.span, weight(node, 0))
    }

    /// Counts what translating a loaded service adds: the ports of `expose`, and a copy for each `pre_start` hook.
    pub(crate) fn charge_service(&mut self, service: &Node) -> Result<(), Error> {
        let list = |key: &str| service.get(key).and_then(Node::as_list).unwrap_or_default();
        for item in list("expose") {
            let text = item.scalar_text().unwrap_or_default();
            let range = model::port::parse_range(text.split('/').next().unwrap_or_default());
            self.charge_at(item.span, range.map_or(0, |range| (range.first..=range.last).len()) * ENTRY_BYTES)?;
        }

        list("pre_start").iter().try_for_each(|hook| self.charge_at(hook.span, weight(service, 0)))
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
