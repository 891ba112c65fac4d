//! Orca's own sources for the content of secrets and configs.

use base64::Engine;

use crate::node::Node;
use crate::project::Project;

/// The key that holds the content of a secret or config in base64.
pub const BASE64_ATTRIBUTE: &str = "x-orca-base64";
/// The key that lets a secret have no source, so that its stack keeps the stored value.
pub const WITHHELD_ATTRIBUTE: &str = "x-orca-withheld";

const SECRET_SOURCES: [&str; 3] = ["file", "environment", BASE64_ATTRIBUTE];

/// Returns whether a top-level secret omits its value. A source, as from an override file, takes precedence.
pub fn is_withheld(secret: &Node) -> bool {
    let is_true = |key: &str| secret.get(key).and_then(Node::as_bool) == Some(true);
    is_true(WITHHELD_ATTRIBUTE) && !is_true("external") && !has_source(secret)
}

/// Returns whether a top-level secret says where its value comes from.
pub fn has_source(secret: &Node) -> bool {
    SECRET_SOURCES.iter().any(|key| secret.get(key).is_some())
}

/// Decodes the value of [`BASE64_ATTRIBUTE`].
pub fn decode(node: &Node) -> Option<Vec<u8>> {
    base64::engine::general_purpose::STANDARD.decode(node.as_str()?.replace(char::is_whitespace, "")).ok()
}

impl Project {
    /// Returns the full names of the secrets whose values are withheld.
    pub fn withheld_secrets(&self) -> impl Iterator<Item = &str> {
        let withheld = self.secrets.iter().filter(|(_, node)| is_withheld(node));
        withheld.map(|(key, node)| node.get("name").and_then(Node::as_str).unwrap_or(key))
    }
}
