//! Bind mounts that runtimes cannot set up correctly. The shim fixes them after the container is created and before any
//! code from the image runs:
//! - Binds with shared propagation, below which the container and the host see each other's mounts. A bind made in the
//!   shim's mount namespace could receive mounts from the host but not send any back. These trees are therefore cloned
//!   while the shim is still in the host's mount namespace.
//! - A bind of the host's `/dev`, in which libcontainer would create its device nodes and symlinks.
//! - Private binds. libcontainer ignores propagation options, so its binds would receive the host's later mounts.
//!
//! Targets may be inside volumes that other containers modify, so no symlink in a target is followed.

use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use model::shim::ShimSpec;
use nix::mount::{MntFlags, umount2};
use rustix::fs::{AtFlags, CWD, FileType, StatxFlags, statx};
use rustix::io::Errno;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::config::{ConfigView, MountView};
use crate::error::{Result, ShimError};
use crate::rootfs::{Rootfs, file_type};
use crate::shared_namespaces::in_mount_namespace;
use crate::userns::{UNCHANGED, set_attributes};

const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);
/// Mount options and their attribute flags. An `r` prefix applies the option recursively (OCI runtime spec, "Linux
/// mount options").
const ATTRIBUTES: [(&str, u64); 4] = [
    ("ro", libc::MOUNT_ATTR_RDONLY),
    ("nosuid", libc::MOUNT_ATTR_NOSUID),
    ("nodev", libc::MOUNT_ATTR_NODEV),
    ("noexec", libc::MOUNT_ATTR_NOEXEC),
];

/// The bind mounts to fix once the container has been created.
pub struct PendingBinds(Vec<Bind>);

struct Bind {
    /// Index into the configuration's mounts.
    index: usize,
    /// The mount tree to attach at the target. If `None`, the runtime's bind is kept and made private.
    tree: Option<OwnedFd>,
    target: String,
    /// Other mounts below the target, which must be preserved.
    submounts: Vec<String>,
}

impl PendingBinds {
    /// Collects the binds that need fixing and clones their mount trees. Must be called in the host's mount namespace.
    ///
    /// # Errors
    /// Fails if a source cannot be cloned, or if the source of a shared bind is not on a shared mount.
    pub fn capture(view: &ConfigView, spec: &ShimSpec) -> Result<Self> {
        let mut binds = Vec::new();
        for (index, mount) in view.mounts().iter().enumerate() {
            if mount.is_shared() {
                check_shared(&mount.source)?;
            }
            let tree = (mount.is_shared() || mount.replaces_dev(spec)).then(|| clone_source(mount)).transpose()?;
            if tree.is_some() || (spec.runtime.is_none() && mount.is_private()) {
                binds.push(Bind { index, tree, target: String::new(), submounts: Vec::new() });
            }
        }
        Ok(Self(binds))
    }

    /// Records the target path of each pending bind. `mounts` are the configuration's mounts, with symlinks in their
    /// destinations already resolved.
    ///
    /// # Errors
    /// Fails if another mount is below a shared bind.
    pub fn set_targets(&mut self, mounts: &[MountView]) -> Result<()> {
        for bind in &mut self.0 {
            // Earlier mounts are hidden by this bind, so only later ones matter.
            let Some((mount, later)) = mounts.get(bind.index..).and_then(<[_]>::split_first) else { continue };
            let stays = |later: &&MountView| bind.tree.is_some() || (later.is_bind() && !later.is_private());
            bind.submounts = submounts_of(&mount.destination, later.iter().filter(stays));
            bind.target = mount.destination.clone();
            if let Some(within) = bind.submounts.first().filter(|_| mount.is_shared()) {
                return Err(ShimError::MountBelowShared { target: bind.target.clone(), within: within.clone() });
            }
        }
        Ok(())
    }

    /// Replaces the runtime's mounts in the container of process `pid` with the cloned trees, and makes private binds
    /// private.
    pub fn apply(&self, pid: i32) -> Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        in_mount_namespace(pid, || {
            let root = Rootfs::open(Path::new("/"))?;
            self.0.iter().try_for_each(|bind| bind.apply(&root).map_err(ShimError::io("mount", &bind.target)))
        })
    }
}

impl Bind {
    fn apply(&self, root: &Rootfs) -> io::Result<()> {
        let within: Vec<OwnedFd> =
            self.submounts.iter().map(|path| clone_tree(root, path)).collect::<io::Result<_>>()?;
        // Make the mount private first, so that the unmounts below do not propagate to the host.
        let private = libc::mount_attr { propagation: libc::MS_PRIVATE, ..UNCHANGED };
        let mounted = root.open_resolved(&self.target).map_err(io::Error::from);

        if let Err(error) = mounted.and_then(|mounted| set_attributes(&mounted, libc::AT_RECURSIVE, private)) {
            // Another mount hides the target, so its propagation does not matter.
            let is_covered = matches!(Errno::from_io_error(&error), Some(Errno::INVAL | Errno::NOENT | Errno::NOTDIR));
            return if is_covered && self.tree.is_none() { Ok(()) } else { Err(error) };
        }

        let replaced = if self.tree.is_some() { std::slice::from_ref(&self.target) } else { &self.submounts[..] };
        replaced.iter().try_for_each(|path| unmount(root, path))?;
        self.tree.iter().try_for_each(|tree| attach(root, tree, &self.target))?;
        within.iter().zip(&self.submounts).try_for_each(|(tree, path)| attach(root, tree, path))?;
        if self.submounts.contains(&format!("{}/pts", self.target)) {
            redirect_ptmx(root, &self.target)
        } else {
            Ok(())
        }
    }
}

fn clone_tree(root: &Rootfs, path: &str) -> io::Result<OwnedFd> {
    Ok(open_tree(root.open_resolved(path)?, "", CLONE | OpenTreeFlags::AT_RECURSIVE | OpenTreeFlags::AT_EMPTY_PATH)?)
}

/// Unmounts `path` inside `root`. Changes the working directory to the parent of `path` first, because umount2(2) takes
/// no file descriptor. Leaving the mount namespace resets the working directory.
fn unmount(root: &Rootfs, path: &str) -> io::Result<()> {
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
    rustix::process::fchdir(root.open_resolved(parent)?)?;
    Ok(umount2(name, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?)
}

fn attach(root: &Rootfs, tree: &OwnedFd, path: &str) -> io::Result<()> {
    let target = root.create(path, file_type(tree)? == FileType::Directory)?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(tree, "", &target, "", flags)?)
}

/// Mounts the container's `pts/ptmx` over `ptmx` in the host's `/dev`, so that new terminals are allocated from the
/// container's devpts.
fn redirect_ptmx(root: &Rootfs, devices: &str) -> io::Result<()> {
    let host_ptmx = format!("{devices}/ptmx");
    let container_ptmx = format!("{devices}/pts/ptmx");
    // If `ptmx` is a symlink, it already points to `pts/ptmx`.
    if root.open_resolved(&host_ptmx).is_err() || root.open_resolved(&container_ptmx).is_err() {
        return Ok(());
    }
    attach(root, &clone_tree(root, &container_ptmx)?, &host_ptmx)
}

/// Returns the mount points below `target`, except those nested in another returned mount.
fn submounts_of<'a>(target: &str, later: impl Iterator<Item = &'a MountView>) -> Vec<String> {
    let is_below = |path: &str, other: &str| path.strip_prefix(other).is_some_and(|rest| rest.starts_with('/'));
    let mut within: Vec<String> = Vec::new();
    for path in later.map(|mount| mount.destination.as_str()) {
        if is_below(path, target) && !within.iter().any(|outer| is_below(path, outer)) {
            within.push(path.to_owned());
        }
    }
    within
}

/// Clones the mount tree at the source of `mount`. The clone of a shared bind stays in the host's peer group.
fn clone_source(mount: &MountView) -> Result<OwnedFd> {
    let recursive = if mount.has_option("rbind") { OpenTreeFlags::AT_RECURSIVE } else { OpenTreeFlags::empty() };
    let tree = open_tree(CWD, &mount.source, CLONE | recursive).map_err(ShimError::io("open", &mount.source))?;
    if !mount.is_shared() {
        // Stop the container's mounts below this bind from propagating to the host.
        let propagation = if mount.is_private() { libc::MS_PRIVATE } else { libc::MS_SLAVE };
        set_attributes(&tree, libc::AT_RECURSIVE, libc::mount_attr { propagation, ..UNCHANGED })
            .map_err(ShimError::io("set mount propagation on", &mount.source))?;
    }

    for (option, attribute) in ATTRIBUTES {
        for (option, flags) in [(option.to_owned(), 0), (format!("r{option}"), libc::AT_RECURSIVE)] {
            if mount.has_option(&option) {
                let attributes = libc::mount_attr { attr_set: attribute, ..UNCHANGED };
                set_attributes(&tree, flags, attributes)
                    .map_err(ShimError::io("set mount options on", &mount.source))?;
            }
        }
    }
    Ok(tree)
}

/// Checks that `source` is on a shared mount, as Docker does. Otherwise the container's mounts would not propagate to
/// the host.
fn check_shared(source: &Path) -> Result<()> {
    let status = statx(CWD, source, AtFlags::empty(), StatxFlags::MNT_ID).map_err(ShimError::io("inspect", source))?;
    let table = std::fs::read("/proc/self/mountinfo").map_err(ShimError::io("read", "/proc/self/mountinfo"))?;
    let table = String::from_utf8_lossy(&table);

    // ID PARENT DEVICE ROOT MOUNT_POINT OPTIONS [shared:N] [master:N] - … (proc(5))
    let mut mounts = table.lines().map(|line| line.split(' ').collect::<Vec<_>>());
    let id = status.stx_mnt_id.to_string();
    match mounts.find(|fields| fields.first() == Some(&id.as_str())) {
        Some(fields) if fields.iter().skip(6).take_while(|field| **field != "-").any(|f| f.starts_with("shared:")) => {
            Ok(())
        }
        found => {
            let mount = found.and_then(|fields| fields.get(4).map(ToString::to_string)).unwrap_or_default();
            Err(ShimError::NotShared { path: source.to_owned(), mount })
        }
    }
}
