//! Accessors for the attributes of a service in a normalized project.

use model::{Dependency, DependencyCondition};

use crate::node::{Node, Span};

/// A borrowed view of one service.
#[derive(Debug, Clone, Copy)]
pub struct Service<'a> {
    /// The service's key under `services`.
    pub name: &'a str,
    /// The service's attributes in canonical form.
    pub node: &'a Node,
}

impl<'a> Service<'a> {
    /// Returns the value of a string attribute.
    pub fn text(&self, key: &str) -> Option<&'a str> {
        self.node.get(key).and_then(Node::as_str)
    }

    /// Returns the source position of an attribute, or of the service if the attribute is not set.
    pub fn span(&self, key: &str) -> Span {
        self.node.get(key).map_or(self.node.key_span, |node| node.key_span)
    }

    /// Returns the items of the list attribute at the path `keys`.
    pub fn list(&self, keys: &[&str]) -> &'a [Node] {
        self.node.get_path(keys).and_then(Node::as_list).unwrap_or_default()
    }

    /// Returns the strings in a list attribute.
    pub fn texts(&self, key: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.list(&[key]).iter().filter_map(Node::as_str)
    }

    /// Returns the entries of a mapping attribute.
    pub fn map(&self, key: &str) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        self.node.entries(key).map(|(key, node)| (key.as_str(), node))
    }

    /// Returns the keys of the top-level secrets that set the service's variables.
    pub fn variable_secrets(&self) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        self.map(model::variables::SECRETS_ATTRIBUTE).filter_map(|(_, node)| Some((node.as_str()?, node)))
    }

    pub fn image(&self) -> Option<&'a str> {
        self.text("image")
    }

    /// Returns the entries of `depends_on`.
    pub fn dependencies(&self) -> impl Iterator<Item = (&'a str, Dependency)> + use<'a> {
        self.map("depends_on").map(|(name, node)| (name, dependency(node)))
    }

    /// Returns the replica count: `scale` if set, otherwise `deploy.replicas`, otherwise 1.
    pub fn replicas(&self) -> i64 {
        let declared = self.node.get("scale").or_else(|| self.node.get_path(&["deploy", "replicas"]));
        declared.and_then(Node::as_int).unwrap_or(1)
    }

    /// Returns the service's networks, each with its options or null.
    pub fn networks(&self) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        self.map("networks")
    }

    /// Returns the named volumes that the service mounts.
    pub fn volumes(&self) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        self.list(&["volumes"])
            .iter()
            .filter(|mount| mount.get("type").and_then(Node::as_str) == Some("volume"))
            .filter_map(|mount| {
                let source = mount.get("source")?;
                Some((source.as_str()?, source))
            })
    }

    /// Returns the `source` of each item of `secrets`, `configs` or `build.secrets`.
    pub fn sources(&self, keys: &[&str]) -> impl Iterator<Item = (&'a str, &'a Node)> + use<'a> {
        self.list(keys).iter().filter_map(|item| Some((item.get("source")?.as_str()?, item)))
    }

    /// Returns whether the service is enabled when `profiles` are active. A service without profiles is always enabled.
    pub fn is_enabled(&self, profiles: &[String]) -> bool {
        let mut declared = self.texts("profiles").peekable();
        declared.peek().is_none()
            || profiles.iter().any(|profile| profile == "*")
            || declared.any(|name| profiles.iter().any(|profile| profile == name))
    }
}

/// Reads an entry of `depends_on`.
pub(crate) fn dependency(node: &Node) -> Dependency {
    let flag = |key: &str, default: bool| node.get(key).and_then(Node::as_bool).unwrap_or(default);
    let condition = match node.get("condition").and_then(Node::as_str) {
        Some("service_healthy") => DependencyCondition::ServiceHealthy,
        Some("service_completed_successfully") => DependencyCondition::ServiceCompletedSuccessfully,
        _ => DependencyCondition::ServiceStarted,
    };
    Dependency { condition, restart: flag("restart", false), required: flag("required", true), skipped: false }
}
