//! Resolves and validates every mount target inside the rootfs before a runtime sees it (ADR 44).
//!
//! Runtimes write below `/dev`, `/proc` and `/sys` by path and with full privileges. An image must therefore not be
//! able to put its own content in these directories with a symlink or a `VOLUME`.

use std::os::fd::OwnedFd;
use std::path::Path;

use model::shim::ShimSpec;
use model::{clean_container_path, mount_target_violation};
use rustix::fs::{FileType, Mode, OFlags};

use crate::config::{ConfigView, MountView};
use crate::error::{Result, ShimError};
use crate::file_kind::{DEVPTS, PROCFS, is_null_device, is_on_fs};
use crate::rootfs::{KERNEL_DIRECTORIES, Rootfs, file_type, is_within};

/// Replaces each mount destination with its resolved path and registers it in `root` as a planned mount. As with runc,
/// a tmpfs without a mode gets that of the directory that it covers. Also checks that masked and read-only paths
/// contain no symlink.
///
/// # Errors
/// Returns [`ShimError::MountTarget`] for the first target that cannot be resolved or is not allowed.
pub fn resolve(view: &mut ConfigView, root: &mut Rootfs, spec: &ShimSpec) -> Result<()> {
    for directory in KERNEL_DIRECTORIES {
        // The init layer hides the image's own entries at these paths, but not files copied into the container's
        // writable layer.
        let node = root.lookup(directory).map_err(ShimError::io("inspect the container's", directory))?;
        if node.is_some_and(|node| file_type(&node).ok() != Some(FileType::Directory)) {
            let reason = "it is not a directory in the container's file system; recreate the container".into();
            return Err(ShimError::MountTarget { target: directory.into(), reason });
        }
    }

    for mount in view.mounts_mut() {
        let declared = clean_container_path(&mount.destination);
        let rejected = |reason: String| ShimError::MountTarget { target: declared.clone(), reason };
        let resolved = root.resolve(&declared).map_err(|error| rejected(error.to_string()))?;

        // Allow symlinks within sysfs, such as /sys/class/net/lo. They are common, and an image could mount on their
        // targets directly anyway.
        let stays_in_sysfs = declared.starts_with("/sys/") && resolved.starts_with("/sys/");
        if resolved != declared && is_reserved(&resolved) && !stays_in_sysfs {
            return Err(rejected(format!("a symlink in the image or in a volume redirects it to {resolved:?}")));
        }
        if let Some(reason) = violation(&resolved, mount, spec) {
            return Err(rejected(format!("{reason}; remove the mount or the image's VOLUME")));
        }
        if let Some(mode) = mount.is_of_type("tmpfs").then(|| directory_mode(root, &resolved)).flatten() {
            mount.set_default_mode(mode);
        }

        root.plan_mount(&resolved, mount.is_bind().then_some(mount.source.as_path()));
        mount.destination = resolved;
    }

    // A volume mounted at /sys controls what the masked paths below it resolve to.
    for target in view.protected_paths().map(|path| clean_container_path(path)) {
        let reason = match root.resolve(&target) {
            Ok(resolved) if resolved == target => continue,
            Ok(resolved) => format!("it is a masked or read-only path, and a symlink redirects it to {resolved:?}"),
            Err(error) => error.to_string(),
        };
        return Err(ShimError::MountTarget { target, reason });
    }
    Ok(())
}

fn directory_mode(root: &Rootfs, path: &str) -> Option<u32> {
    let mode = rustix::fs::fstat(root.lookup(path).ok()??).ok()?.st_mode;
    (FileType::from_raw_mode(mode) == FileType::Directory).then_some(mode & 0o7777)
}

/// Returns whether `path` is reserved, meaning that a mount target must not reach it through a symlink. `/dev/shm` and
/// `/sys/fs/cgroup` are exempt because real images link to them.
fn is_reserved(path: &str) -> bool {
    let is_kernel_path = KERNEL_DIRECTORIES.iter().any(|directory| is_within(path, directory));
    path == "/" || (is_kernel_path && !is_within(path, "/dev/shm") && !is_within(path, "/sys/fs/cgroup"))
}

/// Returns the rule that mounting `mount` on `target` would violate, if any.
fn violation(target: &str, mount: &MountView, spec: &ShimSpec) -> Option<&'static str> {
    let source = || open_path(&mount.source, OFlags::empty()).filter(|_| mount.is_bind());
    let source_is_on = |magic| source().is_some_and(|source| is_on_fs(source, magic));
    let is_procfs = || mount.is_of_type("proc") || source_is_on(PROCFS);
    let (allowed, rule) = match target {
        "/dev" if mount.is_bind() && !mount.replaces_dev(spec) => {
            let null = open_path(&mount.source.join("null"), OFlags::NOFOLLOW);
            (null.is_some_and(is_null_device), "its source has no null device")
        }
        // CVE-2025-52565: /dev/pts/0 is mounted on /dev/console.
        _ if is_within(target, "/dev/pts") && mount.is_bind() => (source_is_on(DEVPTS), "its source is not on devpts"),
        _ => return mount_target_violation(target, is_procfs, || source().is_some_and(is_null_device)),
    };
    (!allowed).then_some(rule)
}

fn open_path(path: &Path, flags: OFlags) -> Option<OwnedFd> {
    rustix::fs::open(path, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()
}
