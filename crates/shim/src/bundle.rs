//! The bundle directory, through which the agent and the shim exchange files.

use std::fs;
use std::io::{self, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt, chown};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use model::shim::{
    API_SOCKET_FILE, ApiSocket, EXIT_FILE, ExitRecord, LOCK_FILE, SOCKET_FILE, SPEC_FILE, SPEC_VERSION, ShimSpec,
};
use rustix::fs::{AtFlags, FallocateFlags, FlockOperation, Mode, OFlags, fallocate, openat, renameat, unlinkat};

use crate::error::{Result, ShimError};

const RESERVE_FILE: &str = ".exit.json.tmp";
/// Disk space reserved for the exit record. Larger than any record.
const RESERVED_BYTES: u64 = 4096;

/// An open bundle directory. Files are accessed through the directory's file descriptor, which works even if the path
/// is long or the directory is renamed.
pub struct Bundle {
    dir: OwnedFd,
    path: PathBuf,
}

impl Bundle {
    /// Opens the bundle directory at `path`, which is made absolute.
    pub fn open(path: &Path) -> Result<Self> {
        let path = sys::path::absolute(path).map_err(ShimError::io("resolve", path))?;
        let dir = rustix::fs::open(&path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())
            .map_err(ShimError::io("open bundle", &path))?;
        Ok(Self { dir, path })
    }

    /// Returns the absolute path of the bundle directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the entire file `name` from the bundle.
    pub fn read(&self, name: &str) -> Result<Vec<u8>> {
        let path = self.path.join(name);
        let fd = openat(&self.dir, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())
            .map_err(ShimError::io("read", &path))?;
        let mut bytes = Vec::new();
        io::Read::read_to_end(&mut std::fs::File::from(fd), &mut bytes).map_err(ShimError::io("read", &path))?;
        Ok(bytes)
    }

    /// Reads `shim.json` and checks its version.
    ///
    /// # Errors
    /// Fails if the file is missing, malformed or from a newer release.
    pub fn spec(&self) -> Result<ShimSpec> {
        let spec: ShimSpec = serde_json::from_slice(&self.read(SPEC_FILE)?)
            .map_err(|source| ShimError::Json { path: self.path.join(SPEC_FILE), source })?;
        if spec.version == 0 || spec.version > SPEC_VERSION {
            return Err(ShimError::SpecVersion { file: SPEC_FILE, found: spec.version, known: SPEC_VERSION });
        }
        Ok(spec)
    }

    /// Returns whether the file `name` exists in the bundle.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        rustix::fs::statat(&self.dir, name, AtFlags::SYMLINK_NOFOLLOW).is_ok()
    }

    /// Locks the bundle until the returned descriptor is dropped or the process exits.
    ///
    /// This is an fcntl lock, which children do not inherit. With flock, a container process that has not called exec
    /// yet would also hold the lock.
    ///
    /// # Errors
    /// Returns [`ShimError::Locked`] if a running shim holds the lock.
    pub fn lock(&self) -> Result<OwnedFd> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::CLOEXEC;
        let fd = openat(&self.dir, LOCK_FILE, flags, Mode::RUSR | Mode::WUSR)
            .map_err(ShimError::io("open", self.path.join(LOCK_FILE)))?;
        match rustix::fs::fcntl_lock(&fd, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(fd),
            Err(rustix::io::Errno::ACCESS | rustix::io::Errno::AGAIN) => Err(ShimError::Locked(self.path.clone())),
            Err(errno) => Err(ShimError::io("lock", self.path.join(LOCK_FILE))(errno)),
        }
    }

    /// Listens on the Unix socket `name` in the bundle. Only root may connect.
    pub fn listen(&self, name: &str) -> Result<UnixListener> {
        let path = self.path.join(name);
        self.remove(name);
        // Going through `/proc/self/fd` makes a bundle path of any length fit into `sockaddr_un`.
        let short = format!("/proc/self/fd/{}/{name}", self.dir.as_raw_fd());
        let before = rustix::process::umask(Mode::RWXG | Mode::RWXO | Mode::XUSR);
        let bound = UnixListener::bind(short);
        rustix::process::umask(before);
        let listener = bound.map_err(ShimError::io("bind", &path))?;
        listener.set_nonblocking(true).map_err(ShimError::io("bind", &path))?;
        Ok(listener)
    }

    /// Creates the container's API socket, replacing that of an earlier run. The shim only keeps it open, and each
    /// daemon accepts the connections.
    pub fn listen_for_api(&self, config: ApiSocket) -> Result<UnixListener> {
        let path = self.path.join(API_SOCKET_FILE);
        if let Some(dir) = path.parent() {
            // Log collectors in group 0 may traverse the bundle, and must not reach the socket.
            fs::DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(ShimError::io("create", dir))?;
        }

        let listener = self.listen(API_SOCKET_FILE)?;
        chown(&path, None, Some(config.gid)).map_err(ShimError::io("set the group of", &path))?;
        let mode = fs::Permissions::from_mode(config.mode);
        fs::set_permissions(&path, mode).map_err(ShimError::io("set the mode of", &path))?;
        Ok(listener)
    }

    /// Removes the file `name` if it exists.
    pub fn remove(&self, name: &str) {
        // A leftover file is harmless, because every reader checks the run generation.
        let _ = unlinkat(&self.dir, name, AtFlags::empty());
    }

    /// Preallocates disk space for the exit record, so that it can be written even if the disk fills up.
    pub fn reserve_exit_record(&self) {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC;
        if let Ok(fd) = openat(&self.dir, RESERVE_FILE, flags, Mode::RUSR | Mode::WUSR) {
            // Some file systems do not support fallocate. The record is then written without a reservation.
            let _ = fallocate(&fd, FallocateFlags::KEEP_SIZE, 0, RESERVED_BYTES);
        }
    }

    /// Releases the reserved disk space when no exit record will be written.
    pub fn release_reserve(&self) {
        self.remove(RESERVE_FILE);
    }

    /// Writes the exit record atomically. If `durable` is set, the file and the directory are also synced, so that the
    /// record survives a power loss.
    ///
    /// # Errors
    /// Fails if the write, the rename or a sync fails. The caller may retry.
    pub fn write_exit_record(&self, record: &ExitRecord, durable: bool) -> Result<()> {
        let path = self.path.join(EXIT_FILE);
        let bytes =
            serde_json::to_vec(record).map_err(|source| ShimError::Json { path: self.path.join(EXIT_FILE), source })?;
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::CLOEXEC;
        let fd = openat(&self.dir, RESERVE_FILE, flags, Mode::RUSR | Mode::WUSR | Mode::RGRP | Mode::ROTH)
            .map_err(ShimError::io("write", &path))?;
        let mut file = std::fs::File::from(fd);
        file.write_all(&bytes).map_err(ShimError::io("write", &path))?;
        file.set_len(bytes.len() as u64).map_err(ShimError::io("write", &path))?;
        if durable {
            rustix::fs::fdatasync(&file).map_err(ShimError::io("write", &path))?;
        }

        renameat(&self.dir, RESERVE_FILE, &self.dir, EXIT_FILE).map_err(ShimError::io("write", &path))?;
        if durable {
            rustix::fs::fsync(&self.dir).map_err(ShimError::io("write", &path))?;
        }
        Ok(())
    }

    /// Writes `bytes` to the file `name` atomically, without syncing to disk.
    pub fn write(&self, name: &str, bytes: &[u8]) -> Result<()> {
        let path = self.path.join(name);
        let temporary = format!(".{name}.tmp");
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::TRUNC | OFlags::CLOEXEC;
        let fd =
            openat(&self.dir, &temporary, flags, Mode::RUSR | Mode::WUSR).map_err(ShimError::io("write", &path))?;
        std::fs::File::from(fd).write_all(bytes).map_err(ShimError::io("write", &path))?;
        renameat(&self.dir, &temporary, &self.dir, name).map_err(ShimError::io("write", &path))
    }

    /// Appends `line` to the shim's diagnostic log, the file `name` in the bundle.
    pub fn append_log(&self, name: &str, line: &str) {
        let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::APPEND | OFlags::CLOEXEC;
        if let Ok(fd) = openat(&self.dir, name, flags, Mode::RUSR | Mode::WUSR) {
            // Ignore write errors, because there is no other log to report them to.
            let _ = std::fs::File::from(fd).write_all(line.as_bytes());
        }
    }

    /// Removes the control socket.
    pub fn remove_socket(&self) {
        self.remove(SOCKET_FILE);
    }
}
