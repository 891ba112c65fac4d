//! Support for containers in a user namespace: idmapped mounts (mount_setattr(2)), and a staging directory. The init
//! process is unprivileged on the host, so the files that it needs are mounted in the staging directory.

use std::fs::File;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use model::shim::{IdMap, StagedBind, UsernsConfig};
use model::user::{UserDatabase, UserError};
use nix::mount::{MsFlags, mount};
use runtime::mount::tree::{UNCHANGED, set_attributes};
use rustix::fs::FileType;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};

use crate::error::{Result, ShimError};

/// Attaches the detached mount `tree` at `target`, creating the mount point if necessary.
fn attach(tree: &OwnedFd, target: &Path) -> Result<()> {
    let status = rustix::fs::fstat(tree).map_err(ShimError::io("inspect", target))?;
    let created = match FileType::from_raw_mode(status.st_mode) {
        _ if target.exists() => Ok(()),
        FileType::Directory => std::fs::create_dir(target),
        _ => File::create(target).map(drop),
    };
    created.map_err(ShimError::io("create", target))?;
    let into = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH;
    move_mount(tree, "", rustix::fs::CWD, target, into).map_err(ShimError::io("mount", target))
}

/// An open user namespace and its ID map.
pub struct UserNamespace<'a> {
    fd: File,
    map: &'a IdMap,
    staging_dir: &'a Path,
    /// See [`UsernsConfig::layers_have_host_ids`].
    pub layers_have_host_ids: bool,
}

impl<'a> UserNamespace<'a> {
    /// Opens the user namespace at the path `users.namespace`.
    ///
    /// # Errors
    /// Fails if the namespace no longer exists.
    pub fn open(users: &'a UsernsConfig) -> Result<Self> {
        let fd = File::open(&users.namespace).map_err(ShimError::io("open", &users.namespace))?;
        Ok(Self { fd, map: &users.map, staging_dir: &users.stage, layers_have_host_ids: users.layers_have_host_ids })
    }

    /// Returns the staging directory, which holds the mounts that the init process needs.
    pub fn staging_dir(&self) -> &Path {
        self.staging_dir
    }

    /// Creates a detached idmapped mount of the file or directory `path` for this namespace.
    ///
    /// # Errors
    /// Fails with `EINVAL` if the file system does not support idmapped mounts.
    pub fn idmapped(&self, path: &Path) -> Result<OwnedFd> {
        let tree = open_tree(rustix::fs::CWD, path, CLONE).map_err(ShimError::io("open", path))?;
        self.map_tree(&tree).map_err(|source| ShimError::IdMapped { path: path.to_owned(), source })?;
        Ok(tree)
    }

    fn map_tree(&self, tree: &OwnedFd) -> std::io::Result<()> {
        let namespace = u64::try_from(self.fd.as_raw_fd()).unwrap_or(u64::MAX);
        set_attributes(
            tree,
            0,
            libc::mount_attr { attr_set: libc::MOUNT_ATTR_IDMAP, userns_fd: namespace, ..UNCHANGED },
        )
    }

    /// Runs `work` with the file system UID and GID of the container's root. The shim cannot create files in idmapped
    /// mounts with its host IDs.
    ///
    /// # Errors
    /// Returns the error from `work`, or fails if the namespace does not map root.
    pub fn as_root<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let (uid, gid) = self.map.root().ok_or(ShimError::NoRootUser)?;
        // Changing the file system UID drops the file-related capabilities, so save and restore them.
        let before = rustix::thread::capabilities(None).map_err(ShimError::system("read capabilities"))?;
        set_fs_ids(uid, gid);
        let done = rustix::thread::set_capabilities(None, before)
            .map_err(ShimError::system("restore capabilities"))
            .and_then(|()| work());
        set_fs_ids(0, 0);
        rustix::thread::set_capabilities(None, before).map_err(ShimError::system("restore capabilities"))?;
        done
    }
}

const CLONE: OpenTreeFlags = OpenTreeFlags::OPEN_TREE_CLONE.union(OpenTreeFlags::OPEN_TREE_CLOEXEC);

fn set_fs_ids(uid: u32, gid: u32) {
    // SAFETY: both calls only change the credentials of this single-threaded process.
    unsafe {
        libc::setfsgid(gid);
        libc::setfsuid(uid);
    }
}

/// Checks that the container has the IDs in `UID[:GID]`. The kernel would only report an invalid argument.
pub fn check_numeric_user(text: &str, users: Option<&UsernsConfig>) -> Result<()> {
    let Ok(user) = UserDatabase::default().resolve(text) else { return Ok(()) };
    let is_mapped = match users {
        Some(users) => users.map.uid(user.uid).and(users.map.gid(user.gid)).is_some(),
        None => sys::userns::maps_uid(user.uid) && sys::userns::maps_gid(user.gid),
    };

    if is_mapped {
        return Ok(());
    }

    let remedy = match users {
        Some(_) => "extend the ranges in /etc/subuid and /etc/subgid".to_owned(),
        None => sys::userns::more_ids_remedy(user.uid.max(user.gid).into(), "/etc/subuid and /etc/subgid"),
    };
    let reason = format!("the container has no such ID; use a lower one, or {remedy}");
    Err(UserError { spec: text.into(), reason }.into())
}

/// Mounts an empty tmpfs on the staging directory in the shim's mount namespace.
pub fn mount_staging_dir(users: &UsernsConfig) -> Result<()> {
    std::fs::create_dir_all(&users.stage).map_err(ShimError::io("create", &users.stage))?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV;
    mount(Some("orca-stage"), &users.stage, Some("tmpfs"), flags, Some("mode=0755,size=4m"))
        .map_err(ShimError::io("mount a tmpfs on", &users.stage))
}

/// Mounts each entry of `users.binds` in the staging directory, where the unprivileged init process can reach it.
///
/// # Errors
/// Returns an error that names the path that could not be mounted.
pub fn stage_binds(users: &UsernsConfig, namespace: &UserNamespace<'_>) -> Result<()> {
    users.binds.iter().try_for_each(|bind| stage_bind(bind, namespace))
}

fn stage_bind(bind: &StagedBind, namespace: &UserNamespace<'_>) -> Result<()> {
    if let Some(parent) = bind.target.parent() {
        std::fs::create_dir_all(parent).map_err(ShimError::io("create", parent))?;
    }

    if bind.namespace {
        File::create(&bind.target).map_err(ShimError::io("create", &bind.target))?;
        let flags = MsFlags::MS_BIND;
        return mount(Some(&bind.source), &bind.target, None::<&str>, flags, None::<&str>)
            .map_err(ShimError::io("bind", &bind.source));
    }

    let tree = match bind.idmapped.then(|| namespace.idmapped(&bind.source)) {
        Some(Ok(tree)) => tree,
        None => clone_unmapped(bind)?,
        // The volume's file system does not support idmapped mounts (mount_setattr(2)).
        Some(Err(ShimError::IdMapped { source, .. })) if bind.volume && source.raw_os_error() == Some(libc::EINVAL) => {
            clone_and_chown(bind, namespace)?
        }
        Some(Err(error)) => return Err(error),
    };
    attach(&tree, &bind.target)
}

/// Clones the mount tree at the bind's source without an ID mapping.
fn clone_unmapped(bind: &StagedBind) -> Result<OwnedFd> {
    let flags = CLONE | OpenTreeFlags::AT_RECURSIVE;
    open_tree(rustix::fs::CWD, &bind.source, flags).map_err(ShimError::io("open", &bind.source))
}

/// Clones a volume's mount without an ID mapping. If host root owns the volume's directory, changes the owner to the
/// container's root user, as Docker does.
fn clone_and_chown(bind: &StagedBind, namespace: &UserNamespace<'_>) -> Result<OwnedFd> {
    let tree = clone_unmapped(bind)?;
    let status = rustix::fs::fstat(&tree).map_err(ShimError::io("inspect", &bind.source))?;
    if let Some((uid, gid)) = namespace.map.root().filter(|_| (status.st_uid, status.st_gid) == (0, 0)) {
        let uid = rustix::fs::Uid::from_raw(uid);
        let gid = rustix::fs::Gid::from_raw(gid);
        // A file server with root squashing may reject the chown. Either it grants access anyway, or the container
        // reports the permission error.
        let _ = rustix::fs::chownat(&tree, "", Some(uid), Some(gid), rustix::fs::AtFlags::EMPTY_PATH);
    }
    Ok(tree)
}
