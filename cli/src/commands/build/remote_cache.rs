//! Build cache import and export (`--cache-from`, `--cache-to`) through registry images or OCI layout directories. Also
//! reads OCI layouts that are used as build contexts.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use api::client::Connection;
use api::image::{BuildCacheExport, SaveRequest};
use builder::client::{self, BlobStore, ImageSource, read_document, read_image, remove_cache_image, with_tag};
use image::layout::{Layout, LayoutRef};
use oci::manifest::{Descriptor, Index, Manifest, Platform};
use oci::{Digest, Reference};

use super::output::{Output, Sink};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::opts::ValueError;
use crate::registry::push_image;

/// The location of an external build cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CacheLocation {
    /// An OCI layout directory and the image to use from it. `None` selects the first image.
    Directory(PathBuf, Option<Box<Descriptor>>),
    /// An image in a registry.
    Registry(Reference),
}

/// A cache export destination (`--cache-to`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CacheTo {
    /// The destination, or `None` for `type=inline`. Every built image already contains an inline cache, so nothing is
    /// exported in that case.
    cache: Option<CacheLocation>,
    /// Whether to export all stages (`mode=max`) instead of only those in the final image.
    is_max: bool,
}

impl std::fmt::Display for CacheLocation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CacheLocation::Directory(path, _) => write!(f, "{}", path.display()),
            CacheLocation::Registry(name) => f.write_str(&name.familiar()),
        }
    }
}

/// Parses a `--cache-from` or `--cache-to` value into its location (`None` for `type=inline`) and mode. `path` is the
/// key that names the directory: `src` or `dest`.
fn parse_cache_flag(text: &str, path: &str) -> std::result::Result<(Option<CacheLocation>, Option<String>), String> {
    let name = |text: &str| text.parse::<Reference>().map(CacheLocation::Registry).map_err(|error| error.to_string());
    if !text.contains('=') {
        return Ok((Some(name(text)?), None));
    }

    let mut kind = String::new();
    let mut reference = None;
    let mut location = None;
    let mut mode = None;
    for field in model::csv::fields(text).map_err(|error| error.to_string())? {
        match field.split_once('=').ok_or_else(|| format!("invalid field {field:?}: expected KEY=VALUE"))? {
            ("type", value) => kind = value.to_owned(),
            ("ref", value) => reference = Some(name(value)?),
            ("mode", value @ ("min" | "max")) => mode = Some(value.to_owned()),
            (key, value) if key == path => location = Some(PathBuf::from(value)),
            // Accept and ignore these options, because Orca always behaves as if they were set.
            ("oci-mediatypes" | "image-manifest", "true") => {}
            (key, value) => {
                return Err(format!("unknown option {key}={value}: expected type, ref, {path} or mode=min|max"));
            }
        }
    }

    let missing_key = |key: &str| format!("type={kind} needs {key}=…");
    let cache = match kind.as_str() {
        "inline" => None,
        "registry" => Some(reference.ok_or_else(|| missing_key("ref"))?),
        "local" => Some(CacheLocation::Directory(location.ok_or_else(|| missing_key(path))?, None)),
        other => return Err(format!("unknown cache type {other:?}: expected registry, local or inline")),
    };
    Ok((cache, mode))
}

impl CacheLocation {
    /// Parses a `--cache-from` value: `NAME`, `type=registry,ref=NAME` or `type=local,src=DIRECTORY`.
    pub fn parse(text: &str) -> std::result::Result<CacheLocation, ValueError> {
        parse_cache_flag(text, "src")?
            .0
            .ok_or_else(|| "an inline cache is in an image, so type=inline is not a cache source: import it with type=registry,ref=NAME".into())
    }

    /// Resolves the text after `oci-layout://`: `DIRECTORY:NAME`, `DIRECTORY@DIGEST`, or `DIRECTORY` if the layout has
    /// only one image.
    pub fn from_oci_layout(location: &str) -> Result<CacheLocation> {
        let (path, image) = if let Some((path, digest)) = location.split_once('@') {
            let digest: Digest = digest.parse().map_err(registry_error)?;
            let image = read_index(Path::new(path))?.manifests.into_iter().find(|image| image.digest == digest);
            (path, image.ok_or_else(|| Error::Registry(format!("{path} has no image {digest}")))?)
        } else {
            let (path, name) = location.split_once(':').map_or((location, None), |(path, name)| (path, Some(name)));
            let name = name.map(|name| LayoutRef::RefName(name.to_owned()));
            (path, Layout::open(Path::new(path)).and_then(|layout| layout.find(name.as_ref())).map_err(registry_error)?)
        };
        Ok(CacheLocation::Directory(path.into(), Some(Box::new(image))))
    }

    /// Converts the location to a source that a build can read.
    pub fn into_source(self) -> ImageSource {
        match self {
            CacheLocation::Directory(path, image) => {
                ImageSource::Store(Box::new(LayoutImage { path, image: image.map(|image| image.digest) }))
            }
            CacheLocation::Registry(name) => ImageSource::Registry(name),
        }
    }
}

impl CacheTo {
    /// Parses a `--cache-to` value: `NAME`, `type=inline`, `type=registry,ref=NAME` or `type=local,dest=DIRECTORY`,
    /// with an optional `mode=min|max`.
    pub fn parse(text: &str) -> std::result::Result<CacheTo, ValueError> {
        let (cache, mode) = parse_cache_flag(text, "dest")?;
        Ok(CacheTo { cache, is_max: mode.as_deref() == Some("max") })
    }

    /// Returns the export mode to request from the daemon.
    pub fn export_mode(&self) -> BuildCacheExport {
        match (&self.cache, self.is_max) {
            (None, _) => BuildCacheExport::None,
            (_, true) => BuildCacheExport::All,
            (_, false) => BuildCacheExport::Target,
        }
    }

    /// Exports the cache image `id`, which the daemon created, to this destination.
    async fn export_image(&self, client: &mut Client, id: &str, quiet: bool) -> Result<()> {
        match &self.cache {
            None => Ok(()),
            Some(CacheLocation::Directory(path, _)) => save(client, id, path).await,
            Some(CacheLocation::Registry(name)) => {
                let name = name.clone().with_default_tag().to_string();
                with_tag(Connection::clone(client), id, &name, push_image(client, &name, quiet)).await?
            }
        }
    }
}

/// Exports the cache image `id` to every destination, then removes the image from the node.
pub async fn export_all(client: &mut Client, id: &str, destinations: &[CacheTo], quiet: bool) -> Result<()> {
    let mut sent = Ok(());
    for to in destinations {
        sent = sent.and(to.export_image(client, id, quiet).await);
    }
    remove_cache_image(client, id).await;
    sent
}

/// Writes an image to a directory as an OCI layout, replacing the previous image.
async fn save(client: &mut Client, id: &str, path: &Path) -> Result<()> {
    let before = blob_digests(path).unwrap_or_default();
    let mut sink = Sink::open(&Output::Local(path.to_path_buf()))?;
    let request = SaveRequest { images: vec![id.to_owned()], platform: None };
    let mut chunks = client.images.save(request).await?.into_inner();
    while let Some(chunk) = chunks.message().await? {
        sink.write(chunk.chunk).await?;
    }

    sink.finish().await?;
    let now = blob_digests(path)?;
    for digest in before.difference(&now) {
        let _ = std::fs::remove_file(blob_path(path, digest));
    }
    Ok(())
}

fn registry_error(error: impl std::error::Error) -> Error {
    Error::Registry(error.to_string())
}

fn blob_path(layout: &Path, digest: &Digest) -> PathBuf {
    layout.join("blobs/sha256").join(digest.hex())
}

fn open(path: &Path) -> client::Result<File> {
    File::open(path).map_err(client::Error::file("open", path))
}

fn read_index(layout: &Path) -> client::Result<Index> {
    let name = layout.display().to_string();
    Ok(Index::parse(&name, &read_document(open(&layout.join("index.json"))?, &name)?)?)
}

/// An image in an OCI layout directory.
struct LayoutImage {
    path: PathBuf,
    /// `None` selects the first image.
    image: Option<Digest>,
}

impl BlobStore for LayoutImage {
    fn root(&self) -> client::Result<Digest> {
        if let Some(image) = self.image {
            return Ok(image);
        }
        let first = read_index(&self.path)?.manifests.first().map(|image| image.digest);
        first.ok_or_else(|| client::Error::Input(format!("{} has no image", self.path.display())))
    }

    fn open(&self, digest: &Digest) -> client::Result<Box<dyn Read + Send>> {
        Ok(Box::new(open(&blob_path(&self.path, digest))?))
    }
}

/// Returns the digests of all blobs of a layout's first image.
fn blob_digests(layout: &Path) -> Result<BTreeSet<Digest>> {
    let (bytes, _) = read_image(&LayoutImage { path: layout.to_owned(), image: None }, &Platform::host())?;
    let manifest = Manifest::parse("the cache", &bytes).map_err(registry_error)?;
    let parts = manifest.layers.iter().chain([&manifest.config]).map(|part: &Descriptor| part.digest);
    Ok(parts.chain([Digest::sha256(&bytes)]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cache_flags_use_buildkit_syntax() {
        let registry = |name: &str| Ok(CacheLocation::Registry(name.parse().unwrap()));
        assert_eq!(CacheLocation::parse("r:5000/app:cache"), registry("r:5000/app:cache"));
        assert_eq!(CacheLocation::parse("type=registry,ref=app"), registry("app"));
        assert_eq!(CacheLocation::parse("type=local,src=/c"), Ok(CacheLocation::Directory("/c".into(), None)));

        let export = |text: &str| CacheTo::parse(text).unwrap().export_mode();
        assert_eq!(export("type=inline"), BuildCacheExport::None);
        assert_eq!(export("type=registry,ref=a,image-manifest=true"), BuildCacheExport::Target);
        assert_eq!(export("type=local,dest=/c,mode=max"), BuildCacheExport::All);

        for (bad, part) in [
            ("type=gha", "registry, local or inline"),
            ("type=registry", "needs ref"),
            ("type=local,dest=/c", "unknown option dest=/c"),
            ("type=inline", "is in an image"),
            ("type=local,src=/c,mode=all", "mode=all"),
            ("A B", "invalid reference"),
        ] {
            let error = CacheLocation::parse(bad).unwrap_err().to_string();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }
}
