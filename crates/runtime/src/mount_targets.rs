//! Resolves and validates every mount target inside the rootfs.
//!
//! Runtimes write below `/dev`, `/proc` and `/sys` with full privileges. An image must therefore not be
//! able to put its own content in these directories with a symlink or a `VOLUME`.

use std::os::fd::OwnedFd;
use std::path::Path;

use model::{clean_container_path, mount_target_violation};
use oci_spec::runtime::Spec;
use rustix::fs::{FileType, Mode, OFlags};

use crate::error::{Error, Result};
use crate::file_kind::{DEVPTS, PROCFS, is_null_device, is_on_fs};
use crate::mount::Mount;
use crate::rootfs::{KERNEL_DIRECTORIES, Rootfs, file_type, is_within};

/// Applies the rules of this module to a configuration that another runtime will run. Replaces each destination with
/// its resolved path, and registers it in `root` as a planned mount.
///
/// # Errors
/// Returns [`Error::MountTarget`] for the first target that cannot be resolved or is not allowed.
pub fn resolve_in_advance(spec: &mut Spec, bundle: &Path, root: &mut Rootfs) -> Result<()> {
    check_kernel_directories(root)?;

    for entry in spec.mounts_mut().iter_mut().flatten() {
        let mount = Mount::parse(entry, bundle);
        let target = resolve(root, &mount)?;
        // Other runtimes mask paths with whatever is at /dev/null (CVE-2025-31133).
        let has_null = || open_path(&mount.source.join("null"), OFlags::NOFOLLOW).is_some_and(is_null_device);
        if target == "/dev" && mount.is_bind() && !has_null() {
            return Err(forbidden(&mount, "its source has no null device"));
        }

        let mode = inherited_mode(root, &mount, &target);
        root.plan_mount(&target, mount.is_bind().then_some(mount.source.as_path()));
        drop(mount);
        entry.options_mut().get_or_insert_default().extend(mode);
        entry.set_destination(target.into());
    }

    let Some(linux) = spec.linux() else { return Ok(()) };
    let mut protected = linux.masked_paths().iter().chain(linux.readonly_paths()).flatten();
    protected.try_for_each(|path| resolve_protected(root, path).map(drop))
}

/// Checks that `/dev`, `/proc` and `/sys` are directories or missing (CVE-2023-28642, CVE-2026-41579).
pub(crate) fn check_kernel_directories(root: &Rootfs) -> Result<()> {
    for directory in KERNEL_DIRECTORIES {
        let node = root.lookup(directory).map_err(Error::io("inspect the container's", directory))?;
        if node.is_some_and(|node| file_type(&node).ok() != Some(FileType::Directory)) {
            let reason = "it is not a directory in the container's file system; recreate the container";
            return Err(Error::mount_target(directory, reason));
        }
    }
    Ok(())
}

/// Returns the resolved target of `mount`, if it may be mounted there.
pub(crate) fn resolve(root: &Rootfs, mount: &Mount<'_>) -> Result<String> {
    let declared = mount.destination.as_str();
    let resolved = root.resolve(declared).map_err(|error| Error::mount_target(declared, error))?;

    if is_redirected(declared, &resolved) && is_reserved(&resolved) {
        let reason = format!("a symlink in the image or in a volume redirects it to {resolved:?}");
        return Err(Error::mount_target(declared, reason));
    }

    // The rules know /proc/net/dev by this name, and not as /proc/1/net/dev.
    let name = if is_within(declared, "/proc") { declared } else { resolved.as_str() };
    match violation(name, mount) {
        Some(rule) => Err(forbidden(mount, rule)),
        None => Ok(resolved),
    }
}

/// Resolves a masked or read-only path. A volume on `/sys` could otherwise point the masks below it anywhere.
pub(crate) fn resolve_protected(root: &Rootfs, path: &str) -> Result<String> {
    let declared = clean_container_path(path);
    let resolved = root.resolve(&declared).map_err(|error| Error::mount_target(&declared, error))?;
    if is_redirected(&declared, &resolved) {
        let reason = format!("it is a masked or read-only path, and a symlink redirects it to {resolved:?}");
        return Err(Error::mount_target(&declared, reason));
    }
    Ok(resolved)
}

/// Returns the option that gives a tmpfs without a mode that of the directory at `target`, as runc does.
pub(crate) fn inherited_mode(root: &Rootfs, mount: &Mount<'_>, target: &str) -> Option<String> {
    if mount.kind != "tmpfs" || mount.has_value("mode") {
        return None;
    }
    let mode = rustix::fs::fstat(root.lookup(target).ok()??).ok()?.st_mode;
    (FileType::from_raw_mode(mode) == FileType::Directory).then(|| format!("mode={:o}", mode & 0o7777))
}

/// Symlinks within sysfs or procfs, such as `/sys/class/net/lo`, are common and do not count.
fn is_redirected(declared: &str, resolved: &str) -> bool {
    let stays_in = |directory: &str| declared.starts_with(directory) && resolved.starts_with(directory);
    declared != resolved && !stays_in("/sys/") && !stays_in("/proc/")
}

fn forbidden(mount: &Mount<'_>, rule: &str) -> Error {
    Error::mount_target(&mount.destination, format!("{rule}; remove the mount or the image's VOLUME"))
}

/// Returns whether `path` is reserved, meaning that a mount target must not reach it through a symlink. `/dev/shm` and
/// `/sys/fs/cgroup` are exempt because real images link to them.
fn is_reserved(path: &str) -> bool {
    let is_kernel_path = KERNEL_DIRECTORIES.iter().any(|directory| is_within(path, directory));
    path == "/" || (is_kernel_path && !is_within(path, "/dev/shm") && !is_within(path, "/sys/fs/cgroup"))
}

/// Returns the rule that mounting `mount` on `target` would violate, if any.
fn violation(target: &str, mount: &Mount<'_>) -> Option<&'static str> {
    let source = || open_path(&mount.source, OFlags::empty()).filter(|_| mount.is_bind());
    let source_is_on = |magic| source().is_some_and(|source| is_on_fs(source, magic));

    // CVE-2025-52565: /dev/pts/0 is mounted on /dev/console.
    if is_within(target, "/dev/pts") && mount.is_bind() {
        return (!source_is_on(DEVPTS)).then_some("its source is not on devpts");
    }

    let is_procfs = || mount.kind == "proc" || source_is_on(PROCFS);
    mount_target_violation(target, is_procfs, || source().is_some_and(is_null_device))
}

fn open_path(path: &Path, flags: OFlags) -> Option<OwnedFd> {
    rustix::fs::open(path, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()
}
