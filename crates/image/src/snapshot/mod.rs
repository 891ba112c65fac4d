//! Snapshots: each layer is unpacked once into `snapshots/<chain id hex>/fs`, which serves as an overlayfs lower
//! directory.
//!
//! A layer is unpacked by a separate process ([`unpack_main`]) into `staging/`, synced with `syncfs`, and renamed into
//! place. A directory in `snapshots/` therefore always holds a complete layer. Overlay mounts must use
//! [`sys::overlay::mount_options`].

mod child;
mod safe_path;
#[cfg(test)]
mod tests;
mod unpack;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex};
use serde::{Deserialize, Serialize};

pub use child::unpack_main;
pub(crate) use image_io::entry_path::c_string;
pub use image_io::entry_path::components;
pub(crate) use image_io::remove::remove_at;
pub use image_io::remove::remove_tree;
#[cfg(test)]
pub(crate) use unpack::unpack_layer as unpack_in_process;

use oci::Digest;

use crate::archive::Limits;
use crate::content::{list_digests, sync_dir};
use crate::error::{Error, Result};

/// One layer to unpack.
pub(crate) struct Layer<'a> {
    pub(crate) blob: PathBuf,
    pub(crate) digest: Digest,
    pub(crate) size: u64,
    pub(crate) diff_id: Digest,
    pub(crate) chain_id: Digest,
    /// The directories of the parent snapshots, top first.
    pub(crate) parents: &'a [PathBuf],
    pub(crate) digests: Digests,
}

/// Whether a layer's blob is known to have its digest and its diff ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Digests {
    Unverified,
    /// The operation that unpacks the blob has computed both while it wrote the blob.
    Verified,
}

/// Statistics about an unpacked layer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct UnpackStats {
    pub(crate) entries: u64,
    /// Uncompressed size of the archive, in bytes.
    pub(crate) bytes: u64,
}

/// Selects whether layers are unpacked in a child process or in the calling thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unpacker {
    /// Unpack in a child process, started as `PROGRAM unpack …`. That executable must call [`unpack_main`].
    Child(PathBuf),
    /// Unpack in the calling thread. Used by tests and by executables without the `unpack` subcommand.
    InProcess,
}

/// The unpacked layers on disk.
pub(crate) struct Snapshots {
    root: PathBuf,
    staging: PathBuf,
    next: AtomicU64,
    /// Chain IDs of the layers that are currently being unpacked.
    busy: Mutex<BTreeSet<Digest>>,
    done: Condvar,
}

impl Snapshots {
    pub(crate) fn open(root: PathBuf, staging: PathBuf) -> Result<Snapshots> {
        fs::create_dir_all(&root).map_err(|error| Error::io("create", root.display(), error))?;
        Ok(Snapshots { root, staging, next: AtomicU64::new(0), busy: Mutex::default(), done: Condvar::new() })
    }

    /// Returns the overlayfs lower directory of the snapshot `chain_id`.
    pub(crate) fn dir(&self, chain_id: &Digest) -> PathBuf {
        self.root.join(chain_id.hex()).join("fs")
    }

    /// Unpacks `layer` into its snapshot. If the snapshot already exists, returns `None` without reading the blob.
    /// Concurrent calls for the same layer wait for the first call to finish.
    pub(crate) fn ensure(&self, layer: &Layer<'_>, limits: Limits, unpacker: &Unpacker) -> Result<Option<UnpackStats>> {
        let target = self.dir(&layer.chain_id);
        let mut busy = self.busy.lock();
        loop {
            if target.exists() {
                return Ok(None);
            }
            if busy.insert(layer.chain_id) {
                break;
            }
            self.done.wait(&mut busy);
        }

        drop(busy);
        let result = self.unpack(layer, limits, unpacker);
        self.busy.lock().remove(&layer.chain_id);
        self.done.notify_all();
        result.map(Some)
    }

    fn unpack(&self, layer: &Layer<'_>, limits: Limits, unpacker: &Unpacker) -> Result<UnpackStats> {
        let staging = self.staging.join(format!("layer-{}", self.next.fetch_add(1, Ordering::Relaxed)));
        let into = staging.join("fs");
        fs::create_dir_all(&into).map_err(|error| Error::io("create", into.display(), error))?;
        let outcome = match unpacker {
            Unpacker::Child(program) => child::run(program, layer, &into, limits),
            Unpacker::InProcess => unpack::unpack_layer(layer, &into, limits),
        };
        let outcome = outcome.and_then(|unpacked| {
            tracing::debug!(layer = %layer.diff_id, entries = unpacked.entries, bytes = unpacked.bytes, "layer unpacked");
            self.publish(&staging, &layer.chain_id).map(|()| unpacked)
        });
        if outcome.is_err() {
            remove_tree(&staging)?;
        }
        outcome
    }

    fn publish(&self, staging: &Path, chain_id: &Digest) -> Result<()> {
        let handle = File::open(staging).map_err(|error| Error::io("open", staging.display(), error))?;
        rustix::fs::syncfs(&handle).map_err(|error| Error::io("sync", staging.display(), error))?;
        let target = self.root.join(chain_id.hex());
        sys::fs::rename(staging, &target).map_err(|error| Error::io("rename", target.display(), error))?;
        sync_dir(&self.root)
    }

    /// Returns the chain IDs of all snapshots.
    pub(crate) fn list(&self) -> Result<Vec<Digest>> {
        list_digests(&self.root)
    }

    /// Returns the snapshot's top-level directory, which contains all of its data.
    pub(crate) fn path(&self, chain_id: &Digest) -> PathBuf {
        self.root.join(chain_id.hex())
    }
}
