//! The executable that shims run: one sealed in-memory copy shared by all shims of a daemon.
//!
//! A process in a container can open the executable of any process that enters the container, and could otherwise
//! overwrite it (CVE-2019-5736). A sealed memfd cannot be written to. The copy also preserves the code of running shims
//! when the file on disk is upgraded.
//!
//! A restarted daemon takes over the copy that its shims run. A new one would delay the daemon's first heartbeat, and
//! each copy stays in memory until its last shim exits.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::process::{Command, Stdio};

use runtime::mount::tree::{UNCHANGED, set_attributes};
use rustix::fs::{CWD, fcntl_get_seals};
use rustix::mount::{OpenTreeFlags, open_tree};

use crate::error::{Result, ShimError};

/// The target of `/proc/PID/exe` for a process that runs a copy.
const COPY_LINK: &str = "/memfd:orca-shim (deleted)";

/// A write-protected executable from which shims are started.
#[derive(Debug)]
pub enum SealedBinary {
    /// A copy in a sealed memfd.
    Memory(OwnedFd),
    /// A detached read-only mount of the executable, used if the host forbids executable memfds (`vm.memfd_noexec=2`).
    /// The kernel's own write protection (`ETXTBSY`) is not enough, because it ends when the last process running the
    /// file exits.
    ReadOnlyMount(OwnedFd),
}

impl SealedBinary {
    /// Returns a sealed copy of the running executable.
    ///
    /// # Errors
    /// Fails if there is not enough memory.
    pub fn from_current_exe() -> Result<Self> {
        Self::from_path(Path::new("/proc/self/exe"))
    }

    /// Returns a sealed copy of `executable`: one that a shim already runs, or else a new one.
    ///
    /// # Errors
    /// Fails if the file cannot be read or there is not enough memory.
    pub fn from_path(executable: &Path) -> Result<Self> {
        let mut source = File::open(executable).map_err(ShimError::io("open", executable))?;
        if let Some(copy) = running_copies().find(|copy| has_same_content(copy, &source).unwrap_or(false)) {
            return Ok(Self::Memory(copy.into()));
        }

        match sys::sealed::copy(c"orca-shim", &mut source).map_err(ShimError::io("copy", executable))? {
            Some(copy) => Ok(Self::Memory(copy)),
            None => read_only_mount(executable).map(Self::ReadOnlyMount),
        }
    }

    /// Returns a command that runs `orca shim --bundle BUNDLE`. Standard input and error are `/dev/null`. Standard
    /// output is a pipe that receives one [`Report`](model::shim::Report) line.
    #[must_use]
    pub fn shim(&self, bundle: &Path) -> Command {
        let mut command = self.command();
        command.arg("--bundle").arg(bundle);
        // Freed blocks in glibc's thread cache keep their pages resident, and only this variable disables the cache.
        // Fast bins would take its place, and detect fewer double frees.
        command.env("GLIBC_TUNABLES", "glibc.malloc.tcache_count=0:glibc.malloc.mxfast=0");
        // These variables select the CAs that logging drivers trust.
        command.envs(std::env::vars_os().filter(|(name, _)| name == "SSL_CERT_FILE" || name == "SSL_CERT_DIR"));
        command
    }

    /// Returns a command that runs `orca shim --cleanup --bundle BUNDLE`. It exits with 0, or prints an error and exits
    /// with 125.
    #[must_use]
    pub fn cleanup(&self, bundle: &Path) -> Command {
        let mut command = self.command();
        command.arg("--cleanup").arg("--bundle").arg(bundle).stderr(Stdio::piped());
        command
    }

    fn command(&self) -> Command {
        self.subcommand("shim")
    }

    /// Returns a command that runs the hidden subcommand `name` of this binary. Standard input and error are
    /// `/dev/null`, and standard output is a pipe.
    #[must_use]
    pub fn subcommand(&self, name: &str) -> Command {
        let (Self::Memory(fd) | Self::ReadOnlyMount(fd)) = self;
        // The descriptor is close-on-exec, but the kernel opens this path before it closes any descriptors.
        let mut command = Command::new(format!("/proc/self/fd/{}", fd.as_raw_fd()));
        command.arg(name).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).env_clear();
        std::os::unix::process::CommandExt::arg0(&mut command, "orca");
        command
    }
}

/// Returns each sealed, executable copy that belongs to root and runs in this PID namespace.
fn running_copies() -> impl Iterator<Item = File> {
    let namespace = fs::read_link("/proc/self/ns/pid").ok();
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten().map(|entry| entry.path());
    let shims = processes
        .filter(|process| fs::read_link(process.join("exe")).is_ok_and(|link| link == Path::new(COPY_LINK)))
        .filter(move |process| fs::read_link(process.join("ns/pid")).ok() == namespace);

    let mut seen = BTreeSet::new();
    shims
        .filter_map(|process| File::open(process.join("exe")).ok())
        .filter(|copy| fcntl_get_seals(copy).is_ok_and(|seals| seals.contains(sys::sealed::SEALS)))
        .filter(move |copy| {
            copy.metadata()
                .is_ok_and(|file| file.uid() == 0 && file.mode() & 0o7777 == 0o777 && seen.insert(file.ino()))
        })
}

fn has_same_content(one: &File, other: &File) -> io::Result<bool> {
    const CHUNK_BYTES: usize = 64 << 10;

    let size = one.metadata()?.len();
    if size != other.metadata()?.len() {
        return Ok(false);
    }

    let mut left = vec![0; CHUNK_BYTES];
    let mut right = vec![0; CHUNK_BYTES];
    for offset in (0..size).step_by(CHUNK_BYTES) {
        let count = usize::try_from(size - offset).map_or(CHUNK_BYTES, |rest| rest.min(CHUNK_BYTES));
        one.read_exact_at(&mut left[..count], offset)?;
        other.read_exact_at(&mut right[..count], offset)?;
        if left != right {
            return Ok(false);
        }
    }
    Ok(true)
}

fn read_only_mount(executable: &Path) -> Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let mount = open_tree(CWD, executable, flags).map_err(ShimError::io("mount", executable))?;
    set_attributes(&mount, 0, libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, ..UNCHANGED })
        .map_err(ShimError::io("create a read-only mount of", executable))?;
    Ok(mount)
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn fallback_mount_runs_and_cannot_be_written() {
        let dir = tempfile::tempdir().unwrap();
        let copy = dir.path().join("true");
        // Copied by another process: a child forked by a parallel test could otherwise hold it open for writing.
        assert!(Command::new("cp").arg("/bin/true").arg(&copy).status().unwrap().success());
        let mount = read_only_mount(&copy).unwrap();
        let error = File::options().write(true).open(format!("/proc/self/fd/{}", mount.as_raw_fd())).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ReadOnlyFilesystem);
        assert!(SealedBinary::ReadOnlyMount(mount).shim(Path::new("/nowhere")).status().unwrap().success());
    }

    #[test]
    fn running_copy_is_reused_only_for_the_same_content() {
        let dir = tempfile::tempdir().unwrap();
        let seal = |last_byte: &[u8]| {
            let path = dir.path().join("cat");
            let unique = path.as_os_str().as_encoded_bytes();
            fs::write(&path, [&fs::read("/bin/cat").unwrap(), unique, last_byte].concat()).unwrap();
            SealedBinary::from_path(&path).unwrap()
        };
        let inode = |binary: &SealedBinary| {
            let (SealedBinary::Memory(fd) | SealedBinary::ReadOnlyMount(fd)) = binary;
            rustix::fs::fstat(fd).unwrap().st_ino
        };

        let first = seal(b"1");
        let mut cat = first.subcommand("-").stdin(Stdio::piped()).spawn().unwrap();
        // `spawn` may return before the kernel has switched the child's executable.
        cat.stdin.as_mut().unwrap().write_all(b"x").unwrap();
        cat.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();

        assert_eq!(inode(&seal(b"1")), inode(&first));
        assert_ne!(inode(&seal(b"2")), inode(&first));
        cat.wait().unwrap();
    }

    #[test]
    fn sealed_binary_is_executable_but_not_writable() {
        let binary = SealedBinary::from_path(Path::new("/bin/true")).unwrap();
        assert!(binary.shim(Path::new("/nowhere")).status().unwrap().success());
        if let SealedBinary::Memory(fd) = binary {
            assert!(File::from(fd).write_all(b"x").is_err());
        }
    }
}
