//! Loads the node's CDI specifications from disk and looks up the devices that they describe.

use std::fs;
use std::path::{Path, PathBuf};

use model::{DeviceRequest, Setting};

use super::devices::host_device;
use crate::bundle::cdi::{DeviceNode, Edits, Mount, Registry};
use crate::bundle::{HostDevice, MountPoint};
use crate::{Error, Result};

/// The default CDI directories, in increasing order of precedence.
pub const DIRECTORIES: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];
/// The maximum size of a CDI file in bytes, and the maximum number of files per directory.
const MAX_FILE_BYTES: u64 = 4 << 20;
const MAX_FILES: usize = 256;

/// Resolves device requests against the CDI files that are currently on disk.
///
/// # Errors
/// Returns an error that names the unavailable device and the reason.
pub fn edits(requests: &[DeviceRequest], directories: &[PathBuf]) -> Result<Edits> {
    if requests.is_empty() {
        return Ok(Edits::default());
    }
    registry(directories).edits(requests)
}

/// Resolves a `RUN --device` argument against the CDI files that are currently on disk. The result is empty if no
/// device matches. See [`Registry::resolve_build_devices`].
pub fn resolve_build_devices(wanted: &str, directories: &[PathBuf]) -> Vec<String> {
    registry(directories).resolve_build_devices(wanted)
}

/// Loads the CDI files that are currently on disk.
pub fn registry(directories: &[PathBuf]) -> Registry {
    let mut registry = Registry::default();
    for (number, directory) in directories.iter().enumerate() {
        read_directory(number, directory, &mut registry);
    }
    registry
}

fn read_directory(number: usize, directory: &Path, registry: &mut Registry) {
    // Treat a missing directory as empty.
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|ending| ending == "json" || ending == "yaml"));
    paths.sort();

    if paths.len() > MAX_FILES {
        registry.add_load_error(format!("{} has more than {MAX_FILES} files", directory.display()));
        paths.truncate(MAX_FILES);
    }

    for path in paths {
        match fs::File::open(&path).and_then(|file| model::text::read_within(file, MAX_FILE_BYTES)) {
            Ok(text) => registry.add(number, path.display().to_string(), &text),
            Err(error) => registry.add_load_error(format!("{}: {error}", path.display())),
        }
    }
}

/// Looks up the host devices for the CDI device nodes. Device numbers that the CDI file omits are taken from the host.
pub fn devices(edits: &Edits, (uid, gid): (u32, u32)) -> Result<Vec<HostDevice>> {
    edits.devices.iter().map(|node| device(node, (uid, gid))).collect()
}

fn device(node: &DeviceNode, (uid, gid): (u32, u32)) -> Result<HostDevice> {
    let source = node.host_path.as_ref().filter(|path| !path.is_empty()).unwrap_or(&node.path);
    let invalid = |reason: String| Error::Spec { key: Setting::Device, value: source.clone(), reason };
    let access = node.permissions.clone().filter(|access| !access.is_empty()).unwrap_or_else(|| "rwm".into());
    let found = fs::metadata(source)
        .map_err(|error| invalid(error.to_string()))
        .map(|metadata| host_device(Path::new(source), Path::new(&node.path), &metadata, &access))?;
    let found = found.ok_or_else(|| invalid("the path is not a device".into()))?;
    let major = node.major.unwrap_or(found.major);
    let minor = node.minor.unwrap_or(found.minor);

    if node.major.is_some() && (major, minor) != (found.major, found.minor) {
        let reason =
            format!("the host device is {}:{}, but the CDI file specifies {major}:{minor}", found.major, found.minor);
        return Err(invalid(reason));
    }

    Ok(HostDevice {
        mode: node.file_mode.unwrap_or(found.mode),
        // Per the CDI specification, the owner defaults to the container's user, unless that user is root.
        uid: node.uid.unwrap_or(if uid == 0 { found.uid } else { uid }),
        gid: node.gid.unwrap_or(if gid == 0 { found.gid } else { gid }),
        ..found
    })
}

/// Converts the CDI mounts to bind mounts. Returns [`Error::BindSource`] if a source does not exist on the host.
pub fn mounts(edits: &Edits) -> Result<Vec<MountPoint>> {
    edits.mounts.iter().map(mount).collect()
}

fn mount(mount: &Mount) -> Result<MountPoint> {
    let source = PathBuf::from(&mount.host_path);
    if !source.exists() {
        return Err(Error::BindSource { path: source });
    }
    let mut options = mount.options.clone();
    if !options.iter().any(|option| option == "bind" || option == "rbind") {
        options.insert(0, "rbind".into());
    }
    Ok(MountPoint { target: mount.container_path.clone(), kind: "bind", source, options })
}
