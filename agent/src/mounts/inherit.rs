//! Passes the files of a replica's anonymous volume on to the mount that takes its place.
//!
//! An empty local volume gets a copy. The task fails if any other mount would hide the files by accident.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use image::MergedRoot;
use model::{Mount, MountSource};
use sys::fs::{Durability, remove_synced, write_atomic};
use volume::{VolumeOwner, Volumes};

use super::VolumeCopy;
use super::populate::{fill, is_empty};
use crate::record::TaskRef;
use crate::{Error, Result};

/// Marks an anonymous volume whose slot has started on another mount, until the slot returns to it. It is empty, or
/// has the name of the volume to which a copy has begun.
const SUPERSEDED: &str = "superseded";

/// A mount at the path where the slot last had an anonymous volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inheritance {
    pub mount: Mount,
    anonymous: String,
}

/// Returns what `mount` takes over in the main container of `task`, or in its init step or sidecar `member`.
pub fn inheritance(volumes: &Volumes, task: TaskRef, member: Option<&str>, mount: &Mount) -> Option<Inheritance> {
    let is_anonymous = match &mount.source {
        MountSource::Volume { name: Some(name), .. } => volumes.get(name)?.anonymous,
        MountSource::Volume { name: None, .. } => true,
        _ => false,
    };
    if !task.is_replica || is_anonymous {
        return None;
    }

    let owner = VolumeOwner { member: member.map(str::to_owned), ..task.volume_owner(&mount.target) };
    let anonymous = volumes.find_reusable(&owner, 0, &BTreeSet::new())?;
    let is_current = volumes.directory(&anonymous)?.is_dir() && superseded(volumes, &anonymous).as_deref() != Some("");
    is_current.then(|| Inheritance { mount: mount.clone(), anonymous })
}

/// Returns the volume that must get a copy of the anonymous one, if any.
///
/// # Errors
/// Returns [`Error::HiddenData`] if the mount can neither take the files, nor shows that the user has dealt with
/// them: with `nocopy`, or with a host directory that is not empty.
pub fn check_inheritance<'a>(volumes: &Volumes, inheritance: &'a Inheritance) -> Result<Option<&'a str>> {
    let Inheritance { mount, anonymous } = inheritance;
    let refuse = |mount_name: String, remedy| {
        let target = mount.target.clone();
        Err(Error::HiddenData { mount: mount_name, target, anonymous: anonymous.clone(), remedy })
    };
    if is_empty(&volumes.mountpoint(anonymous)) {
        return Ok(None);
    }

    let (name, subpath) = match &mount.source {
        MountSource::Volume { name: Some(name), no_copy: false, subpath, .. } => (name, subpath),
        MountSource::Bind { path, .. } if !has_files(Path::new(path)) => {
            let remedy = "copy them into the directory first, or mount a new named volume, which Orca fills";
            return refuse(format!("the empty directory {path}"), remedy);
        }
        _ => return Ok(None),
    };

    let is_plain = volumes.get(name).is_some_and(|volume| volume.spec.is_plain());
    if !is_plain || subpath.is_some() || mount.read_only {
        let remedy = "Orca fills only a writable local volume without options or a subpath. Copy the files \
                      yourself, and mount it with `nocopy`";
        return refuse(format!("volume {name}"), remedy);
    }

    let has_begun = superseded(volumes, anonymous).as_ref() == Some(name);
    if !has_begun && has_files(&volumes.mountpoint(name)) {
        let remedy = "it has other files already. If those are the right ones, mount it with `nocopy`. Otherwise \
                      mount a new volume, and Orca copies the replica's files there";
        return refuse(format!("volume {name}"), remedy);
    }
    Ok(Some(name))
}

/// Copies the anonymous volume if the mount needs that, and marks it as superseded. It must have no writer, and
/// keeps its files. Another call resumes an interrupted one.
///
/// # Errors
/// See [`check_inheritance`]. Also fails if a disk is missing, or the files cannot be copied.
pub fn inherit(volumes: &Volumes, inheritance: &Inheritance, consumer: &str) -> Result<()> {
    let anonymous = &inheritance.anonymous;
    let marker = volumes.home(anonymous).join(SUPERSEDED);
    volumes.check_disk(anonymous)?;

    if let Some(named) = check_inheritance(volumes, inheritance)? {
        let files = MergedRoot::new(vec![volumes.mountpoint(anonymous)]);
        let copy = VolumeCopy { volume: named, target: "/", subpath: None, durability: Durability::Synced };
        volumes.with_source(named, consumer, |data, staging| {
            // Another replica may have filled the volume before this one got its lock.
            check_inheritance(volumes, inheritance)?;
            write_marker(&marker, named)?;
            fill(volumes, copy, &files, data, staging)
        })?;
    }
    write_marker(&marker, "")
}

/// Returns a path at which the slot has files in an anonymous volume, and where `is_mounted` says that its next
/// container has nothing.
pub fn abandoned_path(
    volumes: &Volumes,
    task: TaskRef,
    member: Option<&str>,
    is_mounted: impl Fn(&str) -> bool,
) -> Option<String> {
    volumes.list().into_iter().find_map(|volume| {
        let owner = volume.owner?;
        let is_own = (owner.service, owner.slot, owner.member.as_deref()) == (task.service, task.slot, member);
        let is_left = is_own && !is_mounted(&owner.target) && superseded(volumes, &volume.name).is_none();
        (is_left && has_files(&volumes.mountpoint(&volume.name))).then_some(owner.target)
    })
}

/// Records that a replica starts on the anonymous volume `name`, which so holds its current data again.
///
/// # Errors
/// Returns [`Error::Io`].
pub fn mark_current(volumes: &Volumes, name: &str) -> Result<()> {
    let marker = volumes.home(name).join(SUPERSEDED);
    if !marker.exists() {
        return Ok(());
    }
    remove_synced(&marker).map_err(Error::io("remove", &marker))
}

fn superseded(volumes: &Volumes, anonymous: &str) -> Option<String> {
    fs::read_to_string(volumes.home(anonymous).join(SUPERSEDED)).ok()
}

fn has_files(directory: &Path) -> bool {
    directory.exists() && !is_empty(directory)
}

fn write_marker(path: &Path, content: &str) -> Result<()> {
    write_atomic(path, content.as_bytes(), 0o600, Durability::Synced).map_err(Error::io("write", path))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::{ServiceId, TaskId, Timestamp, VolumeSpec};

    use super::*;

    fn replica(slot: u32) -> TaskRef {
        TaskRef {
            task: TaskId::from_random(1),
            service: ServiceId::from_random(2),
            slot,
            spec_version: 1,
            volumes_since: None,
            is_replica: true,
            fence: None,
            has_own_endpoint: false,
        }
    }

    fn mount(no_copy: bool) -> Mount {
        let spec = VolumeSpec::default();
        let source = MountSource::Volume { name: Some("named".into()), no_copy, subpath: None, spec };
        Mount { target: "/data".into(), read_only: false, source }
    }

    /// Creates an empty named volume, and for each of two slots an anonymous one with a file that is named after it.
    fn volumes(dir: &Path) -> Volumes {
        let volumes = Volumes::new(dir.join("volumes"), dir.join("mounts"), BTreeMap::new());
        volumes.create(Some("named".into()), VolumeSpec::default(), Timestamp(1)).unwrap();

        for slot in [1, 2] {
            let name = volumes.create(None, VolumeSpec::default(), Timestamp(1)).unwrap().name;
            volumes.claim(replica(slot).volume_owner("/data"), &name).unwrap();
            fs::write(volumes.source(&name, "test").unwrap().join(slot.to_string()), "row").unwrap();
        }
        volumes
    }

    fn files(volumes: &Volumes, name: &str) -> Vec<String> {
        let entries = fs::read_dir(volumes.mountpoint(name)).unwrap();
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
    }

    fn start(volumes: &Volumes, slot: u32, mount: &Mount) -> Result<()> {
        inheritance(volumes, replica(slot), None, mount).map_or(Ok(()), |found| inherit(volumes, &found, "test"))
    }

    fn anonymous(volumes: &Volumes, slot: u32) -> String {
        volumes.find_reusable(&replica(slot).volume_owner("/data"), 0, &BTreeSet::new()).unwrap()
    }

    #[track_caller]
    fn assert_refused(result: Result<()>) {
        assert!(matches!(result, Err(Error::HiddenData { .. })), "{result:?}");
    }

    #[test]
    fn named_volume_is_filled_once() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = volumes(dir.path());
        start(&volumes, 1, &mount(false)).unwrap();
        assert_eq!(files(&volumes, "named"), ["1"]);
        assert_eq!(files(&volumes, &anonymous(&volumes, 1)), ["1"]);

        fs::remove_file(volumes.mountpoint("named").join("1")).unwrap();
        start(&volumes, 1, &mount(false)).unwrap();
        assert!(files(&volumes, "named").is_empty());
    }

    #[test]
    fn volume_with_the_files_of_another_replica_or_from_before_a_rollback_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = volumes(dir.path());
        start(&volumes, 1, &mount(false)).unwrap();
        assert_refused(start(&volumes, 2, &mount(false)));

        mark_current(&volumes, &anonymous(&volumes, 1)).unwrap();
        assert_refused(start(&volumes, 1, &mount(false)));
    }

    #[test]
    fn interrupted_copy_is_not_taken_for_other_files() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = volumes(dir.path());
        start(&volumes, 1, &mount(false)).unwrap();
        write_marker(&volumes.home(&anonymous(&volumes, 1)).join(SUPERSEDED), "named").unwrap();

        start(&volumes, 1, &mount(false)).unwrap();
        assert_eq!(inheritance(&volumes, replica(1), None, &mount(false)), None);
    }

    #[test]
    fn nocopy_gives_the_files_up_for_good() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = volumes(dir.path());
        fs::write(volumes.source("named", "test").unwrap().join("own"), "").unwrap();
        assert_refused(start(&volumes, 1, &mount(false)));

        start(&volumes, 1, &mount(true)).unwrap();
        start(&volumes, 1, &mount(false)).unwrap();
        assert_eq!(files(&volumes, "named"), ["own"]);
    }

    #[test]
    fn mounts_that_cannot_be_filled_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = volumes(dir.path());
        assert_refused(start(&volumes, 1, &Mount { read_only: true, ..mount(false) }));

        let host = dir.path().join("host");
        let source = MountSource::Bind {
            path: host.to_str().unwrap().into(),
            create: true,
            propagation: model::Propagation::Rprivate,
            recursive: model::Recursive::default(),
            relabel: None,
        };
        let bind = Mount { source, ..mount(false) };
        assert_refused(start(&volumes, 1, &bind));

        fs::create_dir_all(host.join("copied")).unwrap();
        start(&volumes, 1, &bind).unwrap();
    }

    #[test]
    fn tasks_that_are_no_replicas_inherit_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let volumes = volumes(dir.path());

        assert_eq!(inheritance(&volumes, TaskRef { is_replica: false, ..replica(1) }, None, &mount(false)), None);
    }
}
