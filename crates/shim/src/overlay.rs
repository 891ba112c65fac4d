//! Mounts a snapshot with overlayfs.

use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use model::shim::Snapshot;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use rustix::fs::{Mode, OFlags};
use rustix::mount::{MoveMountFlags, move_mount};

use crate::error::{Result, ShimError};
use crate::userns::UserNamespace;

/// The overlayfs limit on lower layers (`OVL_MAX_STACK`).
const MAX_LAYERS: usize = 500;

/// Mounts `snapshot` at `target`, creating the directory if necessary. On disk, layer files are owned by the UIDs and
/// GIDs seen inside the container, so a container in a user namespace accesses them through idmapped mounts. If `label`
/// is given, every file gets that SELinux label.
///
/// mount(2) accepts only one page of options, which is too little for the paths of many layers, and commas and colons
/// in paths would need escaping. Each directory is therefore opened and referred to by its descriptor number in
/// `/proc/self/fd`: `lowerdir=5:6:7`.
///
/// # Errors
/// Fails if there are no layers or too many, if a layer is missing, or if the mount fails.
pub fn mount_snapshot(
    snapshot: &Snapshot,
    target: &Path,
    label: Option<&str>,
    users: Option<&UserNamespace<'_>>,
) -> Result<()> {
    if snapshot.lower.is_empty() || snapshot.lower.len() > MAX_LAYERS {
        return Err(ShimError::LayerCount(snapshot.lower.len()));
    }

    std::fs::create_dir_all(target).map_err(ShimError::io("create", target))?;
    if snapshot.volatile {
        // overlayfs refuses to mount a volatile layer again until this marker from the previous run is removed.
        let _ = std::fs::remove_dir_all(snapshot.work.join("work/incompat/volatile"));
    }

    let Some(users) = users.filter(|users| !users.layers_have_host_ids) else {
        return Layers {
            lower: snapshot.lower.iter().map(|path| open_directory(path)).collect::<Result<_>>()?,
            upper: open_directory(&snapshot.upper)?,
            work: open_directory(&snapshot.work)?,
        }
        .mount(target, label, snapshot.volatile);
    };

    let staging = users.staging_dir().join("layers");
    std::fs::create_dir_all(&staging).map_err(ShimError::io("create", &staging))?;
    let layers = Layers::idmapped(snapshot, users, &staging)?;

    // overlayfs creates its internal files with the credentials of the process that mounted it.
    let mounted = users.as_root(|| layers.mount(target, label, snapshot.volatile));
    // overlayfs holds private clones of the layer mounts, so the staged mounts can be removed.
    for _ in 0..=snapshot.lower.len() {
        umount2(&staging, MntFlags::MNT_DETACH).map_err(ShimError::io("unmount a layer at", &staging))?;
    }
    mounted
}

/// The open layer directories of a snapshot.
struct Layers {
    lower: Vec<OwnedFd>,
    upper: OwnedFd,
    work: OwnedFd,
}

impl Layers {
    /// Creates idmapped mounts of the layers and stacks them at `staging`. Before Linux 6.15, overlayfs does not accept
    /// detached mounts.
    fn idmapped(snapshot: &Snapshot, users: &UserNamespace<'_>, staging: &Path) -> Result<Self> {
        let mapped = |path: &Path| {
            let tree = users.idmapped(path)?;
            move_mount(&tree, "", rustix::fs::CWD, staging, MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH)
                .map_err(ShimError::io("mount a layer at", staging))?;
            Ok(tree)
        };

        let lower = snapshot.lower.iter().map(|path| mapped(path)).collect::<Result<_>>()?;
        // The upper and work directories must be on the same mount.
        let parent = snapshot.upper.parent().filter(|parent| snapshot.work.parent() == Some(parent));
        let parent = mapped(parent.ok_or_else(|| ShimError::ConfigMismatch {
            key: "snapshot",
            spec: snapshot.upper.display().to_string(),
            config: snapshot.work.display().to_string(),
        })?)?;

        let within = |path: &Path| {
            let name = path.file_name().unwrap_or_default();
            let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
            rustix::fs::openat(&parent, name, flags, Mode::empty()).map_err(ShimError::io("open layer", path))
        };
        Ok(Self { lower, upper: within(&snapshot.upper)?, work: within(&snapshot.work)? })
    }

    fn mount(&self, target: &Path, label: Option<&str>, volatile: bool) -> Result<()> {
        let target_fd = open_directory(target)?;
        let lower: Vec<String> = self.lower.iter().map(|fd| fd.as_raw_fd().to_string()).collect();
        let mut options = format!(
            "lowerdir={},upperdir={},workdir={},{}",
            lower.join(":"),
            self.upper.as_raw_fd(),
            self.work.as_raw_fd(),
            sys::overlay::mount_options()
        );
        if volatile {
            options.push_str(",volatile");
        }

        if let Some(label) = label {
            // SELinux labels contain commas, so quote the value.
            options.push_str(&format!(",context=\"{label}\""));
        }

        std::env::set_current_dir("/proc/self/fd").map_err(ShimError::io("enter", "/proc/self/fd"))?;
        let number = target_fd.as_raw_fd().to_string();
        let flags = MsFlags::empty();
        let mounted = mount(Some("overlay"), number.as_str(), Some("overlay"), flags, Some(options.as_str()));
        std::env::set_current_dir("/").map_err(ShimError::io("enter", "/"))?;
        mounted.map_err(|errno| ShimError::Overlay { path: target.to_owned(), source: errno.into() })
    }
}

fn open_directory(path: &Path) -> Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).map_err(ShimError::io("open layer", path))
}
