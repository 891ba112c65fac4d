//! What a volume move leaves on disk. Every operation can be repeated after a crash.
//!
//! - On the source, `<NAME>/fence` is a symlink to the ID of the move, and keeps containers from mounting the volume.
//!   A symlink needs no data block, so a volume can be moved off a full disk.
//! - `<NAME>/handover` is a symlink to the ID of the target, from the release until the copy is used again.
//! - On the target, `.incoming-<MOVE>/<NAME>` is the copy, and `.incoming-<MOVE>/.verified` has the volumes' labels.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use model::{MoveId, MovePhase, NodeId, VolumeMove, VolumeSpec};
use sys::fs::{Durability, write_atomic};

use super::Volumes;
use super::identity::{id_file, read_id, write_id};
use crate::error::{Error, Result};
use crate::layout::{ARRIVED, DATA, HANDOVER, SNAPSHOTS, make_dir, remove_tree, sync_dir, write_marker};
use crate::record::VolumeRecord;

const INCOMING_PREFIX: &str = ".incoming-";
const VERIFIED: &str = ".verified";
/// Marks an incoming copy for which the source may have given up its own.
const COMMITTED: &str = ".committed";

/// The labels of each volume, by name.
type Labels = BTreeMap<String, BTreeMap<String, String>>;

/// Returns whether the entry with this name in a volume's directory is copied to the target.
pub fn is_moved_with_volume(name: &[u8]) -> bool {
    name == DATA.as_bytes() || name == SNAPSHOTS.as_bytes()
}

impl Volumes {
    /// Returns the directory that holds a volume's files, identity and snapshots.
    pub fn home(&self, name: &str) -> PathBuf {
        self.root.join(name)
    }

    pub(super) fn fence_path(&self, name: &str) -> PathBuf {
        self.home(name).join("fence")
    }

    /// Returns the move for which no container may mount a volume.
    pub fn fenced_by(&self, name: &str) -> Option<MoveId> {
        fs::read_link(self.fence_path(name)).ok()?.to_str()?.parse().ok()
    }

    /// Checks that a volume may be changed.
    ///
    /// # Errors
    /// Returns [`Error::VolumeMoving`].
    pub fn check_not_fenced(&self, name: &str) -> Result<()> {
        self.fenced_by(name).map_or(Ok(()), |_| Err(Error::VolumeMoving(name.into())))
    }

    /// Returns the volumes that this node has released and not used since, each with the target of its move.
    pub fn handovers(&self) -> BTreeMap<String, NodeId> {
        let ids = self.ids();
        let with_target = |name: String| {
            let target: NodeId = fs::read_link(self.home(&name).join(HANDOVER)).ok()?.to_str()?.parse().ok()?;
            Some((name, target))
        };
        self.node_local_names().into_iter().filter(|name| !ids.contains_key(name)).filter_map(with_target).collect()
    }

    /// Stops reporting that another node has all of a volume's data. Call it before the copy can change.
    pub(super) fn clear_handover(&self, name: &str) -> Result<()> {
        let path = self.home(name).join(HANDOVER);
        // On a read-only filesystem, even the removal of a missing file fails.
        if fs::symlink_metadata(&path).is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
            return Ok(());
        }
        sys::fs::remove_synced(&path).map_err(Error::io("remove", &path))
    }

    /// Returns whether a service's volume has moved here, and no container of the service protects it yet.
    pub fn awaits_task(&self, name: &str) -> bool {
        self.home(name).join(ARRIVED).exists()
    }

    pub(super) fn clear_arrival(&self, name: &str) {
        // The marker only keeps the volume from being pruned.
        let _ = fs::remove_file(self.home(name).join(ARRIVED));
    }

    /// Keeps containers from mounting a volume, also after a reboot. Does nothing if `is_current` says that the move
    /// has gone on meanwhile.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn fence(&self, name: &str, id: MoveId, is_current: impl FnOnce() -> bool) -> Result<()> {
        let lock = self.volume_locks.get(name.to_owned());
        let path = self.fence_path(name);
        let (_not_populated, not_updated) = (lock.lock(), self.incoming.lock());
        if is_current() && self.fenced_by(name) != Some(id) {
            std::os::unix::fs::symlink(id.to_string(), &path).map_err(Error::io("create", &path))?;
        }
        drop(not_updated);
        sync_dir(&self.home(name))
    }

    /// Reserves the names of the volumes that move to `node`, and removes the fences that `moves` no longer need.
    pub fn set_moves(&self, node: NodeId, moves: &[VolumeMove]) {
        let names = self.node_local_names();
        let mut incoming = self.incoming.lock();
        *incoming = moves.iter().filter(|it| it.target == node).flat_map(|it| it.volumes.keys().cloned()).collect();
        for moving in moves.iter().filter(|it| it.target == node && it.phase >= MovePhase::Releasing) {
            // The move itself does not depend on the marker.
            let _ = fs::write(self.incoming_root(moving.id).join(COMMITTED), "");
        }

        let is_needed = |id| moves.iter().any(|it| it.id == id && it.phase > MovePhase::Copying);
        for name in names.iter().filter(|name| self.fenced_by(name).is_some_and(|id| !is_needed(id))) {
            let path = self.fence_path(name);
            if let Err(error) = fs::remove_file(&path).map_err(Error::io("remove", &path)) {
                tracing::error!(volume = name, %error, "failed to make a volume usable again after a move");
            }
        }
    }

    /// Removes the identity from the source's copies, so that no task accepts them as its data.
    ///
    /// # Errors
    /// Returns [`Error::Volume`], and changes nothing, if a copy may have been written to since it was verified.
    /// Otherwise returns [`Error::Io`].
    pub fn release(&self, moving: &VolumeMove) -> Result<()> {
        // If a copy is gone, the target has the only one.
        let names = Vec::from_iter(moving.volumes.keys().filter(|name| self.mountpoint(name).exists()));
        let not_updated = self.incoming.lock();
        if let Some(name) = names.iter().find(|name| self.fenced_by(name) != Some(moving.id)) {
            let reason = "it may have changed since its copy was verified; run the command again".into();
            return Err(Error::Volume { name: (*name).clone(), reason });
        }

        for path in names.iter().map(|name| id_file(&self.mountpoint(name))).filter(|path| path.exists()) {
            fs::remove_file(&path).map_err(Error::io("remove", &path))?;
        }

        for name in &names {
            // The move itself does not depend on the marker.
            if let Err(error) = write_marker(&self.home(name), HANDOVER, &moving.target.to_string()) {
                tracing::warn!(volume = %name, %error, "failed to record where a volume has moved");
            }
        }

        drop(not_updated);
        self.ids.lock().retain(|name, _| !moving.volumes.contains_key(name));
        names.iter().try_for_each(|name| sync_dir(&self.home(name)))
    }

    /// Gives the source's released copies identities that supersede those of the lost target's copies.
    ///
    /// # Errors
    /// Returns [`Error::Volume`], and changes nothing, if a copy is gone or has not stayed fenced. Otherwise returns
    /// [`Error::Io`].
    pub fn take_back(&self, moving: &VolumeMove) -> Result<()> {
        let claims = moving.next_identities();
        claims.keys().try_for_each(|name| self.check_disk(name))?;

        let not_updated = self.incoming.lock();
        let is_intact = |name: &str| self.mountpoint(name).is_dir() && self.fenced_by(name) == Some(moving.id);
        if let Some(name) = claims.keys().find(|name| !is_intact(name)) {
            let reason = "its old copy is gone or may have changed; bring the target of the move back".into();
            return Err(Error::Volume { name: name.clone(), reason });
        }

        claims.keys().try_for_each(|name| self.clear_handover(name))?;
        for (name, id) in claims.iter().filter_map(|(name, id)| Some((name, (*id)?))) {
            write_id(&self.mountpoint(name), id)?;
        }

        drop(not_updated);
        self.verify(&claims)
    }

    /// Gives the files of a moved copy to the new volume `kept_name`. The caller updates the records of both.
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if the name is taken, or [`Error::Io`].
    pub fn keep_as(&self, name: &str, kept_name: &str) -> Result<()> {
        // A source that was lost during the move still has an identity.
        let path = id_file(&self.mountpoint(name));
        sys::fs::remove_synced(&path).map_err(Error::io("remove", &path))?;
        self.ids.lock().remove(name);
        self.clear_handover(name)?;

        self.install(VolumeRecord::new(kept_name, VolumeSpec::default()), &self.home(name))
    }

    fn incoming_root(&self, id: MoveId) -> PathBuf {
        self.root.join(format!("{INCOMING_PREFIX}{id}"))
    }

    /// Returns the directory for the target's copy of a volume, and creates it if necessary.
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if this node has a volume with that name, [`Error::Name`] or [`Error::Io`].
    pub fn incoming_dir(&self, id: MoveId, name: &str) -> Result<PathBuf> {
        Self::check(name, &VolumeSpec::default())?;
        if self.get(name).is_some() {
            let reason = format!("the target already has a volume with this name; run `orca volume rm {name}` there");
            return Err(Error::Volume { name: name.into(), reason });
        }
        if self.has_own_disk(name)? {
            let reason = format!(
                "a move cannot fill the disk that is mounted for it; unmount the disk, or use \
                 `orca volume export -o FILE {name}` and `orca volume import {name} FILE`"
            );
            return Err(Error::Volume { name: name.into(), reason });
        }

        let dir = self.incoming_root(id).join(name);
        make_dir(&dir).map(|()| dir)
    }

    /// Writes everything that [`activate`](Self::activate) needs, so that it works even if the disk fills up.
    ///
    /// # Errors
    /// Returns [`Error::Volume`] if the source has sent anything but a volume, [`Error::Damaged`] or [`Error::Io`].
    pub fn mark_verified(&self, moving: &VolumeMove, labels: &[u8]) -> Result<()> {
        let path = self.incoming_root(moving.id).join(VERIFIED);
        parse_labels(&path, labels)?;
        for (name, id) in &moving.volumes {
            let dir = path.with_file_name(name);
            // A symlink in place of `_data` would give containers any directory of this host.
            let is_valid = |entry: fs::DirEntry| {
                is_moved_with_volume(entry.file_name().as_encoded_bytes())
                    && entry.file_type().is_ok_and(|it| it.is_dir())
            };
            let mut entries = fs::read_dir(&dir).map_err(Error::io("read", &dir))?;
            if !entries.all(|entry| entry.is_ok_and(is_valid)) || !dir.join(DATA).exists() {
                let reason = "the source has not sent a data directory, or its `_data` is a symlink".into();
                return Err(Error::Volume { name: name.clone(), reason });
            }

            if let Some(id) = id {
                fs::write(dir.join(ARRIVED), "").map_err(Error::io("write to", &dir))?;
                write_id(&dir.join(DATA), *id)?;
            }
        }
        write_atomic(&path, labels, 0o600, Durability::Synced).map_err(Error::io("write", &path))
    }

    /// Turns the target's verified copies into volumes. The caller saves their records.
    ///
    /// # Errors
    /// Fails if a copy is missing, or if another volume has taken its name.
    pub fn activate(&self, moving: &VolumeMove) -> Result<()> {
        let path = self.incoming_root(moving.id).join(VERIFIED);
        // Managers that were restored from a backup may repeat a move that has completed.
        if !path.exists() && moving.volumes.keys().all(|name| self.get(name).is_some()) {
            return self.verify(&moving.volumes);
        }

        let mut labels = parse_labels(&path, &fs::read(&path).map_err(Error::io("read", &path))?)?;
        for (name, id) in &moving.volumes {
            let spec = VolumeSpec { labels: labels.remove(name).unwrap_or_default(), ..VolumeSpec::default() };
            let record = VolumeRecord::new(name, spec);
            let dir = path.with_file_name(name);
            if dir.exists() {
                // The managers choose a new identity if the source was removed.
                if let Some(id) = id.filter(|id| read_id(&dir.join(DATA)) != Some(*id)) {
                    write_id(&dir.join(DATA), id)?;
                }
                self.install(record, &dir)?;
            } else if self.mountpoint(name).exists() {
                // After `Returning`, the step is repeated with a later generation.
                let data = self.mountpoint(name);
                if let Some(id) = id.filter(|id| read_id(&data).is_some_and(|own| id.supersedes(own))) {
                    write_id(&data, id)?;
                }
                self.records.lock().insert(name.clone(), record);
            } else {
                return Err(Error::NoSuchVolume(name.clone()));
            }
        }
        self.verify(&moving.volumes)
    }

    /// Preserves the verified copies of a volume that were never activated. Returns the names of the new volumes,
    /// whose records the caller saves.
    ///
    /// # Errors
    /// Returns [`Error::Name`] or [`Error::Io`].
    pub fn preserve_incoming(&self, name: &str, reason: MoveId) -> Result<Vec<String>> {
        Self::check(name, &VolumeSpec::default())?;

        let mut names = Vec::new();
        for entry in fs::read_dir(&self.root).into_iter().flatten().flatten() {
            let is_incoming = entry.file_name().to_string_lossy().starts_with(INCOMING_PREFIX);
            let dir = entry.path().join(name);
            if is_incoming && entry.path().join(COMMITTED).exists() && dir.is_dir() {
                names.push(self.install_preserved(name, VolumeSpec::default(), &dir, reason.bits())?);
            }
        }
        Ok(names)
    }

    /// Deletes the target's copies, except those of the moves for which `is_needed` is true, and any that may be the
    /// last copy.
    ///
    /// # Errors
    /// Returns [`Error::Io`].
    pub fn discard_incoming(&self, is_needed: impl Fn(MoveId) -> bool) -> Result<()> {
        let id = |entry: &fs::DirEntry| entry.file_name().to_str()?.strip_prefix(INCOMING_PREFIX)?.parse().ok();
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten();
        for entry in entries.filter(|entry| id(entry).is_some_and(|id| !is_needed(id))) {
            let path = entry.path();
            let has_volumes = fs::read_dir(&path).into_iter().flatten().flatten().any(|it| it.path().is_dir());
            if has_volumes && path.join(COMMITTED).exists() {
                tracing::warn!(path = %path.display(), "keeping the verified copy of an unfinished volume move; delete it if another node has the volume");
            } else {
                remove_tree(&path)?;
            }
        }
        Ok(())
    }
}

fn parse_labels(path: &std::path::Path, json: &[u8]) -> Result<Labels> {
    serde_json::from_slice(json).map_err(|error| Error::Damaged { path: path.into(), reason: error.to_string() })
}

#[cfg(test)]
mod tests {
    use model::{Timestamp, VolumeId};

    use super::*;

    /// Opens the volumes as a daemon does that has lost its latest database writes.
    fn restart(dir: &tempfile::TempDir) -> Volumes {
        let volumes = Volumes::new(dir.path().join("volumes"), dir.path().join("mounts"), BTreeMap::new());
        volumes.rediscover();
        volumes
    }

    fn moving() -> VolumeMove {
        VolumeMove {
            id: MoveId::from_random(1),
            source: NodeId::from_random(1),
            target: NodeId::from_random(2),
            volumes: [("data".to_owned(), Some(VolumeId::from_random(9)))].into(),
            images: Default::default(),
            confined_stacks: Default::default(),
            bind_sources: Default::default(),
            host_ports: Vec::new(),
            standby: None,
            promotion: None,
            phase: MovePhase::Verifying,
            step: 2,
            error: String::new(),
        }
    }

    #[test]
    fn source_gives_up_only_a_copy_that_stayed_fenced() {
        let dir = tempfile::tempdir().unwrap();
        let moving = moving();
        let volumes = restart(&dir);
        volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        write_id(&volumes.local_data("data").unwrap(), VolumeId::from_random(9)).unwrap();
        volumes.fence("data", moving.id, || true).unwrap();
        assert!(matches!(restart(&dir).source("data", "task"), Err(Error::VolumeMoving(_))));

        volumes.set_moves(moving.source, &[moving.next(MovePhase::Copying)]);
        volumes.source("data", "task").unwrap();
        assert!(volumes.release(&moving).is_err());
        assert!(volumes.verify(&moving.volumes).is_ok());

        volumes.fence("data", moving.id, || true).unwrap();
        (0..2).for_each(|_| restart(&dir).release(&moving).unwrap());
        assert!(volumes.verify(&moving.volumes).is_err());
    }

    #[test]
    fn source_takes_back_only_a_copy_that_stayed_fenced() {
        let dir = tempfile::tempdir().unwrap();
        let moving = moving();
        let volumes = restart(&dir);
        volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        fs::write(volumes.local_data("data").unwrap().join("file"), "").unwrap();
        assert!(volumes.take_back(&moving).is_err());
        assert_eq!(volumes.reload_id("data"), None);

        volumes.fence("data", moving.id, || true).unwrap();
        (0..2).for_each(|_| restart(&dir).take_back(&moving).unwrap());
        assert!(volumes.reload_id("data").unwrap().supersedes(VolumeId::from_random(9)));

        remove_tree(&volumes.mountpoint("data")).unwrap();
        assert!(volumes.take_back(&moving).is_err());
    }

    /// Returns the volumes of a source that has released `data`.
    fn released(dir: &tempfile::TempDir) -> Volumes {
        let volumes = restart(dir);
        volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        fs::write(volumes.local_data("data").unwrap().join("file"), "").unwrap();
        volumes.fence("data", moving().id, || true).unwrap();
        assert!(volumes.handovers().is_empty());

        volumes.release(&moving()).unwrap();
        volumes
    }

    #[test]
    fn source_reports_a_handover_until_its_copy_is_used() {
        let dir = tempfile::tempdir().unwrap();
        released(&dir).set_moves(moving().source, &[]);
        assert_eq!(restart(&dir).handovers()["data"], moving().target);
        let refusal = restart(&dir).verify(&moving().volumes).unwrap_err().to_string();
        assert!(refusal.contains("handed it over"), "{refusal}");

        restart(&dir).source("data", "container").unwrap();
        assert!(restart(&dir).handovers().is_empty());
    }

    #[test]
    fn handover_ends_for_good_when_the_copy_is_taken_back() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = released(&dir);
        volumes.take_back(&moving()).unwrap();

        volumes.remove_id("data", volumes.ids()["data"]).unwrap();
        assert!(volumes.handovers().is_empty());
    }

    #[test]
    fn lost_target_preserves_its_verified_copy() {
        let dir = tempfile::tempdir().unwrap();
        let moving = moving();
        let volumes = restart(&dir);
        make_dir(&volumes.incoming_dir(moving.id, "data").unwrap().join(DATA).join("rows")).unwrap();
        volumes.mark_verified(&moving, b"{}").unwrap();
        volumes.set_moves(moving.target, &[moving.next(MovePhase::Releasing)]);

        let preserved = volumes.preserve_incoming("data", MoveId::from_random(2)).unwrap();
        volumes.discard_incoming(|_| false).unwrap();
        assert!(volumes.local_data(&preserved[0]).unwrap().join("rows").exists());
        assert_eq!(volumes.reload_id(&preserved[0]), None);
        assert!(!volumes.incoming_root(moving.id).exists());
    }

    #[test]
    fn source_keeps_the_original_of_an_incomplete_copy() {
        assert_eq!(moving().kept_name("data"), None);
        let moving = VolumeMove { error: "the copy lacks a file".into(), ..moving() };
        let kept = moving.kept_name("data").unwrap();

        let dir = tempfile::tempdir().unwrap();
        let volumes = restart(&dir);
        volumes.create(Some("data".into()), VolumeSpec::default(), Timestamp(1)).unwrap();
        fs::write(volumes.local_data("data").unwrap().join("file"), "").unwrap();
        volumes.fence("data", moving.id, || true).unwrap();
        volumes.keep_as("data", &kept).unwrap();

        let volumes = restart(&dir);
        volumes.set_moves(moving.source, &[]);
        assert!(volumes.get("data").is_none());
        assert!(volumes.local_data(&kept).unwrap().join("file").exists());
    }

    #[test]
    fn target_activates_only_a_verified_directory() {
        let dir = tempfile::tempdir().unwrap();
        let moving = moving();
        let labels = br#"{"data":{"tier":"db"}}"#;
        let data = restart(&dir).incoming_dir(moving.id, "data").unwrap().join(DATA);
        std::os::unix::fs::symlink("/", &data).unwrap();
        assert!(restart(&dir).mark_verified(&moving, labels).is_err());
        assert!(restart(&dir).activate(&moving).is_err());

        fs::remove_file(&data).and_then(|()| fs::create_dir(&data)).unwrap();
        restart(&dir).mark_verified(&moving, labels).unwrap();
        assert!(restart(&dir).ids().is_empty());
        restart(&dir).set_moves(moving.target, &[moving.next(MovePhase::Releasing)]);
        restart(&dir).discard_incoming(|_| false).unwrap();

        for _ in 0..2 {
            let volumes = restart(&dir);
            volumes.activate(&moving).unwrap();
            assert_eq!(volumes.get("data").unwrap().spec.labels["tier"], "db");
        }

        let moving = VolumeMove { volumes: moving.next_identities(), ..moving.clone() };
        restart(&dir).activate(&moving).unwrap();
        assert_eq!(restart(&dir).reload_id("data"), moving.volumes["data"]);

        restart(&dir).discard_incoming(|_| false).unwrap();
        assert!(!restart(&dir).incoming_root(moving.id).exists());
        assert!(restart(&dir).awaits_task("data"));
        restart(&dir).activate(&moving).unwrap();
    }
}
