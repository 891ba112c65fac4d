//! Key paths such as `services.web.ports[0].target`, built on the stack while a stage walks the tree.

use std::fmt;

/// Maximum depth of any path that a Compose Specification rule matches.
const MAX_RULE_DEPTH: usize = 8;

#[derive(Debug, Clone, Copy)]
enum Segment<'a> {
    Root,
    Key(&'a str),
    Index(usize),
}

/// The key path of a node, stored as a link to its parent's path.
#[derive(Debug, Clone, Copy)]
pub struct KeyPath<'a> {
    parent: Option<&'a KeyPath<'a>>,
    segment: Segment<'a>,
    depth: usize,
}

impl KeyPath<'static> {
    /// The path of the document root.
    pub const ROOT: KeyPath<'static> = KeyPath { parent: None, segment: Segment::Root, depth: 0 };
}

impl<'a> KeyPath<'a> {
    /// Returns the path of the mapping entry `key`.
    pub fn key(&'a self, key: &'a str) -> KeyPath<'a> {
        KeyPath { parent: Some(self), segment: Segment::Key(key), depth: self.depth + 1 }
    }

    /// Returns the path of the list item at `index`.
    pub fn index(&'a self, index: usize) -> KeyPath<'a> {
        KeyPath { parent: Some(self), segment: Segment::Index(index), depth: self.depth + 1 }
    }

    /// Calls `rule` with the path's segments, so that rules can be slice patterns. Every index is passed as `[]`. A
    /// path that is deeper than any rule is passed as an empty slice.
    pub fn matches<T>(&self, rule: impl FnOnce(&[&str]) -> T) -> T {
        let mut segments = [""; MAX_RULE_DEPTH];
        if self.depth > MAX_RULE_DEPTH {
            return rule(&[]);
        }

        let mut at = self;
        for slot in segments[..self.depth].iter_mut().rev() {
            *slot = match at.segment {
                Segment::Key(key) => key,
                Segment::Index(_) => "[]",
                Segment::Root => "",
            };
            match at.parent {
                Some(parent) => at = parent,
                None => break,
            }
        }
        rule(&segments[..self.depth])
    }
}

impl fmt::Display for KeyPath<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent {
            parent.fmt(f)?;
        }
        match self.segment {
            Segment::Root => Ok(()),
            Segment::Key(key) if self.depth == 1 => f.write_str(key),
            Segment::Key(key) => write!(f, ".{key}"),
            Segment::Index(index) => write!(f, "[{index}]"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn displays_path_and_matches_patterns() {
        let services = KeyPath::ROOT.key("services");
        let web = services.key("web");
        let ports = web.key("ports");
        let first = ports.index(0);
        assert_eq!(first.to_string(), "services.web.ports[0]");
        assert!(first.matches(|p| matches!(p, ["services", _, "ports", "[]"])));
        assert!(!first.matches(|p| matches!(p, ["services", _, "ports"])));
    }
}
