//! Resolves paths in a container's file system without escaping it.
//!
//! Symlinks are read and expanded here, one component at a time. Every open then forbids the kernel to follow links
//! (openat2(2), `RESOLVE_NO_SYMLINKS`), so neither a symlink nor a procfs magic link can reach the host.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, Mode, OFlags, ResolveFlags, mkdirat, openat, openat2};
use rustix::io::Errno;

use crate::error::{Error, Result};

/// The maximum number of symlinks that Linux follows in one path (path_resolution(7)).
const MAX_SYMLINKS: usize = 40;
/// The maximum number of components processed for one path, including those in symlink targets. Limits the work that a
/// malicious image can cause.
const MAX_COMPONENTS: usize = 1024;

/// A container's root directory, and the mounts that an external runtime is going to add.
pub struct Rootfs {
    root: OwnedFd,
    planned: Vec<PlannedMount>,
}

struct PlannedMount {
    target: String,
    /// The host path of a bind mount; `None` for a new file system.
    source: Option<PathBuf>,
}

impl From<OwnedFd> for Rootfs {
    fn from(root: OwnedFd) -> Self {
        Self { root, planned: Vec::new() }
    }
}

impl AsFd for Rootfs {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.root.as_fd()
    }
}

impl Rootfs {
    /// Opens the root directory at `path`, which may be `/proc/PID/root`.
    ///
    /// # Errors
    /// Fails if `path` is not a directory.
    pub fn open(path: &Path) -> Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let root = rustix::fs::open(path, flags, Mode::empty()).map_err(Error::io("open root file system", path))?;
        Ok(root.into())
    }

    /// Records a mount that the runtime will add at the resolved path `target`. From then on,
    /// [`resolve`](Self::resolve) and [`lookup`](Self::lookup) see the contents of `source` there, or an empty
    /// directory if `source` is `None`.
    pub fn plan_mount(&mut self, target: &str, source: Option<&Path>) {
        self.planned.push(PlannedMount { target: target.to_owned(), source: source.map(Path::to_owned) });
    }

    /// Resolves `path` to an absolute path without symlinks, `.` or `..`. Missing components are kept.
    ///
    /// # Errors
    /// Fails on a symlink loop, an overlong path, or a file where a directory is expected.
    pub fn resolve(&self, path: &str) -> io::Result<String> {
        // Most paths contain no symlink, which one system call can show.
        let is_plain = self.planned.is_empty() && components(path).all(|name| name != "..");
        if is_plain && matches!(self.open_resolved(path), Ok(_) | Err(Errno::NOENT)) {
            return Ok(model::clean_container_path(path));
        }

        let mut pending: Vec<String> = components(path).rev().map(str::to_owned).collect();
        let mut resolved = String::new();
        let mut symlinks = 0;
        for _ in 0..MAX_COMPONENTS {
            let Some(name) = pending.pop() else { return Ok(if resolved.is_empty() { "/".into() } else { resolved }) };
            if name == ".." {
                resolved.truncate(resolved.rfind('/').unwrap_or(0));
                continue;
            }

            let next = format!("{resolved}/{name}");
            let Some(target) = self.read_link(&next)? else {
                resolved = next;
                continue;
            };
            symlinks += 1;
            if symlinks > MAX_SYMLINKS {
                return Err(Errno::LOOP.into());
            }
            if target.starts_with('/') {
                resolved.clear();
            }
            pending.extend(components(&target).rev().map(str::to_owned));
        }
        Err(Errno::NAMETOOLONG.into())
    }

    fn read_link(&self, path: &str) -> io::Result<Option<String>> {
        let Some(node) = self.lookup(path)? else { return Ok(None) };
        if file_type(&node)? != FileType::Symlink {
            return Ok(None);
        }
        match rustix::fs::readlinkat(&node, "", Vec::new()) {
            Ok(target) => target.into_string().map(Some).map_err(|_| Errno::ILSEQ.into()),
            // /proc/self has no target in the procfs of a PID namespace that this process is not in.
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Opens the resolved `path` with `O_PATH`, which avoids the side effects of opening a FIFO or device. Returns
    /// `None` if the path does not exist.
    ///
    /// # Errors
    /// Fails if a parent is a symlink or not a directory.
    pub fn lookup(&self, path: &str) -> io::Result<Option<OwnedFd>> {
        let found = match self.planned.iter().rev().find(|mount| is_within(path, &mount.target)) {
            None => open_beneath(&self.root, path, OFlags::NOFOLLOW),
            Some(PlannedMount { source: None, .. }) => return Ok(None),
            Some(PlannedMount { source: Some(source), target }) => {
                let source = rustix::fs::open(source, OFlags::PATH | OFlags::CLOEXEC, Mode::empty());
                match path.strip_prefix(target.as_str()).filter(|rest| !rest.is_empty()) {
                    Some(rest) => source.and_then(|source| open_beneath(&source, rest, OFlags::NOFOLLOW)),
                    None => source,
                }
            }
        };

        match found {
            Ok(node) => Ok(Some(node)),
            // A file server with root squashing may deny the runtime access that it grants to the container's user.
            Err(Errno::NOENT | Errno::ACCESS) => Ok(None),
            Err(errno) => Err(errno.into()),
        }
    }

    /// Opens the resolved `path` with `O_PATH`, ignoring planned mounts.
    ///
    /// # Errors
    /// Fails with `ELOOP` if any component is a symlink.
    pub fn open_resolved(&self, path: &str) -> Result<OwnedFd, Errno> {
        open_beneath(&self.root, path, OFlags::empty())
    }

    /// Opens `path` like [`open_resolved`](Self::open_resolved), but creates missing components. The last one is
    /// created as a directory or an empty file, depending on `is_directory`.
    ///
    /// # Errors
    /// Fails if a component is a symlink, a parent is not a directory, or the file system is full or read-only.
    pub fn create(&self, path: &str, is_directory: bool) -> io::Result<OwnedFd> {
        let flags = if is_directory { OFlags::DIRECTORY } else { OFlags::empty() };
        match open_beneath(&self.root, path, flags) {
            Err(Errno::NOENT) => {}
            found => return Ok(found?),
        }

        let (parent, name) = path.rsplit_once('/').unwrap_or(("", path));
        if name.is_empty() {
            return Err(Errno::NOENT.into());
        }
        let parent = self.create(parent, true)?;
        create_entry(&parent, name, is_directory)?;
        Ok(open_beneath(&parent, name, flags)?)
    }

    /// Creates the working directory `path` if it is missing. The links in `/proc` are left for chdir(2) to follow,
    /// because they still describe the host.
    ///
    /// # Errors
    /// Returns [`Error::WorkingDirectory`] if the directory cannot be resolved or created.
    pub fn create_working_directory(&self, path: &str) -> Result<()> {
        let to_error = |source| Error::WorkingDirectory { path: path.to_owned(), source };
        let mut without_proc = Self::from(self.root.try_clone().map_err(to_error)?);
        without_proc.plan_mount("/proc", None);

        let resolved = without_proc.resolve(path).map_err(to_error)?;
        if matches!(self.open_resolved(&resolved), Err(Errno::NOENT)) {
            self.create(&resolved, true).map_err(to_error)?;
        }
        Ok(())
    }
}

/// The directories where kernel file systems are mounted. External runtimes write below them by path.
pub const KERNEL_DIRECTORIES: [&str; 3] = ["/dev", "/proc", "/sys"];

fn open_beneath(directory: &OwnedFd, path: &str, flags: OFlags) -> Result<OwnedFd, Errno> {
    let path = Some(path.trim_start_matches('/')).filter(|path| !path.is_empty()).unwrap_or(".");
    let rules = ResolveFlags::BENEATH | ResolveFlags::NO_SYMLINKS;
    openat2(directory, path, flags | OFlags::PATH | OFlags::CLOEXEC, Mode::empty(), rules)
}

fn create_entry(directory: &OwnedFd, name: &str, is_directory: bool) -> Result<(), Errno> {
    let created = if is_directory {
        mkdirat(directory, name, Mode::from_raw_mode(0o755))
    } else {
        let flags = OFlags::CREATE | OFlags::EXCL | OFlags::RDONLY | OFlags::CLOEXEC;
        openat(directory, name, flags, Mode::from_raw_mode(0o644)).map(drop)
    };
    // Another container that shares the volume may have created the entry first.
    created.or_else(|errno| if errno == Errno::EXIST { Ok(()) } else { Err(errno) })
}

/// Creates a symlink in `directory`, unless `name` exists.
#[allow(clippy::disallowed_methods)] // these links are not part of an image
pub(crate) fn create_symlink(directory: &OwnedFd, name: &str, target: &str) -> Result<(), Errno> {
    match rustix::fs::symlinkat(target, directory, name) {
        Err(Errno::EXIST) => Ok(()),
        result => result,
    }
}

/// Returns the type of an open file.
pub fn file_type(node: &OwnedFd) -> io::Result<FileType> {
    Ok(FileType::from_raw_mode(rustix::fs::fstat(node)?.st_mode))
}

fn components(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.split('/').filter(|name| !matches!(*name, "" | "."))
}

/// Returns whether the normalized `path` is `directory` or is below it.
#[must_use]
pub fn is_within(path: &str, directory: &str) -> bool {
    Path::new(path).starts_with(directory)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn symlinks_cannot_escape_rootfs() {
        let dir = tempfile::tempdir().unwrap();
        let volume = tempfile::tempdir().unwrap();
        symlink("../../../..", dir.path().join("out")).unwrap();
        symlink("loop", dir.path().join("loop")).unwrap();
        symlink("/data/link", dir.path().join("into")).unwrap();
        symlink("../../etc/x", volume.path().join("link")).unwrap();

        let mut root = Rootfs::open(dir.path()).unwrap();
        root.create_working_directory(&root.resolve("/out/new/deep").unwrap()).unwrap();
        assert!(dir.path().join("new/deep").is_dir());
        assert_eq!(root.resolve("/loop").unwrap_err().raw_os_error(), Some(libc::ELOOP));
        assert_eq!(root.resolve(&"a/../".repeat(600)).unwrap_err().raw_os_error(), Some(libc::ENAMETOOLONG));
        assert_eq!(root.resolve("into/y").unwrap(), "/data/link/y");

        root.plan_mount("/data", Some(volume.path()));
        assert_eq!(root.resolve("into/y").unwrap(), "/etc/x/y");
    }

    #[test]
    fn component_replaced_by_symlink_after_resolution_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let outside = tempfile::tempdir().unwrap();
        let root = Rootfs::open(dir.path()).unwrap();
        let resolved = root.resolve("/a/b").unwrap();
        symlink(outside.path(), dir.path().join("a")).unwrap();
        assert_eq!(root.create(&resolved, false).unwrap_err().raw_os_error(), Some(libc::ELOOP));
        assert!(!outside.path().join("b").exists());
        assert_eq!(file_type(&root.create("/c/d", false).unwrap()).unwrap(), FileType::RegularFile);
    }
}
