//! Maps image names to images: lookup, tagging and Docker's removal rules. Pure. [`crate::store`] persists the catalog.

mod cluster_tags;
mod collect;
mod needed;
mod origin;
mod prune;
mod remove;
mod shared;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use cluster_tags::{ClusterTags, TagRecord, missed_updates};
pub use collect::{Disuse, Origin, UnusedImage};
pub use needed::NeededImages;
pub use origin::Writer;
pub use prune::PruneOptions;
pub use remove::{ImageUser, ImageUsers, Removal};

use oci::Digest;
use oci::manifest::{Descriptor, to_json};
use oci::reference::Reference;
pub use oci::reference::familiar;

use self::shared::SharedRecord;
use crate::error::{Error, Result};

/// Format version of the catalog file.
pub const VERSION: u64 = 1;

/// The catalog entry of one image.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageRecord {
    /// The image's manifest.
    pub manifest: Descriptor,
    /// The manifests that the image had before its layers were compressed. Services may still reference these
    /// manifests, and nodes request them by digest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub previous_manifests: Vec<Descriptor>,
    /// Total uncompressed size of the layers, in bytes.
    pub size: u64,
    /// When the image was added to this store, in seconds since the Unix epoch.
    pub added: i64,
    /// Tags in canonical `domain/path:tag` form.
    pub tags: BTreeSet<String>,
    /// Repository digests in canonical `domain/path@digest` form.
    pub digests: BTreeSet<String>,
    /// Uncompressed size of each layer in bytes, bottom first.
    pub layer_sizes: Vec<u64>,
    /// When the image was last pulled, loaded or tagged, in seconds since the Unix epoch.
    pub tagged: i64,
    /// When each tag was last assigned, in seconds since the Unix epoch.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tag_times: BTreeMap<String, i64>,
    /// The registry digest of each tag that was pulled or pushed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pulled_tags: BTreeMap<String, Digest>,
    /// The tags that a deployer wrote.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub deployer_tags: BTreeSet<String>,
    /// Maps a tag to its top-level digest, for tags that refer to more than this image. The digest is either that of an
    /// index, in which case all platforms are retained with the tag, or the digest on which all managers agree for a
    /// `registry.orca` tag.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub whole: BTreeMap<String, Digest>,
    /// The registry and top-level digests to which services are pinned. They outlive the names that they came with.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: BTreeSet<Digest>,
    #[serde(default, skip_serializing_if = "Origin::is_user")]
    pub origin: Origin,
    /// Whether the node's cluster has needed the image since it was last stored.
    #[serde(skip)]
    was_needed: bool,
}

/// All images, keyed by image ID (the digest of the config).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    version: u64,
    images: BTreeMap<Digest, SharedRecord>,
    /// Tombstones: maps each removed `registry.orca` tag to the record of its removal.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    withdrawn: ClusterTags,
    /// The agent stores these with its assignments.
    #[serde(skip)]
    needed: NeededImages,
}

impl Default for Catalog {
    fn default() -> Catalog {
        Catalog {
            version: VERSION,
            images: BTreeMap::new(),
            withdrawn: BTreeMap::new(),
            needed: NeededImages::default(),
        }
    }
}

/// The version field of the catalog file. It is parsed first, because it determines the format of the rest of the file.
#[derive(Deserialize)]
struct Versioned {
    version: u64,
}

impl Catalog {
    /// Parses the catalog file. `path` is used only in error messages.
    ///
    /// # Errors
    /// Returns [`Error::StoreVersion`] if the file has a different format version, or [`oci::Error::InvalidDocument`].
    pub fn parse(path: &std::path::Path, bytes: &[u8]) -> Result<Catalog> {
        let invalid = |error: serde_json::Error| Error::document(path.display(), error);
        let Versioned { version: found } = serde_json::from_slice(bytes).map_err(invalid)?;
        if found != VERSION {
            return Err(Error::StoreVersion { path: path.to_owned(), found, known: VERSION });
        }
        serde_json::from_slice(bytes).map_err(invalid)
    }

    /// Serializes the catalog as JSON.
    ///
    /// # Errors
    /// Never fails in practice. A serialization failure would be returned as [`oci::Error::InvalidDocument`].
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        Ok(to_json("image catalog", self)?)
    }

    /// Returns all images with their IDs.
    pub fn images(&self) -> impl Iterator<Item = (&Digest, &ImageRecord)> {
        self.images.iter().map(|(id, record)| (id, &**record))
    }

    /// Returns up to `limit` manifest and index digests of the most recently tagged images.
    pub fn recent_digests(&self, limit: usize) -> BTreeSet<Digest> {
        let mut tagged: Vec<&ImageRecord> =
            self.images().map(|(_, record)| record).filter(|record| !record.tags.is_empty()).collect();
        tagged.sort_by_key(|record| std::cmp::Reverse(record.tags.iter().map(|tag| record.tagged_at(tag)).max()));
        let digests = |record: &ImageRecord| {
            let candidate = record.manifests().map(|manifest| manifest.digest);
            candidate.chain(record.registry_digests()).chain(record.whole.values().copied()).collect::<Vec<_>>()
        };
        tagged.into_iter().flat_map(digests).take(limit).collect()
    }

    pub fn get(&self, id: &Digest) -> Option<&ImageRecord> {
        self.images.get(id).map(|record| &**record)
    }

    /// Adds a user's image at time `now`. `layer_sizes` are the uncompressed sizes, bottom first. An existing image
    /// keeps its manifest, names and time added.
    pub fn add(&mut self, id: Digest, manifest: Descriptor, layer_sizes: Vec<u64>, now: i64) {
        self.add_from(Origin::User, id, manifest, layer_sizes, now);
    }

    /// Like [`Catalog::add`], for an image of any `origin`.
    pub fn add_from(&mut self, origin: Origin, id: Digest, manifest: Descriptor, layer_sizes: Vec<u64>, now: i64) {
        let new = ImageRecord {
            manifest,
            previous_manifests: Vec::new(),
            size: layer_sizes.iter().sum(),
            added: now,
            tags: BTreeSet::new(),
            digests: BTreeSet::new(),
            layer_sizes,
            tagged: now,
            tag_times: BTreeMap::new(),
            pulled_tags: BTreeMap::new(),
            deployer_tags: BTreeSet::new(),
            whole: BTreeMap::new(),
            pinned: BTreeSet::new(),
            origin,
            was_needed: false,
        };

        let record = self.images.entry(id).or_insert_with(|| new.into());
        record.tagged = now;
        record.origin = record.origin.max(origin);
        record.was_needed = false;
    }

    /// Replaces the manifest of `id` with a manifest for the same layers in another compression. The old manifest
    /// digest still resolves to the image.
    pub fn replace_manifest(&mut self, id: &Digest, manifest: Descriptor) {
        if let Some(record) = self.images.get_mut(id)
            && record.manifest != manifest
        {
            let before = std::mem::replace(&mut record.manifest, manifest);
            record.previous_manifests.push(before);
        }
    }

    /// Records that a registry stores image `id` as `name@digest`.
    pub fn add_digest(&mut self, name: &Reference, digest: Digest, id: &Digest) {
        let name = name.at_digest(digest).to_string();
        if let Some(record) = self.images.get_mut(id) {
            record.digests.insert(name);
        }
    }

    /// Returns the canonical tags of `repository` (a canonical name without a tag), each with its image ID.
    pub fn tags_of(&self, repository: &str) -> Vec<(String, Digest)> {
        let prefix = format!("{repository}:");
        let tags = |(id, record): (&Digest, &ImageRecord)| {
            let of_repository = record.tags.iter().filter(|tag| tag.starts_with(&prefix));
            of_repository.map(|tag| (tag.clone(), *id)).collect::<Vec<_>>()
        };
        let mut found: Vec<_> = self.images().flat_map(tags).collect();
        found.sort();
        found
    }

    /// Tags image `id` as `name` for an admin, moving the tag from any other image. The default tag is `latest`.
    ///
    /// # Errors
    /// Returns [`Error::TagNeeded`] if `name` has a digest, or [`Error::NoSuchImage`].
    pub fn tag(&mut self, name: &Reference, id: &Digest, now: i64) -> Result<()> {
        self.write_tag(Writer::Admin, name, id, now)
    }

    /// Writes a tag without checking its previous writer.
    pub(crate) fn write_tag(&mut self, writer: Writer, name: &Reference, id: &Digest, now: i64) -> Result<()> {
        if name.digest().is_some() {
            return Err(Error::TagNeeded { reference: name.familiar() });
        }

        let pulled = self.get(id).ok_or_else(|| Error::NoSuchImage(id.to_string()))?.inherited_digest(name);
        let name = name.clone().with_default_tag().to_string();
        for record in self.images.values_mut().filter(|record| record.tags.contains(&name)) {
            record.drop_tag(&name);
        }

        self.withdrawn.remove(&name);
        if let Some(record) = self.images.get_mut(id) {
            record.tagged = now;
            record.tag_times.insert(name.clone(), now);
            record.pulled_tags.extend(pulled.map(|digest| (name.clone(), digest)));
            if writer == Writer::Deployer {
                record.deployer_tags.insert(name.clone());
            }
            record.tags.insert(name);
        }
        Ok(())
    }

    /// Resolves `text` to an image ID. Accepts a name, `name@digest`, an ID with or without `sha256:`, or an ID prefix.
    /// As in Docker, names take precedence over ID prefixes.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchImage`], or [`Error::AmbiguousId`] with the matching IDs.
    pub fn resolve(&self, text: &str) -> Result<Digest> {
        if let Some(id) = self.by_name(text) {
            return Ok(id);
        }

        let matches = self.by_hex(text.strip_prefix("sha256:").unwrap_or(text));
        match matches.as_slice() {
            [] => Err(Error::NoSuchImage(text.to_owned())),
            [id] => Ok(*id),
            several => Err(Error::AmbiguousId {
                prefix: text.to_owned(),
                matches: several.iter().map(Digest::short).collect(),
            }),
        }
    }

    /// Returns the images whose ID starts with `digits`, or else those that have a manifest with exactly that digest.
    fn by_hex(&self, digits: &str) -> Vec<Digest> {
        let bounds = (Digest::from_hex(&format!("{digits:0<64}")), Digest::from_hex(&format!("{digits:f<64}")));
        let (Ok(first), Ok(last)) = bounds else { return Vec::new() };
        if digits.is_empty() {
            return Vec::new();
        }

        let by_id = Vec::from_iter(self.images.range(first..=last).map(|(id, _)| *id));
        if by_id.is_empty() && first == last {
            return self.images().filter(|(_, record)| record.has_manifest(&first)).map(|(id, _)| *id).collect();
        }
        by_id
    }

    /// Parses `text` as a name, unless it is the ID of a stored image. `sha256:HEX` would also parse as `NAME:TAG`.
    fn as_name(&self, text: &str) -> Option<Reference> {
        if text.parse().is_ok_and(|id: Digest| self.images.contains_key(&id)) {
            return None;
        }
        text.parse().ok().map(Reference::with_default_tag)
    }

    pub(super) fn by_name(&self, text: &str) -> Option<Digest> {
        let reference = self.as_name(text)?;
        let found = match reference.digest() {
            Some(digest) => {
                let name = reference.at_digest(*digest).to_string();
                self.images.iter().find(|(id, record)| {
                    let has_digest = record.has_manifest(digest) || *id == digest || record.has_top_digest(digest);
                    record.digests.contains(&name) || (has_digest && record.has_repository(&reference))
                })
            }
            None => {
                let name = reference.to_string();
                self.images.iter().find(|(_, record)| record.tags.contains(&name))
            }
        };
        found.map(|(id, _)| *id)
    }
}

impl ImageRecord {
    /// Returns the digests under which registries store the image.
    pub fn registry_digests(&self) -> impl Iterator<Item = Digest> {
        self.digests.iter().filter_map(|name| name.rsplit_once('@')?.1.parse().ok())
    }

    /// Returns the image's manifests, starting with the current manifest.
    pub fn manifests(&self) -> impl Iterator<Item = &Descriptor> {
        std::iter::once(&self.manifest).chain(&self.previous_manifests)
    }

    pub(crate) fn has_manifest(&self, digest: &Digest) -> bool {
        self.manifests().any(|manifest| manifest.digest == *digest)
    }

    /// Returns whether `digest` is one of the image's manifest, registry, top-level or pinned digests.
    pub fn has_digest(&self, digest: &Digest) -> bool {
        self.all_digests().any(|candidate| candidate == *digest)
    }

    fn all_digests(&self) -> impl Iterator<Item = Digest> {
        let retained = self.whole.values().chain(&self.pinned).copied();
        self.manifests().map(|manifest| manifest.digest).chain(self.registry_digests()).chain(retained)
    }

    /// Returns whether one of the image's tags has `digest` as its top-level manifest or index.
    fn has_top_digest(&self, digest: &Digest) -> bool {
        self.whole.values().any(|candidate| candidate == digest)
    }

    /// Returns when the canonical `tag` was assigned to the image.
    pub fn tagged_at(&self, tag: &str) -> i64 {
        self.tag_times.get(tag).copied().unwrap_or(self.tagged)
    }

    /// Removes the canonical `tag`. Returns whether the image had it.
    fn drop_tag(&mut self, tag: &str) -> bool {
        self.tag_times.remove(tag);
        self.pulled_tags.remove(tag);
        self.deployer_tags.remove(tag);
        self.whole.remove(tag);
        self.tags.remove(tag)
    }

    fn has_repository(&self, reference: &Reference) -> bool {
        let prefix = format!("{}:", reference.name());
        self.tags.iter().any(|tag| tag.starts_with(&prefix))
    }
}
