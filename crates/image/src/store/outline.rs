//! Keeps in memory what operations on all images need, so that they do not read every manifest and config.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use oci::Digest;
use oci::manifest::{Descriptor, ImageConfig};
use parking_lot::Mutex;

use super::Store;
use crate::error::Result;
use crate::gc::GcRefs;

/// The parts of an image's manifest and config that lists, pruning and garbage collection use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    /// Creation time in RFC 3339 format, or empty if unknown.
    pub created: String,
    pub architecture: String,
    pub os: String,
    pub labels: BTreeMap<String, String>,
    /// Diff IDs of the layers, bottom first.
    pub diff_ids: Vec<Digest>,
    pub(super) refs: GcRefs,
}

/// The outlines that have been read, by manifest digest. That digest covers the config, so an entry never goes stale.
#[derive(Default)]
pub(super) struct Outlines(Mutex<HashMap<Digest, Arc<Outline>>>);

impl Outlines {
    pub(super) fn forget(&self, manifest: &Digest) {
        self.0.lock().remove(manifest);
    }
}

impl Store {
    /// Returns the outline of the image `id` under one of its manifests.
    pub(super) fn outline(&self, id: &Digest, manifest: &Descriptor) -> Result<Arc<Outline>> {
        if let Some(known) = self.outlines.0.lock().get(&manifest.digest) {
            return Ok(Arc::clone(known));
        }

        let ImageConfig { created, architecture, os, config, rootfs, .. } = self.read_config(id)?;
        let outline = Arc::new(Outline {
            refs: GcRefs::new(manifest.digest, &self.read_manifest(id, manifest)?, &rootfs.diff_ids),
            created: created.unwrap_or_default(),
            architecture,
            os,
            labels: config.labels,
            diff_ids: rootfs.diff_ids,
        });

        self.outlines.0.lock().insert(manifest.digest, Arc::clone(&outline));
        Ok(outline)
    }
}
