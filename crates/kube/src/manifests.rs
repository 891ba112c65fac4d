//! Reads the objects of all inputs.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;

use compose_spec::node::{Node, Value};
use compose_spec::{BUDGET_MIB, Budget};

use crate::diagnostic::{Diagnostic, Errors};
use crate::object::{DEFAULT_NAMESPACE, Object};
use crate::options::{Input, Options};
use crate::schema;

/// What one reference to a key, or one workload that a selector finds, adds to a conversion, in bytes.
pub const REFERENCE_BYTES: usize = 256;

/// The objects of a conversion.
#[derive(Default)]
pub struct Manifests {
    /// The objects by kind, namespace and name, so that the order of the input does not affect the output.
    objects: BTreeMap<[String; 3], Object>,
    /// Objects that are kept only for their diagnostics.
    skipped: Vec<Object>,
    /// Limits the parsed inputs, and what references between objects copy.
    budget: RefCell<Budget>,
    /// The error about the object that has used up the budget.
    too_large: OnceCell<Diagnostic>,
}

impl Manifests {
    /// Parses the inputs, and fails if an object to convert does not match its type.
    pub fn read(inputs: &[Input], options: &Options) -> Result<Self, Errors> {
        let mut manifests = Self::default();
        for input in inputs {
            let documents = compose_spec::parse_manifests(&input.bytes).map_err(|error| syntax_error(input, &error))?;
            for node in documents {
                if manifests.budget.get_mut().charge_node(&node).is_err() {
                    let message = format!("the manifests take more than {BUDGET_MIB} MiB of memory: split the stack");
                    let file = input.name.clone();
                    return Err(Errors(vec![Diagnostic {
                        file,
                        line: node.span.line,
                        message,
                        ..Diagnostic::default()
                    }]));
                }
                manifests.add(&input.name, node, options);
            }
        }

        if manifests.all().any(|object| !object.errors.borrow().is_empty()) {
            manifests.check()?;
        }
        if options.namespace.is_none() {
            manifests.warn_about_mixed_namespaces();
        }
        manifests.all().for_each(Object::reset_usage);
        Ok(manifests)
    }

    fn add(&mut self, file: &str, mut node: Node, options: &Options) {
        if node.is_null() || node.as_map().is_some_and(|map| map.is_empty()) {
            return;
        }
        if node.get("kind").and_then(Node::as_str).is_some_and(|kind| kind.ends_with("List"))
            && node.get("items").is_some_and(|items| items.is_null() || items.as_list().is_some())
        {
            let items = node.get_mut("items").and_then(Node::as_list_mut).map(std::mem::take);
            return items.into_iter().flatten().for_each(|item| self.add(file, item, options));
        }

        restore_integers(&mut node);
        let object = Object::new(file, node, options.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE));
        let events = object.hook_events();
        if !events.is_empty() && !events.iter().any(|it| it.ends_with("-install") || it.ends_with("-upgrade")) {
            object.root().no_effect("only install and upgrade hooks run");
            return self.skipped.push(object);
        }
        if !schema::check(&object, options) {
            return self.skipped.push(object);
        }

        check_names(&object);
        let namespace = if object.is_cluster_wide() { "" } else { &object.namespace };
        let key = [&object.kind, namespace, &object.name].map(str::to_owned);
        if let Some(earlier) = self.objects.insert(key, object) {
            earlier.root().no_effect("a later object has the same name");
            self.skipped.push(earlier);
        }
    }

    /// `helm template --namespace` leaves out the namespace wherever the chart does.
    fn warn_about_mixed_namespaces(&self) {
        let mut namespaced = self.all().filter(|object| !object.is_cluster_wide());
        if let Some(other) = self.all().find(|object| object.namespace != DEFAULT_NAMESPACE)
            && let Some(object) = namespaced.find(|object| object.get("metadata.namespace").text().is_none())
        {
            let hint = format!("if they belong to {0}, add --namespace {0}", other.namespace);
            object.get("metadata.namespace").warn(format!("objects without a namespace are in default; {hint}"));
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &Object> {
        self.objects.values()
    }

    pub fn of_kind(&self, kind: &'static str) -> impl Iterator<Item = &Object> {
        let from = self.objects.range([kind, "", ""].map(str::to_owned)..);
        from.map(|(_, object)| object).take_while(move |object| object.kind == kind)
    }

    /// Counts `bytes` that converting `object` adds, and returns whether they fit. If not, the conversion fails.
    pub fn fits(&self, object: &Object, bytes: usize) -> bool {
        let fits = self.budget.borrow_mut().charge(bytes).is_ok();
        if !fits {
            self.too_large.get_or_init(|| {
                object.root().diagnostic(format!(
                    "the manifests expand to more than {BUDGET_MIB} MiB: repeat less through envFrom, volumes, variables \
                     or selectors"
                ))
            });
        }
        fits
    }

    /// Fails if something did not fit. Other errors may then only be consequences.
    pub fn check_size(&self) -> Result<(), Errors> {
        self.too_large.get().map_or(Ok(()), |error| Err(Errors(vec![error.clone()])))
    }

    /// Finds an object. The namespace of a cluster-wide one is empty.
    pub fn find(&self, kind: &str, namespace: &str, name: &str) -> Option<&Object> {
        self.objects.get(&[kind, namespace, name].map(str::to_owned))
    }

    /// Fails with the errors that have been reported so far.
    pub fn check(&self) -> Result<(), Errors> {
        self.check_size()?;
        let mut errors = Vec::from_iter(self.all().chain(&self.skipped).flat_map(|object| object.errors.take()));
        errors.sort();
        if errors.is_empty() { Ok(()) } else { Err(Errors(errors)) }
    }

    /// Returns the warnings, ordered by file and line.
    pub fn warnings(&self) -> Vec<Diagnostic> {
        let mut warnings = Vec::from_iter(self.all().chain(&self.skipped).flat_map(|object| object.warnings.take()));
        warnings.sort();
        warnings
    }
}

/// Helm prints large integers as `1.00066e+09`, which kubectl sends as integers.
fn restore_integers(node: &mut Node) {
    match &mut node.value {
        Value::Float(number) if number.fract() == 0.0 && number.abs() < 1e18 => {
            node.value = Value::Int(*number as i128)
        }
        Value::List(items) => items.iter_mut().for_each(restore_integers),
        Value::Map(map) => map.values_mut().for_each(restore_integers),
        _ => {}
    }
}

/// The error for a name that fails [`is_name`].
pub const INVALID_NAME: &str = "expected a name of lower-case letters, digits, - and .";

/// Returns whether `text` is valid as the name of a Kubernetes object.
pub fn is_name(text: &str) -> bool {
    let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '-' | '.');
    (1..=253).contains(&text.len()) && text.chars().all(is_allowed) && text.trim_matches(['-', '.']) == text
}

fn check_names(object: &Object) {
    // The names of roles and bindings may contain anything, and do not reach the output.
    if !is_name(&object.name) && !object.kind.contains("Role") {
        object.get("metadata.name").error(INVALID_NAME);
    }
    if !is_name(&object.namespace) {
        object.get("metadata.namespace").error(INVALID_NAME);
    }
}

/// Describes invalid YAML without quoting it. A password that starts with `*` reads as an unknown anchor.
fn syntax_error(input: &Input, error: &compose_spec::Error) -> Errors {
    // An error about the encoding never quotes the file.
    let is_undecodable = model::text::decode(&input.bytes).is_err();
    let message = match error {
        compose_spec::Error::Yaml { reason, .. } if is_undecodable || !reason.contains(['"', '\'']) => reason.clone(),
        _ => "not valid YAML: check the quotes, and render a chart with `helm template` first".to_owned(),
    };
    let line = error.position().map_or(1, |at| at.span.line);
    Errors(vec![Diagnostic { file: input.name.clone(), line, message, ..Diagnostic::default() }])
}
