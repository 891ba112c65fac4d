//! Network namespaces, persisted by bind-mounting them on files, as ip-netns(8) does.
//!
//! A network namespace is a property of a thread. Each operation therefore runs on a short-lived thread, and the
//! caller's namespace never changes.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, setns, unshare};
use rustix::fs::{Mode, OFlags};

use super::message::Batch;
use super::rtnetlink;
use super::socket::Netlink;
use super::{sysctl, sysctl_if_present};
use crate::Error;

pub(super) fn failed(step: &'static str, path: &Path, source: impl Into<io::Error>) -> Error {
    Error::Netns { step, path: path.into(), source: source.into() }
}

/// Creates a network namespace and bind-mounts it on `path`. The parent directory must exist.
///
/// In the new namespace, the loopback interface is up, and interfaces created later have IPv6 disabled. As in Docker,
/// any user may bind privileged ports and use ping.
///
/// # Errors
/// Fails if `path` already exists, because it may belong to a running container.
pub fn create(path: &Path) -> Result<(), Error> {
    create_mount_point(path)?;
    let result = on_thread(path, || {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|errno| failed("create", path, errno))?;
        prepare()?;
        // Mount namespaces created later may get a copy of this bind mount. Unlinking the file detaches those copies
        // too (Linux 3.18 and later), so nothing more is needed.
        mount(Some("/proc/thread-self/ns/net"), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)
            .map_err(|errno| failed("bind-mount", path, errno))
    });

    result.inspect_err(|_| {
        let _ = std::fs::remove_file(path);
    })
}

/// Creates a network namespace that lasts as long as the returned file. `name` is used only in error messages.
pub(super) fn create_unmounted(name: &Path) -> Result<File, Error> {
    on_thread(name, || {
        unshare(CloneFlags::CLONE_NEWNET).map_err(|errno| failed("create", name, errno))?;
        open(Path::new("/proc/thread-self/ns/net"))
    })
}

/// Turns a directory for namespace files into a private mount. Bind mounts in it then do not propagate to other
/// mount namespaces, and unmounting the directory removes them all. Does nothing if the directory is already a mount
/// point. A directory on disk may still contain the files of the previous boot.
pub fn mount_private_dir(dir: &Path) -> Result<(), Error> {
    let mounted = is_mount_point(dir).map_err(|source| failed("inspect", dir, source))?;
    if mounted {
        return Ok(());
    }
    let bind = |source, flags| mount(source, dir, None::<&str>, flags, None::<&str>);
    bind(Some(dir), MsFlags::MS_BIND)
        .and_then(|()| bind(None, MsFlags::MS_PRIVATE))
        .map_err(|errno| failed("mount", dir, errno))
}

/// Undoes [`mount_private_dir`].
pub fn unmount_private_dir(dir: &Path) {
    let _ = umount2(dir, MntFlags::MNT_DETACH);
}

/// Returns whether `path` is a mount point.
///
/// # Errors
/// Fails if statx(2) fails for `path`.
pub fn is_mount_point(path: &Path) -> io::Result<bool> {
    use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
    let found = statx(CWD, path, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS)?;
    Ok(found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT))
}

/// Creates the empty file on which a namespace is bind-mounted. Fails if the file exists.
pub(super) fn create_mount_point(path: &Path) -> Result<(), Error> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(0o600);
    options.open(path).map(drop).map_err(|source| failed("create", path, source))
}

/// Applies the default container settings to the current network namespace: brings loopback up and sets the default
/// sysctls.
pub(super) fn prepare() -> Result<(), Error> {
    let mut batch = Batch::default();
    rtnetlink::set_up(&mut batch, rtnetlink::LOOPBACK);
    Netlink::route()?.execute(&batch, &[])?;

    // Use a private procfs. In the host's /proc, the dentries of every namespace would stay cached and slow down all
    // later lookups.
    let procfs = detached_procfs();
    let try_write = |name: &str, value: &str| {
        let flags = OFlags::WRONLY | OFlags::CLOEXEC;
        let file = rustix::fs::openat(procfs.as_ref()?, format!("sys/{name}"), flags, Mode::empty()).ok()?;
        rustix::io::write(file, value.as_bytes()).ok()
    };

    let disable_ipv6 = "net/ipv6/conf/default/disable_ipv6";
    if try_write(disable_ipv6, "1").is_none() {
        sysctl_if_present(disable_ipv6, "1")?;
    }

    if !sys::userns::is_initial() {
        replace_bbr()?;
    }

    let ping_groups = ping_group_range(sys::userns::gid_ranges());
    let parameters = [
        // The host forwards between addresses on the same interface, so its ICMP redirects must be ignored.
        ("net/ipv4/conf/all/accept_redirects", "0"),
        ("net/ipv4/conf/default/accept_redirects", "0"),
        ("net/ipv4/ip_unprivileged_port_start", "0"),
        ("net/ipv4/ping_group_range", ping_groups.as_str()),
    ];

    let mut remaining = parameters.into_iter().filter(|(name, value)| try_write(name, value).is_none());
    remaining.try_for_each(|(name, value)| sysctl(name, value))
}

/// Replaces BBR, if the namespace inherited it, with Reno, the only other algorithm that the kernel always allows.
///
/// pasta drops what it cannot buffer, and supports neither SACK nor timestamps. BBR does not slow down after a loss, so
/// its retransmission timeout doubles until an upload stalls.
fn replace_bbr() -> Result<(), Error> {
    let name = "net/ipv4/tcp_congestion_control";
    let is_bbr = std::fs::read_to_string(format!("/proc/sys/{name}")).is_ok_and(|it| it.starts_with("bbr"));
    if is_bbr { sysctl(name, "reno") } else { Ok(()) }
}

/// Returns a range that includes all groups. Both ends must be mapped, and the kernel compares the host's IDs.
fn ping_group_range(ranges: &[sys::userns::Range]) -> String {
    let first = ranges.iter().min_by_key(|it| it.outside).map_or(0, |it| it.inside);
    let last = ranges.iter().max_by_key(|it| it.outside).map_or(0, |it| it.inside + (it.count - 1));
    format!("{first} {}", last.min(i32::MAX.cast_unsigned()))
}

/// Creates a detached procfs mount that disappears when its descriptor is closed. Returns `None` if the kernel does not
/// allow this.
fn detached_procfs() -> Option<std::os::fd::OwnedFd> {
    use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};
    let context = fsopen("proc", FsOpenFlags::FSOPEN_CLOEXEC).ok()?;
    fsconfig_create(&context).ok()?;
    fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty()).ok()
}

/// Unmounts a namespace and removes its file. The namespace is destroyed when its last process exits. Succeeds if the
/// file does not exist.
pub fn remove(path: &Path) -> Result<(), Error> {
    match umount2(path, MntFlags::MNT_DETACH) {
        // EINVAL means that nothing is mounted, as after a reboot when the run directory is on disk.
        Ok(()) | Err(nix::Error::EINVAL) => {}
        Err(nix::Error::ENOENT) => return Ok(()),
        Err(errno) => return Err(failed("unmount", path, errno)),
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(failed("remove", path, error)),
        _ => Ok(()),
    }
}

/// Opens the namespace that is mounted at `path`.
pub fn open(path: &Path) -> Result<File, Error> {
    File::open(path).map_err(|source| failed("open", path, source))
}

/// Runs `work` on a new thread inside the namespace. Sockets opened there stay in that namespace permanently.
pub fn within<T: Send>(path: &Path, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    let namespace = open(path)?;
    within_file(path, &namespace, work)
}

/// Runs `work` like [`within`], in a namespace that is already open. `path` is used only in error messages.
pub(crate) fn within_file<T: Send>(
    path: &Path,
    namespace: &File,
    work: impl FnOnce() -> Result<T, Error> + Send,
) -> Result<T, Error> {
    on_thread(path, || {
        match setns(namespace, CloneFlags::CLONE_NEWNET) {
            // A rootless daemon may not enter the host's namespace, even though it is already there.
            Err(nix::Error::EPERM) if is_current(namespace) => {}
            entered => entered.map_err(|errno| failed("enter", path, errno))?,
        }
        work()
    })
}

fn is_current(namespace: &File) -> bool {
    let both = namespace.metadata().ok().zip(std::fs::metadata("/proc/thread-self/ns/net").ok());
    both.is_some_and(|(one, other)| (one.dev(), one.ino()) == (other.dev(), other.ino()))
}

fn on_thread<T: Send>(path: &Path, work: impl FnOnce() -> Result<T, Error> + Send) -> Result<T, Error> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("netns".into()).spawn_scoped(scope, work);
        let thread = thread.map_err(|source| failed("start a thread for", path, source))?;
        thread.join().unwrap_or_else(|_| Err(Error::Thread { path: path.into() }))
    })
}
