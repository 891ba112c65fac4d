//! User namespaces and the network namespaces that they own, persisted by bind mounts as in [`netns`](super::netns).
//!
//! A multithreaded process cannot enter a user namespace, so a helper child process is forked for this.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::path::Path;

use model::shim::{IdMap, IdRange};
use nix::mount::{MsFlags, mount};

use super::netns::{self, failed};
use crate::Error;

/// The user namespace that owns a new network namespace.
#[derive(Debug, Clone, Copy)]
pub enum Owner<'a> {
    /// A new user namespace with this ID mapping.
    New(&'a IdMap),
    /// The existing user namespace mounted at this path.
    Existing(&'a Path),
}

/// Creates a network namespace like [`netns::create`], owned by the user namespace `owner`. Mounts the network
/// namespace at `netns` and the user namespace at `userns`. Both parent directories must exist, and neither file may
/// exist.
pub fn create(netns: &Path, userns: &Path, owner: Owner<'_>) -> Result<(), Error> {
    netns::create_mount_point(netns)?;
    let undo = |_: &Error| {
        let _ = netns::remove(netns);
    };
    netns::create_mount_point(userns).inspect_err(undo)?;

    let result = (|| {
        let child = Child::spawn(owner, true).map_err(|source| failed("create", netns, source))?;
        child.bind("net", netns)?;
        child.bind("user", userns)?;
        netns::within(netns, netns::prepare)
    })();

    result
        .inspect_err(|_| {
            let _ = netns::remove(userns);
        })
        .inspect_err(undo)
}

/// Mounts the user namespace `owner` at `userns`, for a container that has no network namespace.
pub fn create_without_network(userns: &Path, owner: Owner<'_>) -> Result<(), Error> {
    remove(userns)?;
    let child = Child::spawn(owner, false).map_err(|source| failed("create", userns, source))?;
    netns::create_mount_point(userns)?;
    child.bind("user", userns).inspect_err(|_| drop(remove(userns)))
}

/// Creates a user namespace that lives until the returned file is closed.
pub fn open(map: &IdMap) -> io::Result<File> {
    let child = Child::spawn(Owner::New(map), false)?;
    File::open(format!("/proc/{}/ns/user", child.pid))
}

/// Checks that `path` supports an ID-mapped mount with this mapping (mount_setattr(2), `MOUNT_ATTR_IDMAP`).
///
/// # Errors
/// Returns the kernel's error if it does not.
pub fn try_idmapped(path: &Path, map: &IdMap) -> io::Result<()> {
    let namespace = open(map)?;
    let name = std::ffi::CString::new(path.as_os_str().as_encoded_bytes())?;
    let attr = libc::mount_attr {
        attr_set: libc::MOUNT_ATTR_IDMAP,
        attr_clr: 0,
        propagation: 0,
        userns_fd: u64::try_from(namespace.as_raw_fd()).unwrap_or(u64::MAX),
    };

    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC;
    // SAFETY: both strings are NUL-terminated, `size` is the size of `attr`, and the new descriptor has no other owner.
    unsafe {
        let tree = libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, name.as_ptr(), flags);
        let tree = libc::c_int::try_from(tree).ok().filter(|tree| *tree >= 0).ok_or_else(io::Error::last_os_error)?;
        let tree = OwnedFd::from_raw_fd(tree);
        let size = size_of::<libc::mount_attr>();
        let none = c"";
        let result = libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            none.as_ptr(),
            libc::AT_EMPTY_PATH,
            &raw const attr,
            size,
        );
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

/// Unmounts a user namespace and removes its file. Succeeds if the file does not exist.
pub fn remove(path: &Path) -> Result<(), Error> {
    netns::remove(path)
}

/// A helper process that keeps namespaces alive until it is dropped.
struct Child {
    pid: libc::pid_t,
    /// The write end of a pipe. The child exits when it is closed.
    exit_tx: Option<OwnedFd>,
}

impl Child {
    fn spawn(owner: Owner<'_>, with_network: bool) -> io::Result<Self> {
        let existing = match owner {
            Owner::New(_) => None,
            Owner::Existing(path) => Some(File::open(path)?),
        };
        let (exit_rx, exit_tx) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
        let (status_rx, status_tx) = nix::unistd::pipe2(nix::fcntl::OFlag::O_CLOEXEC)?;
        let args = ChildArgs {
            userns_fd: existing.as_ref().map_or(-1, AsRawFd::as_raw_fd),
            unshare_network: with_network,
            exit_tx: exit_tx.as_raw_fd(),
            exit_rx: exit_rx.as_raw_fd(),
            status_tx: status_tx.as_raw_fd(),
        };

        // SAFETY: this is a raw fork that bypasses the C library's fork handlers, whose locks other threads may hold.
        // The child only makes system calls on the descriptors that it was given, and exits with _exit(2).
        let pid = unsafe { libc::syscall(libc::SYS_clone, libc::SIGCHLD, 0, 0, 0, 0) };
        if pid == 0 {
            args.run();
        }
        if pid < 0 {
            return Err(io::Error::last_os_error());
        }

        let child = Self { pid: libc::pid_t::try_from(pid).unwrap_or(0), exit_tx: Some(exit_tx) };
        drop((exit_rx, status_tx));
        let mut errno = [0; 4];
        File::from(status_rx).read_exact(&mut errno)?;
        match i32::from_ne_bytes(errno) {
            0 => {}
            errno => return Err(io::Error::from_raw_os_error(errno)),
        }

        if let Owner::New(map) = owner {
            child.write_map("uid_map", &map.uids)?;
            child.write_map("gid_map", &map.gids)?;
        }
        Ok(child)
    }

    fn write_map(&self, name: &str, ranges: &[IdRange]) -> io::Result<()> {
        let line = |range: &IdRange| format!("{} {} {}\n", range.container, range.host, range.count);
        // The kernel requires the whole mapping in a single write.
        let text: String = ranges.iter().map(line).collect();
        File::options().write(true).open(format!("/proc/{}/{name}", self.pid))?.write_all(text.as_bytes())
    }

    fn bind(&self, name: &str, path: &Path) -> Result<(), Error> {
        let source = format!("/proc/{}/ns/{name}", self.pid);
        mount(Some(source.as_str()), path, None::<&str>, MsFlags::MS_BIND, None::<&str>)
            .map_err(|errno| failed("bind-mount", path, errno))
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        self.exit_tx = None;
        if self.pid <= 0 {
            return;
        }
        // SAFETY: this kills and reaps a child of this process that no other code waits for. Closing `exit_tx` is not
        // enough: children forked concurrently inherit each other's pipes, so each would wait for the other.
        unsafe {
            libc::kill(self.pid, libc::SIGKILL);
            libc::waitpid(self.pid, std::ptr::null_mut(), 0);
        }
    }
}

/// The parameters for the helper process, as raw values that are safe to use after a fork.
struct ChildArgs {
    userns_fd: RawFd,
    unshare_network: bool,
    exit_tx: RawFd,
    exit_rx: RawFd,
    status_tx: RawFd,
}

impl ChildArgs {
    /// Enters the namespaces, reports the errno to the parent, and exits once the parent closes the exit pipe.
    fn run(&self) -> ! {
        // SAFETY: the system calls use only descriptors of this process and buffers on this stack frame.
        unsafe {
            // Close the inherited write end, or the read below would never see EOF.
            libc::close(self.exit_tx);
            let network = if self.unshare_network { libc::CLONE_NEWNET } else { 0 };
            let entered = match self.userns_fd {
                -1 => libc::unshare(libc::CLONE_NEWUSER | network),
                existing => match libc::setns(existing, libc::CLONE_NEWUSER) {
                    0 => libc::unshare(network),
                    failed => failed,
                },
            };

            let errno = if entered == 0 { 0 } else { *libc::__errno_location() };
            let errno = errno.to_ne_bytes();
            libc::write(self.status_tx, errno.as_ptr().cast(), errno.len());
            let mut byte = 0u8;
            while libc::read(self.exit_rx, (&raw mut byte).cast(), 1) < 0 && *libc::__errno_location() == libc::EINTR {}
            libc::_exit(0)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;

    #[test]
    fn network_namespace_is_owned_by_its_user_namespace() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let range = |host| vec![IdRange { container: 0, host, count: 65536 }];
        let map = IdMap { uids: range(100_000), gids: range(200_000) };
        create(&path("net"), &path("user"), Owner::New(&map)).unwrap();
        create(&path("net2"), &path("user2"), Owner::Existing(&path("user"))).unwrap();

        let inode = |name: &str| std::fs::metadata(path(name)).unwrap().ino();
        assert_eq!(inode("user"), inode("user2"));
        assert_ne!(inode("net"), inode("net2"));
        assert_ne!(inode("user"), std::fs::metadata("/proc/self/ns/user").unwrap().ino());

        let owner = nsfs_owner(&path("net"));
        assert_eq!(owner, inode("user"), "the user namespace owns the network namespace");
        assert!(create(&path("net"), &path("user3"), Owner::New(&map)).is_err(), "an existing path is rejected");
        assert!(!path("user3").exists());

        let bad = IdMap { uids: range(u32::MAX), gids: range(0) };
        assert!(create(&path("net4"), &path("user4"), Owner::New(&bad)).is_err());
        assert!(!path("net4").exists(), "a failed create leaves no files behind");
        assert!(!path("user4").exists(), "a failed create leaves no files behind");

        for name in ["net", "user", "net2", "user2"] {
            remove(&path(name)).unwrap();
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    /// Returns the inode of the user namespace that owns the namespace at `path` (`NS_GET_USERNS`, ioctl_ns(2)).
    fn nsfs_owner(path: &Path) -> u64 {
        let file = File::open(path).unwrap();
        // SAFETY: the request takes no argument and returns a new descriptor.
        let owner = unsafe {
            let fd = libc::ioctl(file.as_raw_fd(), 0xb701);
            assert!(fd >= 0);
            OwnedFd::from_raw_fd(fd)
        };
        File::from(owner).metadata().unwrap().ino()
    }
}
