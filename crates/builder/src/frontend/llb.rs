//! The only LLB graphs that Orca understands: those that name a single source. Pure.

use oci::Digest;
use prost::Message;

use super::options::{text, unsupported};
use super::proto::{Attrs, Definition, Empty, Operation, OperationInput, Source};
use crate::client::{Error, Result};

/// The scheme of a source that is the result of another build. Clients pass it on without reading it.
const BUILD_SCHEME: &str = "orca-build://";

/// What a graph stands for.
#[derive(Debug, PartialEq, Eq)]
pub enum Input {
    /// The result of the build with this ID.
    Build(String),
    /// A git repository, or an archive at a URL.
    Tree(String),
    /// A download, and the name that the client gave it.
    File { url: String, name: String },
}

/// Returns the error for any other graph.
pub fn not_supported() -> Error {
    unsupported("LLB", "use a Dockerfile, or a builder from `docker buildx create`")
}

/// Returns a graph that stands for the result of the build `id`.
pub fn build_result(id: &str) -> Definition {
    let source = Some(Source { identifier: format!("{BUILD_SCHEME}{id}"), attrs: Attrs::new() });
    let source = Operation { source, ..Operation::default() }.encode_to_vec();
    let digest = Digest::sha256(&source).to_string();
    let inputs = vec![OperationInput { digest: digest.clone() }];
    let metadata = [(digest, Empty {})].into();
    Definition { operations: vec![source, Operation { inputs, ..Operation::default() }.encode_to_vec()], metadata }
}

/// Recognizes a source, or a download followed by the file operation with which buildx unpacks it.
pub fn parse(definition: &Definition) -> Result<Input> {
    let decode = |bytes: &[u8]| Operation::decode(bytes).map_err(Error::input);
    let (first, is_unpacked) = match definition.operations.as_slice() {
        [source, _] => (source, false),
        [source, next, _] if decode(next)?.file.is_some() => (source, true),
        _ => return Err(not_supported()),
    };

    let Source { identifier, attrs } = decode(first)?.source.ok_or_else(not_supported)?;
    if let Some(id) = identifier.strip_prefix(BUILD_SCHEME).filter(|_| !is_unpacked) {
        return Ok(Input::Build(id.to_owned()));
    }

    match (identifier.split(':').next(), is_unpacked) {
        (Some("git"), false) if !attrs.contains_key("git.checksum") => {
            let (url, fragment) = identifier.split_once('#').unwrap_or((&identifier, ""));
            Ok(Input::Tree(format!("{}#{fragment}", text(&attrs, "git.fullurl").unwrap_or(url))))
        }
        (Some("http" | "https"), true) => Ok(Input::Tree(identifier)),
        (Some("http" | "https"), false) => {
            Ok(Input::File { url: identifier, name: text(&attrs, "http.filename").unwrap_or("download").to_owned() })
        }
        _ => Err(not_supported()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn build_result_is_recognized_only_without_further_operations() {
        let mut definition = build_result("id");
        assert_eq!(parse(&definition).unwrap(), Input::Build("id".into()));
        definition.operations.push(Vec::new());
        assert!(parse(&definition).is_err());
    }
}
