//! Translates `x-orca-scratch` of the top-level volumes.

use model::MountSource;

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::node::Node;

pub const KEY: &str = "x-orca-scratch";
/// The option of a volume mount that a scratch volume implies.
pub const CREATE_SUBPATH: &str = "x-orca-create-subpath";

/// Returns whether a top-level volume is a scratch volume.
pub fn is_scratch(volume: &Node) -> bool {
    volume.get(KEY).is_some_and(|node| node.scalar_text().as_deref() != Some("false"))
}

/// Translates a mount of the scratch volume `key`, whose definition is `node`.
pub fn source(key: &str, node: &Node, mount: &Fields, diagnostics: &mut Diagnostics) -> MountSource {
    let volume = Fields::new(node, format!("volumes.{key}"));
    let (memory, size) = medium(&volume, diagnostics);

    // The loader gives every volume a name.
    volume.take("name");
    volume.ignore(&["labels"], "a scratch volume is not listed among the volumes", diagnostics);
    for other in volume.unread() {
        volume.invalid(other, format!("it cannot be combined with {KEY}, whose files end with the task"), diagnostics);
    }

    let mut subpath = None;
    if let Some(options) = mount.nested("volume") {
        subpath = options.text("subpath");
        options.take("nocopy");
        options.take(CREATE_SUBPATH);
        options.finish(diagnostics);
    }
    MountSource::Scratch { name: key.to_owned(), memory, size, subpath }
}

/// Returns whether the volume is in memory, and its size there.
fn medium(volume: &Fields, diagnostics: &mut Diagnostics) -> (bool, Option<u64>) {
    let is_valid = |node: &&Node| node.as_map().is_some() || node.scalar_text().as_deref() == Some("true");
    let Some(node) = volume.take(KEY).filter(is_valid) else {
        volume.invalid(KEY, "expected true, false or a mapping, such as {memory: true, size: 64M}", diagnostics);
        return (false, None);
    };

    let settings = Fields::new(node, volume.path(KEY));
    let memory = settings.is_enabled("memory", diagnostics);
    if !memory {
        settings.ignore(&["size"], "only a scratch volume in memory has a size limit", diagnostics);
    }

    let given = settings.take("size").filter(|_| memory);
    let size = given.and_then(Node::scalar_text).and_then(|text| model::size::parse(&text).ok());
    if given.is_some() && size.is_none() {
        settings.invalid("size", "expected a size, such as 64M", diagnostics);
    }

    settings.finish(diagnostics);
    (memory, size.filter(|size| *size > 0))
}
