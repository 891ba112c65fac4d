//! The source and target locations of `image copy`: skopeo's transports, plus images on a node.

use std::path::PathBuf;

use image_io::layout::LayoutRef;
use oci::Reference;
use oci::reference::CLUSTER_DOMAIN;

use crate::error::{Error, Result};

/// The source or target of a copy.
#[derive(Debug, PartialEq, Eq)]
pub enum Location {
    /// An image in a registry: `NAME` or `docker://NAME`.
    Registry(Reference),
    /// An image in the cluster registry, which all managers store: `registry.orca/NAME`.
    ClusterRegistry(Reference),
    /// An image on a node: `docker-daemon:IMAGE` or `node:NODE/IMAGE`.
    Node {
        /// The cluster node, or `None` for the node that the client is connected to.
        node: Option<String>,
        /// The image name or ID.
        image: String,
    },
    /// An OCI layout directory: `oci:DIR[:NAME]`.
    Layout(PathBuf, Option<LayoutRef>),
    /// An archive file: `oci-archive:FILE[:NAME]` or `docker-archive:FILE[:IMAGE]`.
    Archive {
        path: PathBuf,
        /// Selects an image within the archive.
        label: Option<LayoutRef>,
        /// Whether this is a `docker-archive:`, which every version of `docker load` must be able to read.
        docker: bool,
    },
}

impl Location {
    /// Parses a location.
    ///
    /// # Errors
    /// Fails if a required part is missing or the transport is not supported.
    pub fn parse(text: &str) -> Result<Self> {
        let invalid = |error: oci::Error| Error::Registry(format!("{text}: {error}"));
        let (kind, rest) = text.split_once(':').unwrap_or(("", text));
        // As in skopeo, a path cannot contain a colon.
        let (path, name) = rest.split_once(':').map_or((rest, None), |(path, name)| (path, Some(name)));
        let file = || match path {
            "" => Err(Error::Registry(format!("{text} names no file: expected {kind}:PATH[:NAME]"))),
            path => Ok(PathBuf::from(path)),
        };
        let label = || name.map(|name| LayoutRef::RefName(name.to_owned()));

        match kind {
            "oci" => Ok(Self::Layout(file()?, label())),
            "oci-archive" => Ok(Self::Archive { path: file()?, label: label(), docker: false }),
            "docker-archive" => {
                let name = name.map(str::parse::<Reference>).transpose().map_err(invalid)?;
                if name.as_ref().is_some_and(|name| name.digest().is_some()) {
                    return Err(Error::Registry(format!("{text} has a digest, but a tag is required here")));
                }
                Ok(Self::Archive { path: file()?, label: name.map(LayoutRef::Name), docker: true })
            }
            "docker-daemon" if rest.is_empty() => {
                Err(Error::Registry(format!("{text} names no image: expected docker-daemon:IMAGE")))
            }
            "docker-daemon" => Ok(Self::Node { node: None, image: rest.to_owned() }),
            // Require a slash to distinguish `node:NODE/IMAGE` from a tag of the image `node`, such as `node:20`. Tags
            // cannot contain slashes.
            "node" if rest.contains('/') => match rest.split_once('/') {
                Some((node, image)) if !node.is_empty() && !image.is_empty() => {
                    Ok(Self::Node { node: Some(node.to_owned()), image: image.to_owned() })
                }
                _ => Err(Error::Registry(format!("invalid location {text}: expected node:NODE/IMAGE"))),
            },
            "dir" | "containers-storage" | "ostree" | "sif" | "tarball" => Err(Error::Unsupported {
                what: format!("{kind}:"),
                instead: "use a registry reference, docker-daemon:, node:, oci:, oci-archive: or docker-archive:"
                    .into(),
            }),
            _ => {
                let name: Reference = text.strip_prefix("docker://").unwrap_or(text).parse().map_err(invalid)?;
                let name = name.with_default_tag();
                Ok(if name.domain() == CLUSTER_DOMAIN { Self::ClusterRegistry(name) } else { Self::Registry(name) })
            }
        }
    }

    /// Returns whether this location can store only one platform of an image.
    pub fn is_single_platform(&self) -> bool {
        matches!(self, Self::Archive { docker: true, .. })
    }

    /// Returns the image reference if the location is a registry or the cluster registry.
    pub fn name(&self) -> Option<&Reference> {
        match self {
            Self::Registry(name) | Self::ClusterRegistry(name) => Some(name),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_skopeo_style_locations() {
        let name = |text: &str| text.parse::<Reference>().unwrap();
        let word = |text: &str| Some(LayoutRef::RefName(text.to_owned()));
        let on = |node: Option<&str>, image: &str| Location::Node { node: node.map(Into::into), image: image.into() };
        let archive = |label, docker| Location::Archive { path: "/a.tar".into(), label, docker };
        for (text, expected) in [
            ("node:20", Location::Registry(name("docker.io/library/node:20"))),
            ("docker://r:5000/app", Location::Registry(name("r:5000/app:latest"))),
            ("registry.orca/app", Location::ClusterRegistry(name("registry.orca/app:latest"))),
            ("docker-daemon:app:1", on(None, "app:1")),
            ("node:a/r:5000/app:1", on(Some("a"), "r:5000/app:1")),
            ("oci:dir", Location::Layout("dir".into(), None)),
            ("oci:dir:r:5000/app:1", Location::Layout("dir".into(), word("r:5000/app:1"))),
            ("oci-archive:/a.tar:1", archive(word("1"), false)),
            ("docker-archive:/a.tar:app:1", archive(Some(LayoutRef::Name(name("app:1"))), true)),
        ] {
            assert_eq!(Location::parse(text).unwrap(), expected, "{text}");
        }

        for (text, reason) in [
            ("oci:", "names no file"),
            ("docker-archive::app", "names no file"),
            ("docker-daemon:", "names no image"),
            ("node:a/", "expected node:NODE/IMAGE"),
            ("docker-archive:/a.tar:A", "invalid reference"),
            ("dir:/x", "dir: is not supported"),
        ] {
            let error = Location::parse(text).unwrap_err().to_string();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
