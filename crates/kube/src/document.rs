//! The Compose document under construction.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use compose_spec::STACK_ATTRIBUTE;
use model::SecretData;
use serde_json::{Value, json};

use crate::origin::{Origin, Origins};

/// The host of Ingress rules that name none. It differs for each stack.
pub const STACK_HOST: &str = "${COMPOSE_PROJECT_NAME}.localhost";

/// The top-level section that holds a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    Configs,
    Secrets,
}

impl Section {
    pub fn key(self) -> &'static str {
        match self {
            Self::Configs => "configs",
            Self::Secrets => "secrets",
        }
    }

    /// Returns the Kubernetes kind that corresponds to the section.
    pub fn kind(self) -> &'static str {
        match self {
            Self::Configs => "ConfigMap",
            Self::Secrets => "Secret",
        }
    }
}

/// A secret or config.
#[derive(Clone)]
pub struct File {
    pub section: Section,
    pub name: String,
    pub content: Content,
    pub origin: Origin,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Content {
    Bytes(Rc<[u8]>),
    /// A Go template that each task renders.
    Template(String),
    /// The content is already in the cluster.
    External,
}

/// The sections of the document. Their strings are literal, and [`finish`](Self::finish) escapes them.
#[derive(Default)]
pub struct Document {
    pub services: BTreeMap<String, Value>,
    pub volumes: BTreeMap<String, Value>,
    /// The placement constraints that its volumes add to each service.
    pub volume_constraints: BTreeMap<String, Vec<String>>,
    /// The services whose volumes allow only one replica.
    pub singletons: BTreeSet<String>,
    pub origins: Origins,
    files: BTreeMap<(Section, String), File>,
}

impl Document {
    /// Creates a document in which the workloads' keys are taken.
    pub fn new<'a>(keys: impl Iterator<Item = &'a str>) -> Self {
        Self { services: keys.map(|key| (key.to_owned(), json!({}))).collect(), ..Self::default() }
    }

    pub fn service(&mut self, key: &str) -> &mut Value {
        self.services.entry(key.to_owned()).or_default()
    }

    /// Appends an item from another object to a list of the service `key`.
    pub fn append(&mut self, key: &str, list: &str, item: Value, origin: Origin) {
        let service = self.service(key);
        push(service, list, item);
        let index = service[list].as_array().map_or(0, |items| items.len() - 1);
        self.origins.entry(format!("services.{key}.{list}[{index}]")).or_insert(origin);
    }

    /// Declares a secret or config, and returns its key.
    pub fn declare(&mut self, file: File) -> String {
        // The key is also a file name, and some file systems ignore case.
        let key = free_name(&format!("{:.160}", file.name.to_lowercase()), |key| {
            let other = self.files.get(&(file.section, key.to_owned()));
            other.is_none_or(|other| other.name == file.name && other.content == file.content)
        });
        self.origins.insert(format!("{}.{key}", file.section.key()), file.origin.clone());
        self.files.insert((file.section, key.clone()), file);
        key
    }

    /// Returns the document, and the files that it refers to.
    pub fn finish(self, network: Option<&str>) -> (Value, BTreeMap<String, SecretData>) {
        let mut document = json!({ STACK_ATTRIBUTE: true, "services": self.services });
        set(&mut document, "networks.default", network.map(|name| json!({ "name": name, "external": true })));
        set(&mut document, "volumes", json!(self.volumes));

        let mut files = BTreeMap::new();
        for ((section, key), file) in self.files {
            document[section.key()][&key] = match file.content {
                Content::External => json!({ "name": file.name, "external": true }),
                Content::Template(text) => json!({ "content": text, "template_driver": "golang" }),
                Content::Bytes(bytes) => match str::from_utf8(&bytes) {
                    Ok(text) if section == Section::Configs && !text.contains('\0') => json!({ "content": text }),
                    _ => {
                        let path = format!("{}/{key}", section.key());
                        files.insert(path.clone(), SecretData::new(bytes.to_vec()));
                        json!({ "file": format!("./{path}") })
                    }
                },
            };
        }

        compose_spec::escape_dollars(&mut document);
        for (key, service) in &self.services {
            let routes = service["x-orca-routes"].as_array().into_iter().flatten();
            for (index, _) in routes.enumerate().filter(|(_, route)| route["host"] == STACK_HOST) {
                document["services"][key]["x-orca-routes"][index]["host"] = STACK_HOST.into();
            }
        }

        // Compose does not add the stack's prefix to an explicit name.
        for (key, volume) in self.volumes.iter().filter(|(_, volume)| volume["external"].is_null()) {
            let name = volume["name"].as_str().map(|name| format!("${{COMPOSE_PROJECT_NAME}}_{name}"));
            set(&mut document["volumes"][key], "name", name);
        }
        (document, files)
    }
}

/// Escapes text for a setting in which Orca expands templates.
pub fn escape_braces(text: &str) -> String {
    text.replace("{{", r#"{{"{{"}}"#)
}

/// Returns `name`, with a number appended if it is taken.
pub fn free_name(name: &str, is_free: impl Fn(&str) -> bool) -> String {
    let numbered = (2..u64::MAX).map(|number| format!("{name}-{number}"));
    std::iter::once(name.to_owned()).chain(numbered).find(|name| is_free(name)).unwrap_or_default()
}

/// Sets the key at a dotted path, unless the value is null, false or an empty collection.
pub fn set(parent: &mut Value, path: &str, value: impl Into<Value>) {
    match value.into() {
        Value::Null | Value::Bool(false) => {}
        Value::Array(items) if items.is_empty() => {}
        Value::Object(map) if map.is_empty() => {}
        value => *entry(parent, path) = value,
    }
}

/// Appends to the list at a dotted path, unless it has the item already.
pub fn push(parent: &mut Value, path: &str, item: impl Into<Value>) {
    let item = item.into();
    match entry(parent, path) {
        Value::Array(items) if items.contains(&item) => {}
        Value::Array(items) => items.push(item),
        absent => *absent = json!([item]),
    }
}

fn entry<'a>(parent: &'a mut Value, path: &str) -> &'a mut Value {
    path.split('.').fold(parent, |value, key| &mut value[key])
}

/// The condition for a dependency that keeps running.
pub const STARTED: &str = "service_started";
/// The condition for a dependency that runs to completion.
pub const COMPLETED: &str = "service_completed_successfully";

/// Makes `service` wait for the service `key`.
pub fn depend(service: &mut Value, key: &str, condition: &str) {
    service["depends_on"][key] = json!({ "condition": condition });
}
