//! Build cache import and export (`--cache-from`, `--cache-to`) through registry images or OCI layout directories. Also
//! reads OCI layouts that are used as build contexts.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use api::client::Connection;
use api::image::{BuildCacheExport, SaveRequest};
use build_client::{BlobStore, ImageSource, read_document, read_image, remove_cache_image, with_tag};
use image_io::layout::{Layout, LayoutRef};
use oci::manifest::{Descriptor, Index, Manifest, Platform};
use oci::{Digest, Reference};

use super::output::{Output, Sink, parse_typed};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::opts::ValueError;
use crate::output::options::warn;
use crate::output::reporter::StderrReporter;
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
    cache: CacheLocation,
    /// Whether a failed export is only a warning (`ignore-error=true`).
    ignores_errors: bool,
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

/// Parses the values of `--cache-from` and `--cache-to`. Warns once about each cache type or option that is ignored.
pub fn parse_caches(from: &[String], to: &[String]) -> Result<(Vec<CacheLocation>, Vec<CacheTo>)> {
    let mut warnings = BTreeSet::new();
    let mut parse = |texts: &[String], what: &str, path: &str| -> Result<Vec<CacheTo>> {
        let mut caches = Vec::new();
        for text in texts {
            // The value is not shown, because it can contain credentials.
            let invalid = |error: ValueError| Error::Usage(format!("invalid cache {what}: {error}"));
            caches.extend(parse_cache(text, path, &mut warnings).map_err(invalid)?);
        }
        Ok(caches)
    };

    let from = parse(from, "source", "src")?.into_iter().map(|source| source.cache).collect();
    let to = parse(to, "destination", "dest")?;
    compose::warnings::report(&StderrReporter, warnings);
    Ok((from, to))
}

/// Parses `NAME[,NAME]` or `type=TYPE,…`. `path` is the key that names a directory: `src` or `dest`.
fn parse_cache(text: &str, path: &str, warnings: &mut BTreeSet<String>) -> Result<Vec<CacheTo>, ValueError> {
    let registry =
        |name: &str| name.parse::<Reference>().map(CacheLocation::Registry).map_err(|error| error.to_string());
    if !text.contains('=') {
        let names = text.split(',').filter(|name| !name.is_empty());
        return names
            .map(|name| Ok(CacheTo { cache: registry(name)?, ignores_errors: false, is_max: false }))
            .collect();
    }

    let (kind, attrs) = parse_typed(text)?;
    warnings.extend(build_client::cache_warning(&kind, &attrs));
    let required = |key: &str| attrs.get(key).map(String::as_str).ok_or_else(|| format!("type={kind} needs {key}=…"));
    let cache = match kind.as_str() {
        "registry" => registry(required("ref")?)?,
        "local" => CacheLocation::Directory(PathBuf::from(required(path)?), None),
        // Every built image has an inline cache, and other types have caused a warning.
        _ => return Ok(Vec::new()),
    };

    let ignores_errors = build_client::flag(&attrs, "ignore-error").map_err(|error| error.to_string())? == Some(true);
    Ok(vec![CacheTo { cache, ignores_errors, is_max: attrs.get("mode").is_some_and(|mode| mode == "max") }])
}

impl CacheLocation {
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
    /// Returns the export mode to request from the daemon.
    pub fn export_mode(&self) -> BuildCacheExport {
        if self.is_max { BuildCacheExport::All } else { BuildCacheExport::Target }
    }

    /// Exports the cache image `id`, which the daemon created, to this destination.
    async fn export_image(&self, client: &mut Client, id: &str, quiet: bool) -> Result<()> {
        match &self.cache {
            CacheLocation::Directory(path, _) => save(client, id, path).await,
            CacheLocation::Registry(name) => {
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
        match to.export_image(client, id, quiet).await {
            Err(error) if to.ignores_errors => warn(&format!("the cache {} was not exported: {error}", to.cache)),
            result => sent = sent.and(result),
        }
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

fn open(path: &Path) -> build_client::Result<File> {
    File::open(path).map_err(build_client::Error::file("open", path))
}

fn read_index(layout: &Path) -> build_client::Result<Index> {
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
    fn root(&self) -> build_client::Result<Digest> {
        if let Some(image) = self.image {
            return Ok(image);
        }
        let first = read_index(&self.path)?.manifests.first().map(|image| image.digest);
        first.ok_or_else(|| build_client::Error::Input(format!("{} has no image", self.path.display())))
    }

    fn open(&self, digest: &Digest) -> build_client::Result<Box<dyn Read + Send>> {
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
        let from = ["a,r:5000/b", "type=gha", "", "type=registry,ref=c", "type=inline", "type=local,src=/c"];
        let to = ["type=inline", "type=registry,ref=a,image-manifest=true", "type=s3", "type=local,dest=/c,mode=max"];
        let (from, to) = parse_caches(&from.map(String::from), &to.map(String::from)).unwrap();
        assert_eq!(from.iter().map(ToString::to_string).collect::<Vec<_>>(), ["a", "r:5000/b", "c", "/c"]);
        let modes: Vec<_> = to.iter().map(CacheTo::export_mode).collect();
        assert_eq!(modes, [BuildCacheExport::Target, BuildCacheExport::All]);

        for (bad, part) in [
            ("ref=a", "type=TYPE is required"),
            ("type=registry", "needs ref"),
            ("type=local,src=/c", "needs dest"),
            ("A B", "invalid reference"),
        ] {
            let error = parse_caches(&[], &[bad.into()]).unwrap_err().to_string();
            assert!(error.contains(part), "{bad}: {error}");
        }
    }
}
