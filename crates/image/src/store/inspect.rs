//! The data behind `image ls` and `image inspect`, except the config.

use std::sync::Arc;

use oci::Digest;

use super::{Outline, Store};
use crate::catalog::{ImageRecord, familiar};
use crate::error::Result;

/// One row of `image ls`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImageSummary {
    pub id: Digest,
    /// `name:tag` references in familiar (short) form. Empty for a dangling image.
    pub repo_tags: Vec<String>,
    /// `name@digest` references in familiar (short) form.
    pub repo_digests: Vec<String>,
    /// Total uncompressed size of all layers, in bytes.
    pub size: u64,
    /// Uncompressed size of each layer in bytes, bottom first.
    pub layer_sizes: Vec<u64>,
    /// When the image was last tagged, or else added to this node, in seconds since the Unix epoch.
    pub tagged: i64,
    /// Who brought the image.
    pub origin: crate::catalog::Origin,
    pub outline: Arc<Outline>,
}

impl Store {
    /// Lists all images, sorted by ID. Skips images that are removed concurrently.
    ///
    /// # Errors
    /// Returns an error if the stored manifest or config of an image is invalid.
    pub fn list(&self) -> Result<Vec<ImageSummary>> {
        let catalog = self.catalog.lock().clone();
        let summaries = catalog.images().map(|(id, record)| (id, self.summarize(id, record)));
        let remaining = summaries.filter(|(id, summary)| summary.is_ok() || self.catalog.lock().get(id).is_some());
        remaining.map(|(_, summary)| summary).collect()
    }

    /// Returns the row of the image identified by `text`.
    ///
    /// # Errors
    /// Returns the errors of [`Store::get`].
    pub fn summary(&self, text: &str) -> Result<ImageSummary> {
        let (id, record) = self.find(text)?;
        self.summarize(&id, &record)
    }

    fn summarize(&self, id: &Digest, record: &ImageRecord) -> Result<ImageSummary> {
        Ok(ImageSummary {
            id: *id,
            repo_tags: names(&record.tags),
            repo_digests: names(&record.digests),
            size: record.size,
            layer_sizes: record.layer_sizes.clone(),
            tagged: record.tagged,
            origin: record.origin,
            outline: self.outline(id, &record.manifest)?,
        })
    }
}

fn names(canonical: &std::collections::BTreeSet<String>) -> Vec<String> {
    canonical.iter().map(|name| familiar(name)).collect()
}
