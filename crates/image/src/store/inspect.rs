//! The data behind `image ls` and `image inspect`.

use model::rfc3339;
use oci::Digest;
use oci::manifest::{History, ImageConfig, RunConfig};
use serde::Serialize;

use super::Store;
use crate::catalog::{ImageRecord, familiar};
use crate::error::Result;

/// One row of `image ls`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageSummary {
    pub id: Digest,
    /// `name:tag` references in familiar (short) form. Empty for a dangling image.
    pub repo_tags: Vec<String>,
    /// `name@digest` references in familiar (short) form.
    pub repo_digests: Vec<String>,
    /// Creation time in RFC 3339 format, or empty if unknown.
    pub created: String,
    /// Total uncompressed size of all layers, in bytes.
    pub size: u64,
    pub labels: std::collections::BTreeMap<String, String>,
}

/// The output of `image inspect`, with Docker's JSON keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageDetails {
    pub id: Digest,
    pub repo_tags: Vec<String>,
    pub repo_digests: Vec<String>,
    pub comment: String,
    pub created: String,
    pub author: String,
    pub config: RunConfig,
    pub architecture: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variant: Option<String>,
    pub os: String,
    pub size: u64,
    /// Uncompressed size of each layer in bytes, bottom first. Not serialized, because Docker shows it only in `system
    /// df`.
    #[serde(skip)]
    pub layer_sizes: Vec<u64>,
    #[serde(rename = "RootFS")]
    pub root_fs: RootFsDetails,
    pub metadata: ImageMetadata,
    /// Not serialized, because Docker shows it only in `image history`.
    #[serde(skip)]
    pub history: Vec<History>,
}

/// The `RootFS` object in Docker's `image inspect` output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RootFsDetails {
    #[serde(rename = "Type")]
    pub kind: String,
    /// Diff IDs of the layers, bottom first.
    pub layers: Vec<Digest>,
}

/// The `Metadata` object in Docker's `image inspect` output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageMetadata {
    /// When the image was last tagged, or else added to this node, in RFC 3339 format.
    pub last_tag_time: String,
}

impl Store {
    /// Lists all images, sorted by ID. Skips images that are removed concurrently.
    ///
    /// # Errors
    /// Returns an error if the stored manifest or config of an image is invalid.
    pub fn list(&self) -> Result<Vec<ImageSummary>> {
        let records: Vec<(Digest, ImageRecord)> =
            self.catalog.lock().images().map(|(id, record)| (*id, record.clone())).collect();
        let summary = |(id, record): (Digest, ImageRecord)| {
            let config = self.read_image(id, &record)?.config;
            Ok(ImageSummary {
                id,
                repo_tags: names(&record.tags),
                repo_digests: names(&record.digests),
                created: config.created.unwrap_or_default(),
                size: record.size,
                labels: config.config.labels,
            })
        };
        records.into_iter().filter_map(|(id, record)| self.unless_removed(&id, summary((id, record)))).collect()
    }

    /// Returns `None` if `read` failed because the image `id` has been removed in the meantime. Otherwise returns
    /// `Some(read)`.
    pub fn unless_removed<T, E>(&self, id: &Digest, read: Result<T, E>) -> Option<Result<T, E>> {
        Some(read).filter(|read| read.is_ok() || self.catalog.lock().get(id).is_some())
    }

    /// Returns the details of the image identified by `text`.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`].
    pub fn inspect(&self, text: &str) -> Result<ImageDetails> {
        let (id, record) = self.find(text)?;
        let image = self.read_image(id, &record)?;
        let ImageConfig { created, author, comment, architecture, os, variant, config, rootfs, history } = image.config;
        Ok(ImageDetails {
            id,
            repo_tags: names(&record.tags),
            repo_digests: names(&record.digests),
            comment: comment.unwrap_or_default(),
            created: created.unwrap_or_default(),
            author: author.unwrap_or_default(),
            config,
            architecture,
            variant,
            os,
            size: record.size,
            layer_sizes: record.layer_sizes,
            root_fs: RootFsDetails { kind: rootfs.kind, layers: rootfs.diff_ids },
            metadata: ImageMetadata { last_tag_time: rfc3339::format_utc(record.tagged, 0) },
            history,
        })
    }
}

fn names(canonical: &std::collections::BTreeSet<String>) -> Vec<String> {
    canonical.iter().map(|name| familiar(name)).collect()
}
