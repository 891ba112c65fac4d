//! The standby copies that this node holds. Every operation can be repeated after a crash.
//!
//! Each volume has two trees, `.standby-<ID>/{a,b}/<NAME>/_data`. `state.json` says which of them is complete. A
//! transfer writes only to the others, the spares, and then replaces that file, which switches all volumes together.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use model::{MoveId, StandbyId, Timestamp, VolumeClaims, VolumeSpec};
use serde::{Deserialize, Serialize};
use sys::fs::{Durability, write_atomic};

use super::Volumes;
use super::identity::write_id;
use super::survival::Departure;
use crate::error::{Error, Result};
use crate::exact::{Fingerprint, listing_digest};
use crate::layout::{
    ARRIVED, DATA, REMOVED_PREFIX, has_marker, is_blank, make_dir, remove_tree, sync_dir, write_marker,
};
use crate::record::VolumeRecord;

const PREFIX: &str = ".standby-";
const STATE: &str = "state.json";
/// A symlink to the ID of the move that has made a standby copy this volume.
const PROMOTED: &str = "promoted";

/// The result of the last complete transfer.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StandbyState {
    pub as_of: Timestamp,
    pub bytes: u64,
    pub pause: Duration,
    /// Whether a later capture had no files at all, so that this copy may be the last.
    pub is_source_emptied: bool,
    pub volumes: BTreeMap<String, StandbyVolume>,
}

/// One volume of a complete copy.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct StandbyVolume {
    /// Whether the complete tree is the one under `b`.
    pub is_second: bool,
    pub labels: BTreeMap<String, String>,
    /// What the transfer has left out.
    pub omissions: Option<String>,
    /// The [`listing_digest`] of the tree as the transfer left it.
    pub listing: Option<Fingerprint>,
}

/// One standby copy on disk. The caller must ensure that it has one user at a time.
pub struct StandbyFiles<'a> {
    volumes: &'a Volumes,
    id: StandbyId,
    state: StandbyState,
}

impl Volumes {
    fn standby_root(&self, id: StandbyId) -> PathBuf {
        self.root.join(format!("{PREFIX}{id}"))
    }

    /// Returns the standby copies of which this node has any files.
    pub fn standby_ids(&self) -> Vec<StandbyId> {
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.strip_prefix(PREFIX)?.parse().ok()).collect()
    }

    /// Opens a standby copy, which is empty if no transfer has completed.
    ///
    /// # Errors
    /// Returns [`Error::Damaged`] or [`Error::Io`].
    pub fn standby(&self, id: StandbyId) -> Result<StandbyFiles<'_>> {
        let path = self.standby_root(id).join(STATE);
        let state = match fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => StandbyState::default(),
            read => {
                let json = read.map_err(Error::io("read", &path))?;
                // After an interrupted commit, a power cut could still bring back the state that names the spares.
                sync_dir(&self.standby_root(id))?;
                serde_json::from_slice(&json).map_err(|error| Error::Damaged { path, reason: error.to_string() })?
            }
        };
        Ok(StandbyFiles { volumes: self, id, state })
    }

    /// Deletes a standby copy. No crash leaves a part of it that counts as complete.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn discard_standby(&self, id: StandbyId) -> Result<()> {
        let root = self.standby_root(id);
        let trash = self.root.join(format!("{REMOVED_PREFIX}{id}"));
        remove_tree(&trash)?;
        if root.exists() {
            sys::fs::rename_synced(&root, &trash).map_err(Error::io("remove", &root))?;
        }
        remove_tree(&trash)
    }

    /// Returns whether the move `id` has made a standby copy the volume `name`.
    pub fn is_promoted(&self, name: &str, id: MoveId) -> bool {
        has_marker(&self.home(name), PROMOTED, &id.to_string())
    }
}

impl StandbyFiles<'_> {
    /// Returns the result of the last transfer. It also lists the volumes that were promoted or preserved since.
    pub fn state(&self) -> &StandbyState {
        &self.state
    }

    fn tree(&self, name: &str, is_second: bool) -> PathBuf {
        self.volumes.standby_root(self.id).join(if is_second { "b" } else { "a" }).join(name)
    }

    /// Returns the directory with the files of one of a volume's trees.
    pub fn data(&self, name: &str, is_second: bool) -> PathBuf {
        self.tree(name, is_second).join(DATA)
    }

    /// Returns the complete tree of a volume.
    pub fn complete(&self, name: &str) -> Option<PathBuf> {
        let tree = self.tree(name, self.state.volumes.get(name)?.is_second);
        // A tree that cannot be examined must not be deleted as incomplete.
        tree.join(DATA).try_exists().unwrap_or(true).then_some(tree)
    }

    /// Returns the volumes that have a complete tree.
    pub fn names(&self) -> BTreeSet<String> {
        self.state.volumes.keys().filter(|name| self.complete(name).is_some()).cloned().collect()
    }

    /// Describes the first complete tree that is no longer as its transfer left it. Reads the metadata of every file.
    pub fn damage(&self) -> Option<String> {
        let (name, _) = self.state.volumes.iter().find(|(name, volume)| {
            let recorded = self.complete(name).zip(volume.listing);
            recorded.is_some_and(|(tree, listing)| listing_digest(&tree.join(DATA)) != Some(listing))
        })?;
        Some(format!("the standby copy of {name} is damaged: files have changed on its node, or are unreadable"))
    }

    fn is_spare_second(&self, name: &str) -> bool {
        self.state.volumes.get(name).is_some_and(|volume| !volume.is_second)
    }

    /// Creates the spare tree of a volume if necessary, and returns whether it is the second.
    ///
    /// # Errors
    /// Returns [`Error::Name`] or [`Error::Io`].
    pub fn create_spare(&self, name: &str) -> Result<bool> {
        Volumes::check(name, &VolumeSpec::default())?;
        let is_second = self.is_spare_second(name);
        make_dir(&self.data(name, is_second)).map(|()| is_second)
    }

    /// Deletes the spare trees of the volumes for which `is_unwanted` is true.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn remove_spares(&self, is_unwanted: impl Fn(&str) -> bool) -> Result<()> {
        for is_second in [false, true] {
            for entry in fs::read_dir(self.tree("", is_second)).into_iter().flatten().flatten() {
                let name = entry.file_name().to_string_lossy().into_owned();
                if is_unwanted(&name) && self.state.volumes.get(&name).is_none_or(|it| it.is_second != is_second) {
                    remove_tree(&entry.path())?;
                }
            }
        }
        Ok(())
    }

    /// Makes the trees that `next` names the complete copy. They must have been flushed.
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if that would replace a copy that has files by one that has none, or [`Error::Io`].
    pub fn commit(&mut self, next: StandbyState) -> Result<()> {
        let is_empty = next.volumes.iter().all(|(name, volume)| is_blank(&self.data(name, volume.is_second)));
        let has_files = |name: &&String| self.complete(name).is_some_and(|tree| !is_blank(&tree.join(DATA)));
        let lost = next.volumes.keys().find(has_files).filter(|_| is_empty);
        if let Some(name) = lost {
            self.save(StandbyState { is_source_emptied: true, ..self.state.clone() })?;
            let reason = "all of its files are gone on the source, so the standby keeps its last copy; if that is \
                          intended, create any file in the volume";
            return Err(Error::Volume { name: name.clone(), reason: reason.into() });
        }
        self.save(next)
    }

    fn save(&mut self, next: StandbyState) -> Result<()> {
        let path = self.volumes.standby_root(self.id).join(STATE);
        let json = serde_json::to_vec(&next).map_err(Error::io("write", &path))?;
        write_atomic(&path, &json, 0o600, Durability::Synced).map_err(Error::io("write", &path))?;
        self.state = next;
        Ok(())
    }

    /// Gives the spare tree of a volume to a move that has no files yet, and returns the move's directory.
    ///
    /// # Errors
    /// Fails like [`Volumes::incoming_dir`].
    pub fn give_spare(&self, name: &str, id: MoveId) -> Result<PathBuf> {
        let dir = self.volumes.incoming_dir(id, name)?;
        let spare = self.data(name, self.is_spare_second(name));
        if spare.exists() && !dir.join(DATA).exists() {
            sys::fs::rename(&spare, dir.join(DATA)).map_err(Error::io("rename", &spare))?;
        }
        Ok(dir)
    }

    fn spec(&self, name: &str) -> Option<VolumeSpec> {
        Some(VolumeSpec { labels: self.state.volumes.get(name)?.labels.clone(), ..VolumeSpec::default() })
    }

    /// Turns the complete trees into volumes with the identities in `claims`. The caller frees their names before, and
    /// saves their records afterwards.
    ///
    /// # Errors
    /// Fails if a tree is missing, if a name is taken, or with [`Error::Io`].
    pub fn promote(&self, id: MoveId, claims: &VolumeClaims) -> Result<()> {
        for (name, identity) in claims {
            let record = self.spec(name).map(|spec| VolumeRecord::new(name, spec));
            if self.volumes.is_promoted(name, id) {
                // A crash may have lost the record.
                self.volumes.records.lock().extend(record.map(|record| (name.clone(), record)));
                continue;
            }

            let (tree, record) = self.complete(name).zip(record).ok_or_else(|| Error::NoSuchVolume(name.clone()))?;
            if let Some(identity) = identity {
                fs::write(tree.join(ARRIVED), "").map_err(Error::io("write to", &tree))?;
                write_id(&tree.join(DATA), *identity)?;
            }
            write_marker(&tree, PROMOTED, &id.to_string())?;
            self.volumes.install(record, &tree)?;
        }

        sync_dir(&self.volumes.root)?;
        self.volumes.verify(claims)
    }

    /// Turns the complete tree of a volume into a volume with that name and no identity. The caller saves the record.
    ///
    /// # Errors
    /// Fails if the tree is missing, if the name is taken, or with [`Error::Io`].
    pub fn keep(&self, name: &str, departure: Departure) -> Result<()> {
        let (tree, spec) = self.complete(name).zip(self.spec(name)).ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        departure.mark(&tree, self.state.as_of)?;
        self.volumes.install(VolumeRecord::new(name, spec), &tree)
    }

    /// Turns the complete tree of a volume into a volume with another name, which it returns. The caller saves the
    /// record.
    ///
    /// # Errors
    /// Returns [`Error::NoSuchVolume`] or [`Error::Io`].
    pub fn preserve(&self, name: &str) -> Result<String> {
        let (tree, spec) = self.complete(name).zip(self.spec(name)).ok_or_else(|| Error::NoSuchVolume(name.into()))?;
        self.volumes.install_preserved(name, spec, &tree, self.id.bits())
    }
}
