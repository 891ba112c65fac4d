//! Images that the client provides to a build or exports from it: external caches and OCI layouts.

use std::io::Read;

use api::client::Connection;
use api::node::InspectImageRequest;
use oci::manifest::{DOCUMENT_LIMIT, Index, Manifest, NESTING_LIMIT, Platform};
use oci::{Digest, Reference};
use tonic::{Code, Status};

use super::error::{Error, Result};

/// The location of an image that the client reads for the builder.
pub enum ImageSource {
    Registry(Reference),
    Store(Box<dyn BlobStore>),
}

/// The blobs of one image, as in an OCI layout.
pub trait BlobStore: Send {
    /// Returns the digest of the image's manifest or index.
    fn root(&self) -> Result<Digest>;

    /// Opens a blob, without verifying it.
    fn open(&self, digest: &Digest) -> Result<Box<dyn Read + Send>>;
}

/// Reads a manifest, an index or a config, up to the size limit for such documents.
pub fn read_document(source: impl Read, name: &str) -> Result<Vec<u8>> {
    model::input::read(source, DOCUMENT_LIMIT).map_err(Error::file("read", name))
}

/// Reads an image's manifest and config. For an index, selects the image for `platform`.
pub fn read_image(store: &dyn BlobStore, platform: &Platform) -> Result<(Vec<u8>, Vec<u8>)> {
    let root = store.root()?;
    let name = root.to_string();
    let read = |digest: &Digest| read_document(store.open(digest)?, &name);
    let mut document = read(&root)?;
    for _ in 0..NESTING_LIMIT {
        let parsed = serde_json::from_slice::<serde_json::Value>(&document).unwrap_or_default();
        if parsed.get("manifests").is_none() {
            break;
        }
        document = read(&Index::parse(&name, &document)?.pick(&name, platform)?.digest)?;
    }

    let config = read(&Manifest::parse(&name, &document)?.config.digest)?;
    Ok((document, config))
}

/// Tags image `id` as `name` and then awaits `push`. If `name` referred to another image before, the tag is restored
/// afterwards.
pub async fn with_tag<T>(
    mut daemon: Connection,
    id: &str,
    name: &str,
    push: impl Future<Output = T>,
) -> Result<T, Status> {
    let before = match daemon.node.inspect_image(InspectImageRequest { image: name.to_owned() }).await {
        Err(status) if status.code() == Code::NotFound => None,
        found => Some(found?.into_inner().id),
    };
    client::images::tag(&daemon, id.to_owned(), name.to_owned()).await?;
    let pushed = push.await;
    if let Some(before) = before {
        client::images::tag(&daemon, before, name.to_owned()).await?;
    }
    Ok(pushed)
}

/// Removes the image in which the builder exported its cache.
pub async fn remove_cache_image(daemon: &Connection, id: &str) {
    // The image may already have been removed along with its last tag.
    let _ = client::images::remove(daemon, id, true, &[]).await;
}
