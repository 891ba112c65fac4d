//! Build cache import and export (`--cache-from`, `--cache-to`) through registry images or OCI layout directories. Also
//! reads OCI layouts that are used as build contexts.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Seek};
use std::path::{Path, PathBuf};

use api::image::{BuildCacheExport, SaveRequest, TagRequest};
use api::node::RemoveImageRequest;
use image::layout::{Layout, LayoutRef};
use image::manifest::{DOCUMENT_LIMIT, Descriptor, Index, Manifest, NESTING_LIMIT, Platform};
use image::{Digest, Reference};
use registry::{Registries, RemoteRef};

use super::context::spool;
use super::output::{Output, Sink};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::opts::ValueError;
use crate::registry::{block_on, find_image, lookup_credentials, push_image};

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
    let (mut kind, mut reference, mut location, mut mode) = (String::new(), None, None, None);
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

    /// Fetches the image's manifest and config. For an index, selects the image for `platform`.
    pub fn manifest_and_config(&self, platform: &Platform, registries: &Registries) -> Result<(Vec<u8>, Vec<u8>)> {
        match self {
            CacheLocation::Directory(path, image) => read_manifest_and_config(path, image.as_deref(), platform),
            CacheLocation::Registry(name) => block_on(async {
                let image = registries.remote_image(&registry_location(name)?, platform).await?;
                Ok((image.manifest.bytes, image.config))
            }),
        }
    }

    /// Opens a layer blob for reading. The receiver of the data must verify it against `digest`.
    pub fn blob(&self, digest: &str, registries: &Registries) -> Result<Box<dyn Read>> {
        let digest: Digest = digest.parse().map_err(registry_error)?;
        match self {
            CacheLocation::Directory(path, _) => Ok(Box::new(open(&blob_path(path, &digest))?)),
            CacheLocation::Registry(name) => {
                let mut spool = spool()?;
                let location = registry_location(name)?;
                block_on(async { Ok(registries.blob(&location, &digest, &spool).await?) })?;
                spool.rewind().map_err(|source| Error::File {
                    action: "read",
                    path: "the downloaded layer".into(),
                    source,
                })?;
                Ok(Box::new(spool))
            }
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
                push(client, id, &name.clone().with_default_tag().to_string(), quiet).await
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
    let request = RemoveImageRequest { image: id.to_owned(), force: true, platform: None };
    // The image may already have been removed along with its last tag.
    let _ = client.node.remove_image(request).await;
    sent
}

/// Tags image `id` as `name` and pushes it. If the local tag `name` referred to another image before, the tag is
/// restored afterwards.
async fn push(client: &mut Client, id: &str, name: &str, quiet: bool) -> Result<()> {
    let before = find_image(client, name).await?.map(|image| image.id);
    let tag = |source: &str| TagRequest { source: source.to_owned(), target: name.to_owned() };
    client.images.tag(tag(id)).await?;
    let pushed = push_image(client, name, quiet).await;
    if let Some(before) = before {
        client.images.tag(tag(&before)).await?;
    }
    pushed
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

fn registry_location(name: &Reference) -> Result<RemoteRef> {
    Ok(RemoteRef { reference: name.clone(), credentials: lookup_credentials(name)? })
}

fn registry_error(error: impl std::error::Error) -> Error {
    Error::Registry(error.to_string())
}

fn blob_path(layout: &Path, digest: &Digest) -> PathBuf {
    layout.join("blobs/sha256").join(digest.hex())
}

fn open(path: &Path) -> Result<File> {
    File::open(path).map_err(|source| Error::File { action: "open", path: path.into(), source })
}

fn read(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = open(path)?.take(DOCUMENT_LIMIT).read_to_end(&mut bytes);
    read.map_err(|source| Error::File { action: "read", path: path.into(), source })?;
    Ok(bytes)
}

fn read_index(layout: &Path) -> Result<Index> {
    Index::parse(&layout.display().to_string(), &read(&layout.join("index.json"))?).map_err(registry_error)
}

/// Reads the manifest and config of `image`, or of the layout's first image. For an index, selects the image for
/// `platform`.
fn read_manifest_and_config(
    layout: &Path,
    image: Option<&Descriptor>,
    platform: &Platform,
) -> Result<(Vec<u8>, Vec<u8>)> {
    let layout_name = layout.display().to_string();
    let mut image = match image {
        Some(image) => Some(image.clone()),
        None => read_index(layout)?.manifests.first().cloned(),
    };
    for _ in 0..NESTING_LIMIT {
        let Some(outer) = image.as_ref().filter(|image| image.is_index()) else { break };
        let index = Index::parse(&layout_name, &read(&blob_path(layout, &outer.digest))?).map_err(registry_error)?;
        image = Some(index.pick(&layout_name, platform).map_err(registry_error)?.clone());
    }
    let image = image.ok_or_else(|| Error::Registry(format!("{layout_name} has no image")))?;
    let manifest = read(&blob_path(layout, &image.digest))?;
    let config = Manifest::parse(&layout_name, &manifest).map_err(registry_error)?.config;
    Ok((manifest, read(&blob_path(layout, &config.digest))?))
}

/// Returns the digests of all blobs of a layout's first image.
fn blob_digests(layout: &Path) -> Result<BTreeSet<Digest>> {
    let (bytes, _) = read_manifest_and_config(layout, None, &Platform::host())?;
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
