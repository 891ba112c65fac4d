//! Opens a container's root directory in the file helper.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use image::fs_archive::{IdMap, Owner, Root};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{FileType, FlockOperation, Mode, OFlags, ResolveFlags, openat};
use rustix::io::Errno;
use rustix::mount::{MoveMountFlags, OpenTreeFlags, move_mount, open_tree};
use rustix::process::{Flock, FlockType, fcntl_getlk};
use volume::remount::remount;

use super::protocol::{HelperError, RootfsSource, StoppedMount};

/// The maximum number of bytes to read from a file in `/proc/<PID>`.
const PROC_MAX: usize = 64 << 10;
/// The maximum number of directories created and dangling symlinks followed for one mount point.
const MAX_CREATE_STEPS: usize = 256;

/// An opened container root filesystem, with its ID mappings.
pub struct Rootfs {
    root: Option<Root>,
    /// The container's UID and GID mappings.
    pub ids: IdMap,
    /// The host UID and GID of the container's root user.
    root_ids: (u32, u32),
    /// The container's user namespace, if it differs from the daemon's.
    users: Option<OwnedFd>,
    /// The shim's lock, held until the helper exits.
    _lock: Option<OwnedFd>,
}

impl Rootfs {
    /// Returns the container's root directory.
    pub fn root(&self) -> Result<&Root, HelperError> {
        self.root.as_ref().ok_or_else(|| failed("open", Path::new("/"), io::ErrorKind::InvalidInput.into()))
    }

    /// Translates owners with `map`. Such files are not on idmapped mounts, so the helper stays in its user namespace.
    pub fn use_stored_ids(&mut self, map: &model::shim::IdMap) {
        let range = |range: &model::shim::IdRange| (range.container, range.host, range.count);
        self.ids = IdMap::new(map.uids.iter().map(range).collect(), map.gids.iter().map(range).collect());
        self.users = None;
        // Extracted files belong to the daemon's user, who could not change them in a bind mount otherwise.
        self.root_ids = (0, 0);
    }

    /// Enters the container's user namespace, if it has one, and becomes root in it.
    ///
    /// This is required to create files, because the container's layers are idmapped mounts. The helper is
    /// single-threaded, as setns(2) requires.
    pub fn enter_userns(&mut self) -> Result<(), HelperError> {
        let Some(users) = self.users.take() else { return Ok(()) };
        let path = Path::new("/proc/PID/ns/user");
        let fault = |action: &'static str| move |errno: nix::Error| failed(action, path, errno.into());
        setns(&users, CloneFlags::CLONE_NEWUSER).map_err(fault("enter"))?;
        nix::unistd::setgroups(&[]).map_err(fault("clear the supplementary groups in"))?;
        let uid = nix::unistd::Uid::from_raw(0);
        let gid = nix::unistd::Gid::from_raw(0);
        nix::unistd::setresgid(gid, gid, gid).map_err(fault("become root in"))?;
        nix::unistd::setresuid(uid, uid, uid).map_err(fault("become root in"))?;
        (self.ids, self.root_ids) = (IdMap::default(), (0, 0));
        Ok(())
    }

    /// Returns the owner that has this UID and GID in the container. Fails if its user namespace does not map them.
    pub fn user(&self, ids: (u32, u32)) -> Result<Owner, HelperError> {
        let message = format!("user {} or group {} is not mapped in the container's user namespace", ids.0, ids.1);
        let (uid, gid) = self.ids.to_host(ids).ok_or(HelperError { missing_path: None, invalid: true, message })?;
        Ok(Owner::Fixed(uid, gid))
    }

    /// Returns the container's root user, which owns extracted files by default.
    pub fn superuser(&self) -> Owner {
        Owner::Fixed(self.root_ids.0, self.root_ids.1)
    }
}

fn failed(action: &str, path: &Path, error: io::Error) -> HelperError {
    HelperError { missing_path: None, invalid: false, message: format!("cannot {action} {}: {error}", path.display()) }
}

/// Opens the container filesystem that `source` describes.
pub fn open(source: &RootfsSource) -> Result<Rootfs, HelperError> {
    match source {
        RootfsSource::Running { pid, lock } => {
            let (process, _) = Process::find(*pid, lock)?;
            let root = process.open("root", OFlags::PATH | OFlags::DIRECTORY)?;
            rootfs_of_process(Some(Root::new(root)), &process)
        }
        RootfsSource::Own { pid, lock, rootfs } => {
            let (process, shim) = Process::find(*pid, lock)?;
            let inside = rootfs.strip_prefix("/").unwrap_or(rootfs);
            let root = shim.open(&format!("root/{}", inside.display()), OFlags::PATH | OFlags::DIRECTORY)?;
            rootfs_of_process(Some(Root::new(root)), &process)
        }
        RootfsSource::Stopped { lower, upper, work, rootfs, lock, mounts, read_only } => {
            let lock = work.as_ref().map(|_| take_shim_lock(lock)).transpose()?;
            unshare_mounts()?;
            overlay(lower, upper, work.as_deref(), rootfs)?;
            let root = Root::open(rootfs)?;
            mounts.iter().try_for_each(|mount| attach(rootfs, mount))?;
            if *read_only {
                remount(rootfs, MsFlags::MS_RDONLY).map_err(|error| failed("make read-only", rootfs, error))?;
            }
            Ok(Rootfs { root: Some(root), ids: IdMap::default(), root_ids: (0, 0), users: None, _lock: lock })
        }
        RootfsSource::Layers { .. } => {
            Ok(Rootfs { root: None, ids: IdMap::default(), root_ids: (0, 0), users: None, _lock: None })
        }
    }
}

fn rootfs_of_process(root: Option<Root>, process: &Process) -> Result<Rootfs, HelperError> {
    // The ID maps of a process in the reader's own namespace refer to the parent namespace (user_namespaces(7)).
    let Some(users) = process.other_user_namespace()? else {
        return Ok(Rootfs { root, ids: IdMap::default(), root_ids: (0, 0), users: None, _lock: None });
    };

    let uids = process.text("uid_map")?;
    let gids = process.text("gid_map")?;
    let bad = |error| failed("read the id map of", &process.path, error);
    let ids = IdMap::parse(&uids, &gids).map_err(bad)?;
    let root_ids = ids.root().ok_or_else(|| bad(io::ErrorKind::InvalidData.into()))?;
    Ok(Rootfs { root, ids, root_ids, users: Some(users), _lock: None })
}

/// A handle to a process's `/proc` directory. Files opened through it belong to this exact process, and opening fails
/// after it exits, even if its PID is reused.
struct Process {
    dir: OwnedFd,
    path: PathBuf,
}

impl Process {
    fn open_dir(pid: u32) -> Result<Self, HelperError> {
        let path = PathBuf::from(format!("/proc/{pid}"));
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let dir = rustix::fs::open(&path, flags, Mode::empty());
        Ok(Self { dir: dir.map_err(|errno| failed("open", &path, errno.into()))?, path })
    }

    /// Opens process `pid` and the shim that holds `lock`, and checks that the shim is its parent. The check comes
    /// last, which proves that neither PID was reused.
    fn find(pid: u32, lock: &Path) -> Result<(Self, Self), HelperError> {
        let process = Self::open_dir(pid)?;
        if let Some(holder) = lock_holder(lock)? {
            let shim = Self::open_dir(holder)?;
            if process.parent_pid()? == Some(holder) && lock_holder(lock)? == Some(holder) {
                return Ok((process, shim));
            }
        }

        Err(HelperError {
            missing_path: None,
            invalid: false,
            message: "the container has just exited: try again".into(),
        })
    }

    fn parent_pid(&self) -> Result<Option<u32>, HelperError> {
        Ok(self.text("status")?.lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()))
    }

    /// Opens the process's user namespace, unless the helper is in it too.
    fn other_user_namespace(&self) -> Result<Option<OwnedFd>, HelperError> {
        let error = |errno: Errno| failed("compare user namespaces with", &self.path, errno.into());
        let own = match rustix::fs::stat("/proc/self/ns/user") {
            // The kernel has no user namespaces.
            Err(Errno::NOENT) => return Ok(None),
            own => own.map_err(error)?,
        };

        let users = self.open("ns/user", OFlags::RDONLY)?;
        let is_other = rustix::fs::fstat(&users).map_err(error)?.st_ino != own.st_ino;
        Ok(is_other.then_some(users))
    }

    fn open(&self, name: &str, flags: OFlags) -> Result<OwnedFd, HelperError> {
        let fd = openat(&self.dir, name, flags | OFlags::CLOEXEC, Mode::empty());
        fd.map_err(|errno| failed("open", &self.path.join(name), errno.into()))
    }

    fn text(&self, name: &str) -> Result<String, HelperError> {
        use std::io::Read;
        let mut bytes = Vec::new();
        let read = std::fs::File::from(self.open(name, OFlags::RDONLY)?).take(PROC_MAX as u64).read_to_end(&mut bytes);
        read.map_err(|error| failed("read", &self.path.join(name), error))?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }
}

/// Returns the PID of the process that holds the shim's lock.
fn lock_holder(path: &Path) -> Result<Option<u32>, HelperError> {
    let held = rustix::fs::open(path, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
        .and_then(|file| fcntl_getlk(file, &Flock::from(FlockType::WriteLock)))
        .map_err(|errno| failed("inspect", path, errno.into()))?;
    Ok(held.and_then(|lock| lock.pid).map(|pid| pid.as_raw_nonzero().get().unsigned_abs()))
}

/// Takes the shim's lock, which prevents the container from starting.
fn take_shim_lock(path: &Path) -> Result<OwnedFd, HelperError> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
    let fd = rustix::fs::open(path, flags, Mode::RUSR | Mode::WUSR);
    let fd = fd.map_err(|errno| failed("open", path, errno.into()))?;
    match rustix::fs::fcntl_lock(&fd, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(fd),
        Err(_) => {
            let message = "the container is starting, or another copy into it is in progress: try again".into();
            Err(HelperError { missing_path: None, invalid: false, message })
        }
    }
}

/// Enters a new mount namespace that ends with this process and still receives the host's mount events.
fn unshare_mounts() -> Result<(), HelperError> {
    let root = Path::new("/");
    unshare(CloneFlags::CLONE_NEWNS).map_err(|errno| failed("unshare the mount namespace of", root, errno.into()))?;
    mount(None::<&str>, root, None::<&str>, MsFlags::MS_REC | MsFlags::MS_SLAVE, None::<&str>)
        .map_err(|errno| failed("set slave mount propagation on", root, errno.into()))
}

/// Mounts the layers as an overlay at `target`.
///
/// Layers are named by file descriptor, because mount(2) accepts only one page of options. Without `work`, the
/// container's writable layer becomes the topmost lower layer, and writes (only mount points) go to a tmpfs.
fn overlay(lower: &[PathBuf], upper: &Path, work: Option<&Path>, target: &Path) -> Result<(), HelperError> {
    let mut layers = lower.iter().map(|path| directory(path)).collect::<Result<Vec<_>, _>>()?;
    let (upper, work) = match work {
        Some(work) => {
            // Remove the marker left by a run with a volatile overlay, because overlayfs refuses to mount the layer
            // while the marker exists.
            let _ = std::fs::remove_dir_all(work.join("work/incompat/volatile"));
            (directory(upper)?, directory(work)?)
        }
        None => {
            layers.insert(0, directory(upper)?);
            scratch(target)?
        }
    };

    let target_fd = directory(target)?;
    let number = |fd: &OwnedFd| fd.as_raw_fd().to_string();
    let layers: Vec<String> = layers.iter().map(number).collect();
    let options = format!(
        "lowerdir={},upperdir={},workdir={},{}",
        layers.join(":"),
        number(&upper),
        number(&work),
        sys::overlay::mount_options()
    );

    let enter = |path: &str| std::env::set_current_dir(path).map_err(|error| failed("enter", Path::new(path), error));
    enter("/proc/self/fd")?;
    let at = number(&target_fd);
    let mounted = mount(Some("overlay"), at.as_str(), Some("overlay"), MsFlags::empty(), Some(options.as_str()));
    enter("/")?;
    mounted.map_err(|errno| failed("mount the layers at", target, errno.into()))
}

fn directory(path: &Path) -> Result<OwnedFd, HelperError> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(path, flags, Mode::empty()).map_err(|errno| failed("open", path, errno.into()))
}

/// Mounts a tmpfs at `target` and creates an upper and a work directory in it. The overlay is later mounted on top.
fn scratch(target: &Path) -> Result<(OwnedFd, OwnedFd), HelperError> {
    mount(Some("tmpfs"), target, Some("tmpfs"), MsFlags::empty(), Some("size=4m,mode=0755"))
        .map_err(|errno| failed("mount a tmpfs on", target, errno.into()))?;
    let make = |name: &str| {
        let path = target.join(name);
        std::fs::create_dir(&path).map_err(|error| failed("create", &path, error))?;
        std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o755))
            .map_err(|error| failed("create", &path, error))?;
        directory(&path)
    };
    Ok((make("upper")?, make("work")?))
}

/// Mounts a volume or bind mount at its target. The target is resolved within the container's root, because a running
/// container that shares a mount could change the path concurrently.
fn attach(rootfs: &Path, point: &StoppedMount) -> Result<(), HelperError> {
    let error = |action| move |errno: Errno| failed(action, Path::new(&point.target), errno.into());
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC | OpenTreeFlags::AT_RECURSIVE;
    let source = open_tree(rustix::fs::CWD, &point.source, flags)
        .map_err(|errno| failed("open", &point.source, errno.into()))?;
    let target = mount_point(&directory(rootfs)?, &source, &point.target).map_err(error("open"))?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    move_mount(&source, "", &target, "", flags).map_err(error("mount on"))?;

    if point.read_only {
        let path = format!("/proc/self/fd/{}", source.as_raw_fd());
        remount(Path::new(&path), MsFlags::MS_RDONLY)
            .map_err(|error| failed("make read-only", Path::new(&point.target), error))?;
    }
    Ok(())
}

fn open_in_root(root: &OwnedFd, path: &str) -> Result<OwnedFd, Errno> {
    let rules = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    image_io::lookup::resolve_at(root, path.as_bytes(), OFlags::PATH, rules)
}

/// Opens the mount point for `target`. If the container has never run, creates the mount point as the runtime would,
/// which for a dangling symlink is where the symlink leads.
fn mount_point(root: &OwnedFd, source: &OwnedFd, target: &str) -> Result<OwnedFd, Errno> {
    let is_dir = FileType::from_raw_mode(rustix::fs::fstat(source)?.st_mode) == FileType::Directory;
    let mut target = target.to_owned();
    for _ in 0..MAX_CREATE_STEPS {
        match open_in_root(root, &target) {
            Err(Errno::NOENT) => target = create_first_missing(root, &target, is_dir)?,
            found => return found,
        }
    }
    Err(Errno::NAMETOOLONG)
}

/// Creates the first missing component of `target`, and returns `target`. If that component is a dangling symlink,
/// returns `target` with the symlink expanded instead.
fn create_first_missing(root: &OwnedFd, target: &str, is_dir: bool) -> Result<String, Errno> {
    let names: Vec<&str> = target.split('/').filter(|name| !name.is_empty() && *name != ".").collect();
    let index = (0..names.len()).find(|index| open_in_root(root, &names[..=*index].join("/")).is_err());
    let Some(index) = index else { return Ok(target.to_owned()) };
    let parent = names[..index].join("/");
    let name = names[index];
    let rest = names[index + 1..].join("/");
    let above = open_in_root(root, &parent)?;

    if let Ok(link) = rustix::fs::readlinkat(&above, name, Vec::new()) {
        let link = link.into_string().map_err(|_| Errno::ILSEQ)?;
        let base = if link.starts_with('/') { "" } else { &parent };
        return Ok(format!("{base}/{link}/{rest}").trim_end_matches('/').to_owned());
    }

    let made = if rest.is_empty() && !is_dir {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
        openat(&above, name, flags, Mode::from_raw_mode(0o644)).map(drop)
    } else {
        rustix::fs::mkdirat(&above, name, Mode::from_raw_mode(0o755))
    };

    match made {
        Ok(()) | Err(Errno::EXIST) => Ok(target.to_owned()),
        Err(errno) => Err(errno),
    }
}
