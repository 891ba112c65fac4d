//! Converts `env`, `envFrom`, `command` and `args`.
//!
//! `$(VAR)` depends on the order of the variables, which Compose does not keep. References are therefore resolved here,
//! except for those whose values are secret or differ between tasks.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde_json::Value;

use super::text::Text;
use super::{Pod, downward};
use crate::data::Source;
use crate::document::{Content, Document, File, Section, set};
use crate::manifests::REFERENCE_BYTES;
use crate::object::Field;

/// How many bytes references may insert into a container. Each variable could double the previous one.
const INSERTED_MAX: usize = 1 << 20;

enum Variable {
    Plain(Text),
    Secret(File),
}

/// The variables of a container.
#[derive(Default)]
pub struct Environment {
    variables: BTreeMap<String, Variable>,
    inserted: Cell<usize>,
}

impl<'a> Pod<'a> {
    pub(super) fn environment(&self, container: &Field<'a>) -> Environment {
        let mut environment = Environment::default();
        for (name, value) in self.shared.links.variables(self.workload) {
            if !self.manifests.fits(container.object, REFERENCE_BYTES + name.len() + value.len()) {
                break;
            }
            environment.variables.insert(name.clone(), Variable::Plain(Text::literal(value.clone())));
        }
        if self.workload.is_job() && self.workload.is_indexed() {
            let index = Variable::Plain(Text::template("{{.Task.Index}}"));
            environment.variables.insert("JOB_COMPLETION_INDEX".into(), index);
        }

        for entry in container.get("envFrom").items() {
            let prefix = entry.get("prefix").text().unwrap_or_default();
            for (key, file) in self.source(&entry, "Ref").iter().flat_map(|(source, _)| source.files()) {
                if !self.manifests.fits(entry.object, prefix.len()) {
                    break;
                }
                environment.define(&entry, &format!("{prefix}{key}"), self.variable(&entry, file));
            }
        }

        for entry in container.get("env").items() {
            let from = entry.get("valueFrom");
            let value = entry.get("value");
            let variable = if from.entries().iter().all(|(_, field)| !field.exists()) {
                Some(Variable::Plain(environment.expand(&value)))
            } else if value.text().is_some() {
                value.fail("cannot be combined with valueFrom")
            } else if let Some((source, reference)) = self.source(&from, "KeyRef") {
                source.file(reference.get("key").required()).and_then(|file| self.variable(&reference, file))
            } else {
                downward::value(&from, self.workload, container).map(Variable::Plain)
            };
            environment.define(&entry, entry.get("name").required(), variable);
        }
        environment
    }

    /// Resolves the child `configMap` or `secret` with this suffix, and returns that child too.
    pub(super) fn source(&self, parent: &Field<'a>, suffix: &str) -> Option<(Source<'a>, Field<'a>)> {
        [("configMap", Section::Configs), ("secret", Section::Secrets)].into_iter().find_map(|(key, section)| {
            let reference = parent.get(&format!("{key}{suffix}"));
            reference.exists().then(|| (Source::new(self.manifests, section, &reference), reference))
        })
    }

    /// Returns the variable that has the content of `file`.
    fn variable(&self, reference: &Field, file: File) -> Option<Variable> {
        if file.section == Section::Secrets {
            return Some(Variable::Secret(file));
        }
        let Content::Bytes(bytes) = file.content else {
            return reference.fail("the ConfigMap is not in the input: add it with -f");
        };
        if !self.manifests.fits(reference.object, bytes.len()) {
            return None;
        }

        let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
        if text.is_none() {
            reference.warn(format!("{} is binary, so it sets no variable", file.name));
        }
        text.map(|text| Variable::Plain(Text::literal(text)))
    }
}

impl Environment {
    /// Returns the number of bytes that references to variables have inserted.
    pub fn inserted(&self) -> usize {
        self.inserted.get()
    }

    fn define(&mut self, entry: &Field, name: &str, variable: Option<Variable>) {
        let Some(variable) = variable else { return };
        if name.contains(['=', '\0']) {
            return entry.error("the name of a variable must not contain = or NUL");
        }

        let Some(Variable::Secret(old)) = self.variables.insert(name.to_owned(), variable) else { return };
        let is_unchanged = matches!(&self.variables[name], Variable::Secret(new) if new.name == old.name);
        if !is_unchanged && self.plain_values().flat_map(Text::variables).any(|used| used == name) {
            entry.error("this replaces a secret variable that $(...) refers to: rename one of them");
        }
    }

    fn plain_values(&self) -> impl Iterator<Item = &Text> {
        self.variables.values().filter_map(|it| if let Variable::Plain(text) = it { Some(text) } else { None })
    }

    fn lookup(&self, field: &Field, name: &str) -> Option<Text> {
        let Variable::Plain(text) = self.variables.get(name)? else { return Some(Text::variable(name)) };
        self.within_limit(field, text)
    }

    /// Returns a copy of `text` to insert, unless too much has been inserted.
    fn within_limit(&self, field: &Field, text: &Text) -> Option<Text> {
        if self.inserted.get() > INSERTED_MAX {
            field.object.root().error("the references to variables expand to more than 1 MiB");
            return None;
        }

        self.inserted.set(self.inserted.get() + text.to_argument(false).len());
        Some(text.clone())
    }

    /// Reads a string, and inserts the variables that are defined so far.
    pub fn expand(&self, field: &Field) -> Text {
        Text::expand(field.text().unwrap_or_default(), |name| self.lookup(field, name))
    }

    /// Reads a list of arguments. They cannot contain placeholders, so they refer to the variables that do.
    fn arguments(&self, field: &Field) -> Vec<Text> {
        let lookup = |name: &str| {
            self.lookup(field, name).map(|text| if text.as_literal().is_some() { text } else { Text::variable(name) })
        };
        field.texts().into_iter().map(|argument| Text::expand(argument, lookup)).collect()
    }

    /// Reads the command of a probe. The kubelet inserts each `value` of `env` as written, which is empty for a
    /// `valueFrom`, and knows no other variables.
    pub fn probe_command(&self, field: &Field, container: &Field) -> Vec<String> {
        let mut values = BTreeMap::new();
        for entry in container.get("env").items() {
            values.insert(entry.get("name").required(), Text::literal(entry.get("value").text().unwrap_or_default()));
        }

        let lookup = |name: &str| self.within_limit(field, values.get(name)?);
        field.texts().into_iter().map(|argument| Text::expand(argument, lookup).to_argument(false)).collect()
    }

    /// Sets the service's entrypoint, command and variables.
    pub fn apply(&self, container: &Field, document: &mut Document, service: &mut Value) {
        let entrypoint = self.arguments(&container.get("command"));
        let command = self.arguments(&container.get("args"));
        let texts = self.plain_values().chain(&entrypoint).chain(&command);
        let is_expanded = texts.flat_map(Text::variables).next().is_some();

        for (key, arguments) in [("entrypoint", entrypoint), ("command", command)] {
            set(service, key, Vec::from_iter(arguments.iter().map(|argument| argument.to_argument(is_expanded))));
        }
        for (name, variable) in &self.variables {
            let (key, value) = match variable {
                Variable::Plain(text) => ("environment", text.to_template(is_expanded)),
                Variable::Secret(file) => ("x-orca-secret-environment", document.declare(file.clone())),
            };
            service[key][name] = value.into();
        }
        set(service, "x-orca-expand", is_expanded);
    }
}
