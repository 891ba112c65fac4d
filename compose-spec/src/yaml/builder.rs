//! Builds node trees from the parser's scalars, collections and aliases, and limits their size and depth.

use std::collections::HashMap;

use super::scalar::{self, CORE_TAG_PREFIX};
use super::{DEPTH_LIMIT, Dialect, NODE_BUDGET};
use crate::budget::Budget;
use crate::error::Error;
use crate::node::{Directive, Map, Node, Span, Value};

/// The anchor and tag before a node.
#[derive(Default)]
pub struct Properties<'a> {
    pub anchor: Option<&'a str>,
    /// The tag with its handle expanded, such as `!reset` or `tag:yaml.org,2002:str`.
    pub tag: Option<String>,
}

impl Properties<'_> {
    fn directive(&self) -> Option<Directive> {
        match self.tag.as_deref()? {
            "!reset" => Some(Directive::Reset),
            "!override" => Some(Directive::Override),
            _ => None,
        }
    }

    /// Returns the name of a standard tag, such as `str` for `!!str`.
    fn core_tag(&self) -> Option<&str> {
        self.tag.as_deref()?.strip_prefix(CORE_TAG_PREFIX)
    }
}

/// The target of an alias.
enum Anchor {
    /// The collection at this depth, which is still being parsed.
    Open(usize),
    Closed {
        node: Node,
        size: usize,
        depth: usize,
    },
}

/// A mapping or sequence that is still being parsed.
struct Frame<'a> {
    node: Node,
    anchor: Option<&'a str>,
    /// In a mapping, the key whose value comes next.
    key: Option<(String, Span)>,
    /// Values of the merge key `<<`, in order.
    merges: Vec<Node>,
    merge_key: Option<Span>,
    /// The line of the `<<` key, once it has been seen.
    merged_at: Option<u32>,
}

/// Whether the next node is a mapping key or a value.
enum Slot {
    Key,
    Value,
}

#[derive(Default)]
pub struct TreeBuilder<'a> {
    dialect: Dialect,
    stack: Vec<Frame<'a>>,
    /// The latest definition of each anchor. As in go-yaml, later documents can use it too.
    anchors: HashMap<&'a str, Anchor>,
    nodes: usize,
    copied: usize,
    /// Limits the bytes that anchors and aliases copy.
    budget: Budget,
    done: Vec<Node>,
}

impl<'a> TreeBuilder<'a> {
    pub fn new(dialect: Dialect) -> Self {
        Self { dialect, ..Self::default() }
    }

    /// Returns the documents.
    pub fn finish(self) -> Vec<Node> {
        self.done
    }

    fn error(at: Span, reason: impl Into<String>) -> Error {
        Error::Yaml { at: at.into(), reason: reason.into() }
    }

    fn slot(&self) -> Slot {
        match self.stack.last() {
            Some(Frame { node: Node { value: Value::Map(_), .. }, key: None, merge_key: None, .. }) => Slot::Key,
            _ => Slot::Value,
        }
    }

    /// Describes the current location for errors about keys, such as `at top level` or `in services.web`.
    fn location(&self) -> String {
        let path: Vec<&str> =
            self.stack.iter().filter_map(|frame| frame.key.as_ref().map(|(key, _)| key.as_str())).collect();
        if path.is_empty() { "at top level".into() } else { format!("in {}", path.join(".")) }
    }

    fn count_node(&mut self, at: Span) -> Result<(), Error> {
        self.nodes += 1;
        if self.nodes > NODE_BUDGET {
            return Err(Self::error(at, format!("the file has more than {NODE_BUDGET} nodes")));
        }
        Ok(())
    }

    fn define(&mut self, anchor: Option<&'a str>, node: &Node) -> Result<(), Error> {
        if let Some(name) = anchor {
            self.budget.charge_node(node)?;
            self.anchors.insert(name, Anchor::Closed { node: node.clone(), size: node.size(), depth: node.depth() });
        }
        Ok(())
    }

    /// Adds a key or a scalar value. The type of a `plain` scalar without a tag follows from its text.
    pub fn scalar(&mut self, text: &str, plain: bool, properties: Properties<'a>, span: Span) -> Result<(), Error> {
        self.count_node(span)?;
        let is_implicit = plain && properties.tag.is_none();
        let value = match properties.core_tag() {
            None if is_implicit => match (self.dialect, self.slot()) {
                (Dialect::Compose, _) => scalar::resolve(text),
                (Dialect::Kubernetes, Slot::Key) => Value::String(text.to_owned()),
                (Dialect::Kubernetes, Slot::Value) => scalar::resolve_for_kubernetes(text),
            },
            None => Value::String(text.to_owned()),
            Some(tag) => scalar::tagged(tag, text)
                .ok_or_else(|| Self::error(span, format!("cannot read {text:?} as !!{tag}")))?,
        };

        if matches!(self.slot(), Slot::Key) {
            if text == "<<" && (is_implicit || properties.core_tag() == Some("merge")) {
                return self.merge_key(span);
            }
            let node = Node::new(value, span);
            self.define(properties.anchor, &node)?;
            let Value::String(key) = node.value else {
                let at = span.into();
                let key = if text.is_empty() { "null".into() } else { text.to_owned() };
                return Err(Error::NonStringKey { at, place: self.location(), key });
            };
            return self.key(key, span);
        }

        let directive = properties.directive();
        let value = if directive == Some(Directive::Reset) { Value::Null } else { value };
        if let Value::Float(number) = value
            && !number.is_finite()
        {
            return Err(Self::error(span, format!("{text} is not a finite number; quote it if it is a string")));
        }

        let node = Node { directive, ..Node::new(value, span) };
        self.define(properties.anchor, &node)?;
        self.push_value(node)
    }

    fn merge_key(&mut self, span: Span) -> Result<(), Error> {
        let Some(frame) = self.stack.last_mut() else { return Ok(()) };
        if let Some(first) = frame.merged_at.replace(span.line) {
            return Err(Error::DuplicateKey { at: span.into(), key: "<<".into(), first });
        }
        frame.merge_key = Some(span);
        Ok(())
    }

    fn key(&mut self, key: String, span: Span) -> Result<(), Error> {
        let Some(frame) = self.stack.last_mut() else { return Ok(()) };
        if let Some(earlier) = frame.node.get(&key).filter(|_| self.dialect == Dialect::Compose) {
            return Err(Error::DuplicateKey { at: span.into(), first: earlier.key_span.line, key });
        }
        frame.key = Some((key, span));
        Ok(())
    }

    /// Starts a collection. `value` is an empty list or mapping.
    pub fn open(&mut self, value: Value, properties: Properties<'a>, span: Span) -> Result<(), Error> {
        self.count_node(span)?;
        if matches!(self.slot(), Slot::Key) {
            let key = if matches!(value, Value::Map(_)) { "a mapping" } else { "a list" };
            return Err(Error::NonStringKey { at: span.into(), place: self.location(), key: key.into() });
        }

        if self.stack.len() >= DEPTH_LIMIT {
            return Err(Self::error(span, format!("YAML is nested deeper than {DEPTH_LIMIT} levels")));
        }

        let node = Node { directive: properties.directive(), ..Node::new(value, span) };
        let anchor = properties.anchor;
        self.anchors.extend(anchor.map(|name| (name, Anchor::Open(self.stack.len()))));
        self.stack.push(Frame { node, anchor, key: None, merges: Vec::new(), merge_key: None, merged_at: None });
        Ok(())
    }

    /// Ends the innermost collection.
    pub fn close(&mut self) -> Result<(), Error> {
        let Some(mut frame) = self.stack.pop() else { return Ok(()) };
        if let Value::Map(map) = &mut frame.node.value {
            for merged in frame.merges {
                expand_merge(map, merged)?;
            }
        }

        // A node inside the collection may have taken over the anchor's name.
        let is_own =
            |name: &&str| matches!(self.anchors.get(*name), Some(Anchor::Open(depth)) if *depth == self.stack.len());
        let anchor = frame.anchor.filter(is_own);
        self.define(anchor, &frame.node)?;
        self.push_value(frame.node)
    }

    /// Adds a copy of the node with the anchor `name`.
    pub fn alias(&mut self, name: &str, span: Span) -> Result<(), Error> {
        let (target, size, depth) = match self.anchors.get(name) {
            Some(Anchor::Closed { node, size, depth }) => (node, size, depth),
            Some(Anchor::Open(_)) => {
                return Err(Self::error(span, "cycle detected: an alias refers to a node that contains it"));
            }
            None => return Err(Self::error(span, format!("unknown anchor {name:?}: define it before the alias"))),
        };
        if self.stack.len() + depth > DEPTH_LIMIT {
            return Err(Self::error(span, format!("aliases nest deeper than {DEPTH_LIMIT} levels")));
        }

        self.copied += size;
        let total = self.nodes + self.copied;
        if self.copied > NODE_BUDGET || (total > 1_000 && self.copied * 100 > total * 99) {
            return Err(Self::error(span, "document contains excessive aliasing"));
        }

        self.budget.charge_node(target)?;
        if matches!(self.slot(), Slot::Key) {
            let Some(key) = target.as_str().map(str::to_owned) else {
                return Err(Error::NonStringKey { at: span.into(), place: self.location(), key: target.kind().into() });
            };
            return self.key(key, span);
        }

        let target = target.clone();
        self.push_value(target)
    }

    fn push_value(&mut self, mut node: Node) -> Result<(), Error> {
        let depth = self.stack.len();
        let Some(frame) = self.stack.last_mut() else {
            self.done.push(node);
            return Ok(());
        };

        match &mut frame.node.value {
            Value::List(items) => items.push(node),
            Value::Map(map) => {
                if let Some(span) = frame.merge_key.take() {
                    node.key_span = span;
                    frame.merges.push(node);
                } else if let Some((key, span)) = frame.key.take() {
                    node.key_span = span;
                    map.insert(key, node);
                }
            }
            _ => return Err(Self::error(node.span, format!("unexpected value at depth {depth}"))),
        }
        Ok(())
    }
}

/// Merges the value of `<<` into `map`. The mapping's own keys always take precedence, and earlier sources take
/// precedence over later ones.
fn expand_merge(map: &mut Map, merged: Node) -> Result<(), Error> {
    let sources = match merged.value {
        Value::Map(_) => vec![merged],
        Value::List(items) => items,
        _ => {
            return Err(TreeBuilder::error(merged.span, "the YAML merge key << needs a mapping or a list of mappings"));
        }
    };

    for source in sources.into_iter().filter(|source| source.directive != Some(Directive::Reset)) {
        let span = source.span;
        let Value::Map(entries) = source.value else {
            return Err(TreeBuilder::error(span, "the YAML merge key << needs a mapping or a list of mappings"));
        };
        for (key, node) in entries {
            map.entry(key).or_insert(node);
        }
    }
    Ok(())
}
