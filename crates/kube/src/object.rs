//! A Kubernetes object, and a cursor that records which of its fields have been read.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ptr;
use std::rc::Rc;

use compose_spec::node::{Node, Value};

use crate::diagnostic::Diagnostic;
use crate::origin::Origin;

/// The namespace of objects that name none.
pub const DEFAULT_NAMESPACE: &str = "default";

/// One manifest, with the diagnostics about it.
pub struct Object {
    pub kind: String,
    pub name: String,
    pub namespace: String,
    pub errors: RefCell<BTreeSet<Diagnostic>>,
    pub warnings: RefCell<BTreeSet<Diagnostic>>,
    /// The decoded data of a ConfigMap or Secret, once something refers to it.
    pub data: OnceCell<BTreeMap<String, Rc<[u8]>>>,
    file: String,
    /// The box keeps the address of the root stable.
    node: Box<Node>,
    usage: RefCell<BTreeMap<*const Node, Usage>>,
}

/// How much of a field the conversion has dealt with.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Unread,
    /// The conversion has looked for some of its children.
    Opened,
    Read,
}

impl Object {
    pub fn new(file: &str, node: Node, default_namespace: &str) -> Self {
        let text = |path: &[&str]| node.get_path(path).and_then(Node::as_str).filter(|text| !text.is_empty());
        let generated = text(&["metadata", "generateName"]).map(|prefix| prefix.trim_end_matches('-'));

        Self {
            kind: text(&["kind"]).unwrap_or_default().to_owned(),
            name: text(&["metadata", "name"]).or(generated).unwrap_or_default().to_owned(),
            namespace: text(&["metadata", "namespace"]).unwrap_or(default_namespace).to_owned(),
            errors: RefCell::default(),
            warnings: RefCell::default(),
            data: OnceCell::new(),
            file: file.to_owned(),
            node: Box::new(node),
            usage: RefCell::default(),
        }
    }

    pub fn origin(&self) -> Origin {
        Origin {
            file: self.file.clone(),
            line: self.node.span.line,
            kind: self.kind.clone(),
            name: self.name.clone(),
            ..Origin::default()
        }
    }

    /// Returns whether objects of this kind have no namespace.
    pub fn is_cluster_wide(&self) -> bool {
        self.kind.starts_with("Cluster") || self.kind == "PersistentVolume"
    }

    pub fn root(&self) -> Field<'_> {
        Field { object: self, node: Some(&self.node), path: String::new(), line: self.node.span.line }
    }

    /// Returns the field at a dotted path.
    pub fn get(&self, path: &str) -> Field<'_> {
        self.root().get(path)
    }

    /// Returns whether an Ingress or a Service may reach protected paths without their access rules.
    pub fn is_public(&self) -> bool {
        self.get("metadata.annotations").child("io.orca.public").choice(&["false", "true"]) == "true"
    }

    /// Returns an annotation without recording its use.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.node.get_path(&["metadata", "annotations", key])?.as_str()
    }

    /// Returns the events for which this object is a Helm hook.
    pub fn hook_events(&self) -> Vec<&str> {
        self.annotation("helm.sh/hook").into_iter().flat_map(|events| events.split(',')).map(str::trim).collect()
    }

    /// Prefixes `name` with this object's namespace. The result depends on no other object, so a volume keeps its name
    /// when the input grows.
    pub fn qualify(&self, name: &str) -> String {
        if self.namespace == DEFAULT_NAMESPACE { name.to_owned() } else { format!("{}_{name}", self.namespace) }
    }

    /// Forgets which fields have been read.
    pub fn reset_usage(&self) {
        self.usage.take();
    }
}

/// A field that may be absent. A null counts as absent. Reading a scalar records that it has an effect.
#[derive(Clone)]
pub struct Field<'a> {
    pub object: &'a Object,
    node: Option<&'a Node>,
    path: String,
    line: u32,
}

impl<'a> Field<'a> {
    /// Returns the descendant at a dotted path.
    pub fn get(&self, path: &str) -> Self {
        path.split('.').fold(self.clone(), |field, key| field.child(key))
    }

    /// Returns the child `key`, which may contain dots.
    pub fn child(&self, key: &str) -> Self {
        let separator = if self.path.is_empty() { "" } else { "." };
        self.descend(self.node.and_then(|node| node.get(key)), format!("{}{separator}{key:.320}", self.path))
    }

    fn descend(&self, node: Option<&'a Node>, path: String) -> Self {
        if let Some(parent) = self.node {
            self.object.usage.borrow_mut().entry(parent).or_insert(Usage::Opened);
        }

        let line = node.map_or(self.line, |node| node.key_span.line);
        Self { object: self.object, node: node.filter(|node| !node.is_null()), path, line }
    }

    /// Returns the items of a list, without nulls.
    pub fn items(&self) -> Vec<Self> {
        let items = self.node.and_then(Node::as_list).unwrap_or_default().iter().enumerate();
        let items = items.map(|(index, item)| self.descend(Some(item), format!("{}[{index}]", self.path)));
        items.filter(Self::exists).collect()
    }

    /// Returns the entries of a mapping.
    pub fn entries(&self) -> Vec<(&'a str, Self)> {
        let keys = self.node.and_then(Node::as_map).into_iter().flat_map(|map| map.keys());
        keys.map(|key| (key.as_str(), self.child(key))).collect()
    }

    pub fn exists(&self) -> bool {
        self.node.is_some()
    }

    /// Returns a hash of the field's content, without recording its use.
    pub fn digest(&self) -> String {
        let content = self.node.map(Node::to_json).unwrap_or_default();
        compose_spec::sha256_hex(content.to_string().as_bytes())
    }

    pub fn is_root(&self) -> bool {
        self.path.is_empty()
    }

    /// Returns the value without recording its use.
    pub fn peek(&self) -> Option<&'a Node> {
        self.node
    }

    pub fn usage(&self) -> Usage {
        let recorded = |node| self.object.usage.borrow().get(&ptr::from_ref(node)).copied().unwrap_or(Usage::Unread);
        self.node.map_or(Usage::Read, recorded)
    }

    /// Records that this field and its descendants need no warning.
    pub fn accept(&self) {
        self.read();
    }

    fn read(&self) -> Option<&'a Node> {
        self.object.usage.borrow_mut().insert(self.node?, Usage::Read);
        self.node
    }

    /// Reads a string. As in Kubernetes, an empty one counts as absent.
    pub fn text(&self) -> Option<&'a str> {
        self.read()?.as_str().filter(|text| !text.is_empty())
    }

    /// Reads a string, and reports an error if it is absent.
    pub fn required(&self) -> &'a str {
        self.text().unwrap_or_else(|| {
            self.error("a value is required");
            ""
        })
    }

    /// Reads one of `choices`, of which the first is the default.
    pub fn choice(&self, choices: &[&'static str]) -> &'a str {
        let text = self.text().unwrap_or(choices[0]);
        if !choices.contains(&text) {
            self.error(format!("expected one of {}", choices.join(", ")));
        }
        text
    }

    /// Reads a list of strings, in which a null is an empty string.
    pub fn texts(&self) -> Vec<&'a str> {
        let items = self.read().and_then(Node::as_list).unwrap_or_default();
        items.iter().map(|item| item.as_str().unwrap_or_default()).collect()
    }

    /// Reads a mapping of strings.
    pub fn strings(&self) -> BTreeMap<&'a str, &'a str> {
        self.entries().into_iter().map(|(key, value)| (key, value.text().unwrap_or_default())).collect()
    }

    /// Reads a string or a number as text.
    pub fn scalar(&self) -> Option<String> {
        self.read()?.scalar_text()
    }

    pub fn boolean(&self) -> Option<bool> {
        self.read()?.as_bool()
    }

    pub fn is_true(&self) -> bool {
        self.boolean() == Some(true)
    }

    /// Reads an integer, which must not be negative.
    pub fn number(&self) -> Option<u64> {
        let Value::Int(number) = self.read()?.value else { return None };
        u64::try_from(number).ok().or_else(|| self.fail("must not be negative"))
    }

    /// Reads an integer for which 0 selects the default.
    pub fn positive(&self) -> Option<u64> {
        self.number().filter(|number| *number > 0)
    }

    /// Reads a port number, for which 0 means none.
    pub fn port(&self) -> Option<u16> {
        u16::try_from(self.positive()?).ok().or_else(|| self.fail("expected a port from 1 to 65535"))
    }

    /// Reads a positive number of seconds as a Compose duration.
    pub fn seconds(&self) -> Option<String> {
        self.positive().map(|seconds| format!("{seconds}s"))
    }

    /// Reports that the field has another effect than in Kubernetes.
    pub fn warn(&self, message: impl Display) {
        self.object.warnings.borrow_mut().insert(self.diagnostic(message));
    }

    /// Reports that the field has no effect, if it exists.
    pub fn no_effect(&self, reason: impl Display) {
        if self.read().is_some() {
            self.warn(format!("has no effect: {reason}"));
        }
    }

    pub fn error(&self, message: impl Display) {
        self.accept();
        self.object.errors.borrow_mut().insert(self.diagnostic(message));
    }

    /// Reports an error and returns `None`.
    pub fn fail<T>(&self, message: impl Display) -> Option<T> {
        self.error(message);
        None
    }

    /// Reports an error that `flag` turns into a warning.
    pub fn error_unless(&self, has_flag: bool, flag: &str, reason: &str) {
        if has_flag {
            self.no_effect(reason);
        } else {
            self.error(format!("{reason}; to continue without it, add {flag}"));
        }
    }

    /// Returns a diagnostic about this field, without reporting it.
    pub fn diagnostic(&self, message: impl Display) -> Diagnostic {
        let Object { file, kind, name, .. } = self.object;
        Diagnostic {
            file: file.clone(),
            line: self.line,
            object: format!("{kind:.63}/{name:.253}").trim_matches('/').to_owned(),
            path: self.path.clone(),
            message: message.to_string(),
        }
    }
}
