//! A node's image store, used by the agent.
//!
//! One process owns the directory, enforced by a lock file. Each catalog change is one atomic rename of `index.json`.
//! Content is published before the catalog references it, so a crash at any step leaves only garbage, which
//! [`Store::collect_garbage`] removes. `staging/` is emptied when the store is opened.

mod base;
mod build;
mod cache;
mod cluster_tags;
mod commit;
mod compress;
mod history;
mod import;
mod inspect;
mod lease;
pub(crate) mod load;
mod multi_platform;
mod outline;
mod pull;
mod release;
mod remapped;
mod remove;
pub(crate) mod save;
#[cfg(test)]
mod sharing_tests;
mod spare;
mod sweep;
#[cfg(test)]
mod tests;
mod trash;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use parking_lot::{Mutex, MutexGuard, RwLock};
use sys::fs::{AtomicFile, Durability};
use tokio::sync::watch;

pub use build::{BuiltLayer, ScratchDir, TempImage};
pub use cache::{CacheEntry, CacheKey, CacheRecord};
pub use commit::CommitOptions;
pub use history::HistoryEntry;
pub use image_io::layout::staged::Image;
pub use import::ImportOptions;
pub use inspect::ImageSummary;
pub use lease::Lease;
pub use load::LoadedImage;
pub use multi_platform::ManifestNode;
pub use outline::Outline;
pub use pull::{LayerInfo, PulledImage, TagInfo, VerifiedImage};
pub use release::{Provenance, source_entry};
pub use remapped::remap_owners;
pub use remove::PruneReport;
pub use sweep::GcStats;

use oci::manifest::{
    DOCUMENT_LIMIT, Descriptor, Fit, ImageConfig, Index, MEDIA_CONFIG, MEDIA_MANIFEST, Manifest, Platform, to_json,
};
use oci::reference::Reference;
use oci::{Digest, chain_ids};

use crate::archive::Limits;
use crate::catalog::{Catalog, ImageRecord, NeededImages, Writer};
use crate::content::{BlobWriter, ContentStore, Ingested, StagedBlob, sync_dir};
use crate::error::{Error, Result};
use crate::rootfs::MergedRoot;
use crate::snapshot::{Digests, Layer, Snapshots, UnpackStats, Unpacker, remove_tree};

/// Name of the store's directory in the data directory.
pub const DIR: &str = "image";
/// Name of the catalog file in [`DIR`].
pub const CATALOG_FILE: &str = "index.json";
/// Name of the empty file in [`DIR`] that exists once the catalog does. Without the catalog, garbage collection would
/// delete every layer, so the daemon must be able to detect its loss.
pub const CATALOG_MARKER: &str = "index.created";

/// The images of one node. All methods are thread-safe.
pub struct Store {
    root: PathBuf,
    content: Arc<ContentStore>,
    snapshots: Snapshots,
    limits: Limits,
    catalog: Mutex<Catalog>,
    /// Has its own lock, because that of the catalog is held during disk writes.
    needed: Mutex<Needs>,
    /// Counter that is incremented on every catalog change.
    changes: watch::Sender<u64>,
    /// Read-locked while adding content to the catalog, and write-locked during garbage collection. Must only be held
    /// briefly.
    gc_lock: RwLock<()>,
    /// Leases that protect content from garbage collection during operations that are too slow to hold `gc_lock`.
    leases: Arc<lease::Leases>,
    outlines: outline::Outlines,
    /// The state of the store after its last collection. Until that changes, it has no garbage.
    swept: Mutex<Option<sweep::Epoch>>,
    /// Temporary images that a build needs for one step, with their reference counts.
    temp_images: Mutex<BTreeMap<Digest, (Image, usize)>>,
    next_scratch: AtomicU64,
    _lock: File,
}

/// Maps the blobs that an operation has just written to the diff IDs that it has computed for them.
type Verified = BTreeMap<Digest, Digest>;

/// The latest list of needed images.
#[derive(Default)]
struct Needs {
    images: NeededImages,
    /// Whether the catalog still has the list of another cluster.
    is_of_new_cluster: bool,
}

impl Store {
    /// Opens the store in `data_dir/image` with default [`Limits`], creating it if necessary.
    ///
    /// # Errors
    /// Returns [`Error::StoreBusy`] if another process has the store open, [`Error::StoreVersion`], or [`Error::Io`].
    pub fn open(data_dir: &Path) -> Result<Store> {
        Store::open_with(data_dir, Limits::default())
    }

    /// Like [`Store::open`], but with custom limits for the archives that the store accepts.
    pub fn open_with(data_dir: &Path, limits: Limits) -> Result<Store> {
        let root = data_dir.join(DIR);
        crate::permissions::ensure_dir(&root, 0o700).map_err(|error| Error::io("create", root.display(), error))?;
        let lock_path = root.join("lock");
        let lock = File::options().create(true).truncate(false).write(true).open(&lock_path);
        let lock = lock.map_err(|error| Error::io("open", lock_path.display(), error))?;

        rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive).map_err(
            |error| match error {
                rustix::io::Errno::WOULDBLOCK => Error::StoreBusy { path: root.clone() },
                error => Error::io("lock", lock_path.display(), error),
            },
        )?;

        let staging = root.join("staging");
        remove_tree(&staging)?;
        let content = Arc::new(ContentStore::open(&root, &staging)?);
        let snapshots = Snapshots::open(root.join("snapshots"), staging)?;
        let index = root.join(CATALOG_FILE);
        let catalog = match fs::read(&index) {
            Ok(bytes) => Catalog::parse(&index, &bytes)?,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Catalog::default(),
            Err(error) => return Err(Error::io("read", index.display(), error)),
        };

        Ok(Store {
            root,
            content,
            snapshots,
            limits,
            catalog: Mutex::new(catalog),
            changes: watch::Sender::new(0),
            needed: Mutex::default(),
            gc_lock: RwLock::new(()),
            leases: Arc::default(),
            outlines: outline::Outlines::default(),
            swept: Mutex::default(),
            temp_images: Mutex::default(),
            next_scratch: AtomicU64::new(0),
            _lock: lock,
        })
    }

    /// Returns the image identified by `text`: a name, ID, ID prefix or digest.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchImage`] or [`Error::AmbiguousId`], or an error if the stored manifest or config is
    /// invalid.
    pub fn get(&self, text: &str) -> Result<Image> {
        if let Some(temporary) = self.temp_image(text) {
            return Ok(temporary);
        }
        let (id, record) = self.find(text)?;
        self.read_image(id, &record)
    }

    /// Returns the image with this manifest digest or registry digest, regardless of its name. An index that lists
    /// this node's platform stands only for the image of that platform.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchImage`], or an error if the stored manifest or config is invalid.
    pub fn by_digest(&self, digest: &Digest) -> Result<Image> {
        let host = Platform::host();
        let index = self.document(digest).and_then(|bytes| Index::parse("the index", &bytes).ok());
        let picked = index.as_ref().and_then(|index| index.pick("the index", &host).ok());
        let required = picked.map(|picked| picked.fit(&host).max(Fit::Unspecified));

        let images = self.images_with(digest)?;
        let found =
            images.into_iter().find(|image| required.is_none_or(|fit| host.fit(&image.config.platform()) <= fit));
        found.ok_or_else(|| Error::NoSuchImage(digest.to_string()))
    }

    /// Returns the images of all platforms that have this manifest digest or registry digest.
    fn images_with(&self, digest: &Digest) -> Result<Vec<Image>> {
        let records: Vec<(Digest, ImageRecord)> = {
            let catalog = self.catalog.lock();
            let found = catalog.images().filter(|(_, record)| record.has_digest(digest));
            found.map(|(id, record)| (*id, record.clone())).collect()
        };
        records.iter().map(|(id, record)| self.read_image(*id, record)).collect()
    }

    /// Returns up to `limit` digests of the most recently tagged images. See [`Catalog::recent_digests`].
    pub fn recently_tagged(&self, limit: usize) -> BTreeSet<Digest> {
        self.catalog.lock().recent_digests(limit)
    }

    /// Sets the images that the cluster needs, which only a forced removal deletes. Returns whether they changed.
    pub fn set_needed(&self, needed: &NeededImages) -> bool {
        self.replace_needed(&mut self.needed.lock(), needed)
    }

    /// Like [`Store::set_needed`], for a list that may come from another cluster. It releases no image by omitting it.
    pub fn set_needed_by_new_cluster(&self, needed: &NeededImages) -> bool {
        let mut needs = self.needed.lock();
        needs.is_of_new_cluster = true;
        self.replace_needed(&mut needs, needed)
    }

    fn replace_needed(&self, needs: &mut Needs, needed: &NeededImages) -> bool {
        let has_changed = std::mem::replace(&mut needs.images, needed.clone()) != *needed;
        if has_changed {
            self.changes.send_modify(|count| *count += 1);
        }
        has_changed
    }

    /// Locks the catalog, and updates its list of needed images.
    fn catalog_with_needs(&self) -> MutexGuard<'_, Catalog> {
        let mut catalog = self.catalog.lock();
        let needed = {
            let mut needs = self.needed.lock();
            if std::mem::take(&mut needs.is_of_new_cluster) {
                catalog.forget_needs();
            }
            needs.images.clone()
        };

        catalog.set_needed(needed);
        catalog
    }

    /// Records which images are needed now. Without this, a list that is replaced before its first use has no effect.
    pub fn apply_needed(&self) {
        drop(self.catalog_with_needs());
    }

    /// Subscribes to a counter that is incremented whenever images, their tags or the needed images change.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Tags the image identified by `source` as `name`. `now` is the tag time, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// Returns the errors of [`Catalog::resolve`] and [`Catalog::tag`], or [`Error::Io`].
    pub fn tag(&self, source: &str, name: &Reference, now: i64) -> Result<()> {
        self.tag_as(Writer::Admin, source, name, now)
    }

    /// Like [`Store::tag`], on behalf of `writer`.
    ///
    /// # Errors
    /// Also returns [`Error::AdminTag`].
    pub fn tag_as(&self, writer: Writer, source: &str, name: &Reference, now: i64) -> Result<()> {
        self.update_catalog(|catalog| {
            catalog.check_writer(&name.to_string(), writer)?;
            catalog.copy_tag(writer, source, name, now)
        })
    }

    /// Stores the managers' record of the tag `name` after an admin has pulled its image.
    ///
    /// # Errors
    /// Returns the errors of [`Store::tag`].
    pub fn adopt_tag(&self, name: &Reference, known: &TagInfo) -> Result<()> {
        let source = name.at_digest(known.digest).to_string();
        self.update_catalog(|catalog| catalog.copy_tag(known.writer, &source, name, known.tagged_at))
    }

    /// Returns the image's overlayfs lower directories, top first. They exist only after [`Store::prepare`].
    pub fn lower_dirs(&self, image: &Image) -> Vec<PathBuf> {
        let chain = chain_ids(&image.config.rootfs.diff_ids);
        chain.iter().rev().map(|chain_id| self.snapshots.dir(chain_id)).collect()
    }

    /// Unpacks the image's layers that are not unpacked yet, and returns the lower directories, top first.
    ///
    /// # Errors
    /// Returns an error if a layer is invalid. No partial snapshot is left behind.
    pub fn prepare(&self, image: &Image, unpacker: &Unpacker) -> Result<Vec<PathBuf>> {
        self.unpack_layers(image, unpacker, &Verified::new()).try_for_each(|unpacked| unpacked.map(drop))?;
        Ok(self.lower_dirs(image))
    }

    /// Returns an iterator that unpacks one layer per step, bottom first, and skips layers that are already unpacked.
    /// Do not continue after an error. The iterator protects the image's content from garbage collection.
    fn unpack_layers(
        &self,
        image: &Image,
        unpacker: &Unpacker,
        verified: &Verified,
    ) -> impl Iterator<Item = Result<Option<UnpackStats>>> {
        let diff_ids = &image.config.rootfs.diff_ids;
        let lease = self.lease(image.manifest.layers.iter().map(|layer| layer.digest).chain(chain_ids(diff_ids)));
        let lower = self.lower_dirs(image);
        let layers = image.manifest.layers.iter().zip(diff_ids).zip(chain_ids(diff_ids));
        layers.enumerate().map(move |(below, ((blob, diff_id), chain_id))| {
            let _held = &lease;
            let layer = Layer {
                blob: self.content.path(&blob.digest),
                digest: blob.digest,
                size: blob.size,
                diff_id: *diff_id,
                chain_id,
                parents: &lower[lower.len() - below..],
                digests: if verified.get(&blob.digest) == Some(diff_id) {
                    Digests::Verified
                } else {
                    Digests::Unverified
                },
            };
            self.snapshots.ensure(&layer, self.limits, unpacker)
        })
    }

    /// Returns the merged view of a prepared image, for lookups and copies without a mount.
    pub fn merged_root(&self, image: &Image) -> MergedRoot {
        MergedRoot::new(self.lower_dirs(image))
    }

    fn find(&self, text: &str) -> Result<(Digest, ImageRecord)> {
        let catalog = self.catalog.lock();
        let id = catalog.resolve(text)?;
        let record = catalog.get(&id).ok_or_else(|| Error::NoSuchImage(text.to_owned()))?;
        Ok((id, record.clone()))
    }

    fn read_image(&self, id: Digest, record: &ImageRecord) -> Result<Image> {
        let manifest = self.read_manifest(&id, &record.manifest)?;
        Ok(Image { id, manifest, config: self.read_config(&id)? })
    }

    fn read_config(&self, id: &Digest) -> Result<ImageConfig> {
        let bytes = self.content.read(id, DOCUMENT_LIMIT)?;
        Ok(ImageConfig::parse(&format!("config of image {}", id.short()), &bytes)?)
    }

    fn read_manifest(&self, id: &Digest, manifest: &Descriptor) -> Result<Manifest> {
        let bytes = self.content.read(&manifest.digest, DOCUMENT_LIMIT)?;
        Ok(Manifest::parse(&format!("manifest of image {}", id.short()), &bytes)?)
    }

    /// Stores a locally created image with `layers` (bottom first), and tags it if `name` is given. With an
    /// `unpacker`, the image is added only if it can be unpacked.
    fn add_image(
        &self,
        layers: Vec<Ingested>,
        config: &ImageConfig,
        name: Option<&Reference>,
        unpacker: Option<&Unpacker>,
        now: i64,
    ) -> Result<Digest> {
        let descriptors = layers.iter().map(Ingested::layer_descriptor).collect();
        let sizes = layers.iter().filter_map(|layer| layer.diff.as_ref().ok()).map(|(_, size)| *size).collect();
        let config_bytes = config.to_checked_json()?;
        let id = Digest::sha256(&config_bytes);
        let manifest = Manifest::new(Descriptor::new(MEDIA_CONFIG, id, config_bytes.len() as u64), descriptors);
        let image = Image { id, manifest, config: config.clone() };
        let manifest = to_json("image manifest", &image.manifest)?;
        let _lease = self.publish_layers(&[&image], layers, unpacker)?;

        let _shared = self.gc_lock.read();
        self.content.put(&config_bytes)?;

        let digest = self.content.put(&manifest)?;
        let descriptor = Descriptor::new(MEDIA_MANIFEST, digest, manifest.len() as u64);
        self.update_catalog(|catalog| {
            catalog.add(id, descriptor, sizes, now);
            name.map_or(Ok(()), |name| catalog.tag(name, &id, now))
        })?;
        Ok(id)
    }

    /// Publishes `blobs` and, with an `unpacker`, unpacks `images`, which are not in the catalog yet. The lease keeps
    /// the content until they are. On error, the new content is deleted.
    fn publish_layers(
        &self,
        images: &[&Image],
        blobs: Vec<Ingested>,
        unpacker: Option<&Unpacker>,
    ) -> Result<lease::Lease> {
        let snapshots = images.iter().flat_map(|image| chain_ids(&image.config.rootfs.diff_ids));
        let lease = self.lease(blobs.iter().map(|file| file.blob.digest).chain(snapshots));
        let verified = blobs.iter().filter_map(|file| Some((file.blob.digest, file.diff.as_ref().ok()?.0))).collect();

        let stored = blobs.into_iter().try_for_each(|file| self.publish(file.blob)).and_then(|()| match unpacker {
            Some(unpacker) => {
                let mut layers = images.iter().flat_map(|image| self.unpack_layers(image, unpacker, &verified));
                layers.try_for_each(|unpacked| unpacked.map(drop))
            }
            None => Ok(()),
        });
        let Err(error) = stored else { return Ok(lease) };

        drop(lease);
        if let Err(error) = self.collect_garbage(&BTreeSet::new()) {
            tracing::warn!(%error, "failed to delete the layers of a rejected image");
        }
        Err(error)
    }

    /// Adds and tags an image with a single uncompressed layer, whose content `write` produces.
    pub(crate) fn add_layer_image(
        &self,
        name: &Reference,
        now: i64,
        write: impl FnOnce(&mut BlobWriter) -> Result<()>,
        config: impl FnOnce(&Ingested) -> Result<ImageConfig>,
    ) -> Result<Digest> {
        let mut writer = self.content.writer()?;
        write(&mut writer)?;
        let layer = Ingested::uncompressed(writer.finish()?);
        let config = config(&layer)?;
        self.add_image(vec![layer], &config, Some(name), None, now)
    }

    fn publish(&self, blob: StagedBlob) -> Result<()> {
        self.content.publish(blob)
    }

    /// Applies `change` to a copy of the catalog and persists the copy. The in-memory catalog is replaced only if both
    /// succeed.
    fn update_catalog<T>(&self, change: impl FnOnce(&mut Catalog) -> Result<T>) -> Result<T> {
        let mut catalog = self.catalog_with_needs();
        let mut changed = catalog.clone();
        let outcome = change(&mut changed)?;
        changed.mark_needed();
        if changed != *catalog {
            self.write_catalog(&changed.to_bytes()?)?;
            *catalog = changed;
            self.changes.send_modify(|count| *count += 1);
        }
        Ok(outcome)
    }

    fn write_catalog(&self, bytes: &[u8]) -> Result<()> {
        let path = self.root.join(CATALOG_FILE);
        let staged = self.root.join("staging/index.json");
        let written = AtomicFile::create_via(staged, &path, 0o666, Durability::Synced)
            .and_then(|file| file.commit_with(bytes))
            .map_err(|error| Error::io("write", path.display(), error));

        if written.as_ref().is_err_and(Error::is_disk_full) && spare::replace(&path, bytes).is_ok() {
            return sync_dir(&self.root);
        }
        written?;

        // The change is durable and must not fail now. The next change retries both files.
        let _ = spare::reserve(&path, bytes.len() as u64);
        let _ = File::create(self.root.join(CATALOG_MARKER));
        Ok(())
    }
}
