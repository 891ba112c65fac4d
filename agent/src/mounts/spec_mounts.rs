//! Prepares the mounts that a container spec declares.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use model::{Mount, MountSource, Propagation, Recursive, Setting};
use volume::late_disk;
use volume::mounts::{bind_fd, mount_layers};

use super::context::{MountContext, bind, relabel_shared};
use super::relabel::has_selinux;
use super::subpath::open_subpath;
use super::{fs_group, scratch};
use crate::bundle::{MountPoint, RECURSIVE_READ_ONLY};
use crate::record::ContainerRecord;
use crate::{Error, Result, docker_files};

/// Prepares `mount`, which is entry `index` of the container's spec.
pub fn prepare_mount(
    record: &ContainerRecord,
    index: usize,
    mount: &Mount,
    sources: &MountContext<'_>,
) -> Result<MountPoint> {
    match &mount.source {
        MountSource::Volume { subpath, spec, .. } => {
            let volume = record.volumes.iter().find(|volume| volume.target == mount.target);
            let volume = volume.ok_or_else(|| Error::NoSuchVolume(mount.target.clone()))?;
            let source = sources.volumes.source(&volume.name, sources.consumer)?;
            relabel_shared(record, &source, sources)?;
            fs_group::share_volume(record, mount, &volume.name, &source, sources)?;
            if let Some(subpath) = subpath.as_ref().filter(|_| spec.create_subpath) {
                create_subpath(&source, subpath, &volume.name)?;
            }

            let source = match subpath {
                Some(subpath) => mount_subpath(record, index, &source, subpath, &volume.name, sources)?,
                None => source,
            };
            Ok(bind(&mount.target, source, mount.read_only, Propagation::Rprivate))
        }
        MountSource::Scratch { name, memory, size, subpath } => {
            let mut source = scratch::ensure(name, *memory, *size, sources)?;
            relabel_shared(record, &source, sources)?;
            fs_group::share_scratch(record, &source, sources)?;

            if let Some(subpath) = subpath {
                create_subpath(&source, subpath, name)?;
                source = mount_subpath(record, index, &source, subpath, name, sources)?;
            }
            Ok(bind(&mount.target, source, mount.read_only, Propagation::Rprivate))
        }
        MountSource::Image { image, id, subpath } => {
            let source = mount_image(image, id.as_deref(), sources)?;
            let source = match subpath {
                Some(subpath) => mount_subpath(record, index, &source, subpath, image, sources)?,
                None => source,
            };
            Ok(bind(&mount.target, source, true, Propagation::Rprivate))
        }
        MountSource::Bind { path, create, propagation, recursive, relabel } => {
            let source = docker_files::bind_source(sources.paths, path);
            let is_read_only = mount.read_only || docker_files::is_redirected_root(sources.paths, path);

            let disk_record = sources.paths.bind_disk(record.id, index);
            late_disk::wait_for(|| late_disk::check(&source, Some(&disk_record)))?;
            let file_marker = disk_record.with_extension("file");
            let source = host_path(&source, *create, &file_marker)?;
            let propagation = effective_propagation(sources.paths.data(), &source, *propagation);
            if sources.for_run(record) && !record.is_disposable() {
                // Only such a mount would keep writing under a disk that arrives later.
                let is_private = matches!(propagation, Propagation::Rprivate | Propagation::Private);
                if is_private && !is_read_only && *recursive != Recursive::Disabled {
                    late_disk::wait_for(|| late_disk::track_below(&source, &disk_record.with_extension("below")))?;
                }
                late_disk::remember(&source, &disk_record);
                remember_kind(&source, &file_marker);
            }

            // Relabeling has no effect without SELinux. The user gets a warning when the container is created.
            if let Some(label) = relabel.filter(|_| has_selinux() && sources.for_run(record)) {
                super::relabel::relabel(&source, label, record)?;
            }

            let mut point = bind(&mount.target, source, is_read_only, propagation);
            point.options[0] = if *recursive == Recursive::Disabled { "bind" } else { "rbind" }.into();
            if is_read_only {
                point.options[1] = read_only(path, *recursive, sources.kernel)?.into();
            }
            Ok(point)
        }
        MountSource::Tmpfs { size, mode, options, .. } => Ok(tmpfs(mount, *size, *mode, options)),
        MountSource::VolumesOf { container } => {
            let reason = "the other container's mounts were not resolved when this container was created".into();
            Err(Error::Spec { key: Setting::VolumesFrom, value: container.clone(), reason })
        }
    }
}

/// Changes `rprivate` to `rslave` if `source` overlaps the data directory, as Docker does. With `rprivate`, the
/// container would keep copies of the node's volume and image mounts, and their filesystems would stay busy.
fn effective_propagation(data_dir: &Path, source: &Path, propagation: Propagation) -> Propagation {
    match propagation {
        Propagation::Rprivate if data_dir.starts_with(source) || source.starts_with(data_dir) => Propagation::Rslave,
        other => other,
    }
}

/// Keeps `file_marker` in existence for as long as `source` is not a directory. Only logs a failure.
fn remember_kind(source: &Path, file_marker: &Path) {
    let written = match (source.is_dir(), file_marker.exists()) {
        (false, false) => late_disk::write_record(file_marker, &[source.to_owned()]),
        (true, true) => late_disk::write_record(file_marker, &[]),
        _ => return,
    };
    if let Err(error) = written {
        tracing::warn!(%error, path = %source.display(), "failed to record the type of a bind source");
    }
}

fn host_path(source: &Path, create: bool, file_marker: &Path) -> Result<PathBuf> {
    if create && !source.exists() {
        if file_marker.exists() {
            let reason =
                "it is missing, and was a file or socket at the last start; restore it, or create a directory there";
            return Err(Error::io("use", source)(std::io::Error::other(reason)));
        }
        fs::create_dir_all(source).map_err(|error| source_error("create", source, error))?;
    }
    if !source.exists() {
        return Err(unreachable_source(source));
    }
    Ok(source.into())
}

/// Returns the error for a bind source that is missing, or is in a directory that the daemon cannot enter.
pub fn unreachable_source(source: &Path) -> Error {
    match source.try_exists() {
        Err(error) if error.kind() == ErrorKind::PermissionDenied => source_error("mount", source, error),
        _ => Error::BindSource { path: source.into() },
    }
}

fn source_error(action: &'static str, source: &Path, error: std::io::Error) -> Error {
    if error.kind() != ErrorKind::PermissionDenied || sys::userns::is_initial() {
        return Error::io(action, source)(error);
    }

    let reason = format!("the daemon runs without root and may not {action} it; use a path that you own, or a volume");
    Error::Spec { key: Setting::BindSource, value: source.display().to_string(), reason }
}

fn read_only(path: &str, recursive: Recursive, kernel: (u32, u32)) -> Result<&'static str> {
    match recursive {
        Recursive::Disabled | Recursive::Writable => Ok("ro"),
        _ if kernel >= RECURSIVE_READ_ONLY => Ok("rro"),
        Recursive::Enabled => Ok("ro"),
        Recursive::Readonly => {
            let reason = "bind-recursive=readonly needs Linux 5.12 or later".into();
            Err(Error::Spec { key: Setting::BindSource, value: path.into(), reason })
        }
    }
}

fn tmpfs(mount: &Mount, size: Option<u64>, mode: Option<u32>, options: &[String]) -> MountPoint {
    let mut all: Vec<String> = ["nosuid", "nodev", "noexec"].map(String::from).into();
    all.extend(mode.map(|mode| format!("mode={mode:o}")));
    all.extend(size.map(|size| format!("size={size}")));
    for option in options.iter().filter(|option| !matches!(option.as_str(), "ro" | "rw" | "defaults")) {
        // The last of two contradicting options wins.
        all.retain(|earlier| tmpfs_setting(earlier) != tmpfs_setting(option));
        all.push(option.clone());
    }

    // These only cancel a default.
    all.retain(|option| !matches!(option.as_str(), "suid" | "dev" | "exec"));
    all.push(if mount.read_only { "ro".into() } else { "rw".into() });
    MountPoint { target: mount.target.clone(), kind: "tmpfs", source: "tmpfs".into(), options: all }
}

/// Returns the name that a tmpfs option shares with the options that contradict it.
fn tmpfs_setting(option: &str) -> &str {
    match option.split_once('=').map_or(option, |(name, _)| name) {
        "async" => "sync",
        "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" | "unbindable" | "runbindable" => "shared",
        name => name.strip_prefix("no").unwrap_or(name),
    }
}

/// Mounts an image's files, holding the mount under the name `sources.consumer`, and returns the mount point.
fn mount_image(image: &str, id: Option<&str>, sources: &MountContext<'_>) -> Result<PathBuf> {
    let found = sources.images.store.get(id.unwrap_or(image))?;
    let layers = sources.images.store.prepare(&found, sources.images.unpacker)?;
    let held = sources.volumes.mounts();
    let point = held.image_point(&found.id.to_string());
    held.acquire(
        &point,
        sources.consumer,
        |point| if layers.is_empty() { Ok(()) } else { mount_layers(&layers, point) },
    )?;
    Ok(point)
}

fn create_subpath(base: &Path, subpath: &str, name: &str) -> Result<()> {
    super::subpath::create(base, subpath).map_err(|error| Error::Volume {
        name: name.into(),
        reason: format!("cannot create subpath {subpath:?}: {error}"),
    })
}

/// Mounts a subpath of a volume or image, and returns the mount point.
///
/// The kernel resolves the subpath and follows only symlinks that stay inside the volume or image. The resolved file is
/// bind-mounted at a dedicated mount point, because the path could resolve differently by the time the container is
/// created.
fn mount_subpath(
    record: &ContainerRecord,
    index: usize,
    base: &Path,
    subpath: &str,
    name: &str,
    sources: &MountContext<'_>,
) -> Result<PathBuf> {
    let subpath_error =
        |errno| Error::Volume { name: name.into(), reason: format!("cannot open subpath {subpath:?}: {errno}") };
    let found = open_subpath(base, subpath).map_err(subpath_error)?;
    let is_file = match rustix::fs::fstat(&found).map_err(subpath_error)?.st_mode & libc::S_IFMT {
        libc::S_IFDIR => false,
        libc::S_IFREG => true,
        _ => return Err(subpath_error(rustix::io::Errno::NOTDIR)),
    };

    let held = sources.volumes.mounts();
    // File operations on a stopped container use a separate mount point.
    let point = match sources.for_run(record) {
        true => held.subpath_point(record.id, index),
        false => held.image_point(&format!("{}-{index}", sources.consumer)),
    };
    let mount = |point: &Path| {
        if is_file {
            // A file can only be mounted on a file.
            fs::remove_dir(point).and_then(|()| fs::File::create(point)).map_err(volume::Error::io("create", point))?;
        }
        bind_fd(&found, point)
    };

    held.acquire(&point, sources.consumer, mount)?;
    Ok(point)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_source_is_created_unless_it_was_a_file() {
        let dir = tempfile::tempdir().unwrap();
        let source = dir.path().join("source");
        let marker = dir.path().join("marker");
        let prepare = || host_path(&source, true, &marker);

        fs::write(&source, "").unwrap();
        remember_kind(&source, &marker);
        fs::remove_file(&source).unwrap();
        assert!(prepare().unwrap_err().to_string().contains("restore it"));

        fs::create_dir(&source).unwrap();
        remember_kind(&prepare().unwrap(), &marker);
        fs::remove_dir(&source).unwrap();
        assert!(prepare().unwrap().is_dir());
    }

    #[test]
    fn binds_overlapping_data_dir_become_rslave() {
        let of = |source: &str, wanted| effective_propagation(Path::new("/var/lib/orca"), Path::new(source), wanted);
        for source in ["/", "/var/lib", "/var/lib/orca/volumes/a"] {
            assert_eq!(of(source, Propagation::Rprivate), Propagation::Rslave, "{source}");
            assert_eq!(of(source, Propagation::Rshared), Propagation::Rshared, "{source}");
        }
        assert_eq!(of("/var/lib/orca2", Propagation::Rprivate), Propagation::Rprivate);
    }
}
