//! The executable that shims run: one sealed in-memory copy shared by all shims of a daemon.
//!
//! A process in a container can open the executable of any process that enters the container, and could otherwise
//! overwrite it (CVE-2019-5736). A sealed memfd cannot be written to. The copy also preserves the code of running shims
//! when the file on disk is upgraded.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::fs::{CWD, SealFlags, fcntl_add_seals};
use rustix::mount::{OpenTreeFlags, open_tree};

use crate::error::{Result, ShimError};
use crate::userns::{UNCHANGED, set_attributes};

/// The memfd_create(2) flag that requests an executable memfd. Available since Linux 6.3.
const MFD_EXEC: libc::c_uint = 0x10;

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
    /// Creates a sealed copy of the running executable.
    ///
    /// # Errors
    /// Fails if there is not enough memory.
    pub fn from_current_exe() -> Result<Self> {
        Self::from_path(Path::new("/proc/self/exe"))
    }

    /// Creates a sealed copy of `executable`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or there is not enough memory.
    pub fn from_path(executable: &Path) -> Result<Self> {
        let Some(fd) = create_memfd()? else { return read_only_mount(executable).map(Self::ReadOnlyMount) };
        let mut source = File::open(executable).map_err(ShimError::io("open", executable))?;
        let mut copy = File::from(fd);
        io::copy(&mut source, &mut copy).map_err(ShimError::io("copy", executable))?;
        let seals = SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL;
        fcntl_add_seals(&copy, seals).map_err(ShimError::system("seal the executable's copy"))?;
        Ok(Self::Memory(copy.into()))
    }

    /// Returns a command that runs `orca shim --bundle BUNDLE`. Standard input and error are `/dev/null`. Standard
    /// output is a pipe that receives one [`Report`](model::shim::Report) line.
    #[must_use]
    pub fn shim(&self, bundle: &Path) -> Command {
        let mut command = self.command();
        command.arg("--bundle").arg(bundle);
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

fn read_only_mount(executable: &Path) -> Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let mount = open_tree(CWD, executable, flags).map_err(ShimError::io("mount", executable))?;
    set_attributes(&mount, 0, libc::mount_attr { attr_set: libc::MOUNT_ATTR_RDONLY, ..UNCHANGED })
        .map_err(ShimError::io("create a read-only mount of", executable))?;
    Ok(mount)
}

/// Creates an executable, sealable memfd. Returns `None` if the host forbids executable memfds.
fn create_memfd() -> Result<Option<OwnedFd>> {
    let name = CString::from(c"orca-shim");
    let base = libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING;
    for flags in [base | MFD_EXEC, base] {
        // SAFETY: memfd_create(2) reads a valid C string and returns a new descriptor or -1.
        let fd = unsafe { libc::memfd_create(name.as_ptr(), flags) };
        if fd >= 0 {
            // SAFETY: the descriptor was just created and has no other owner.
            return Ok(Some(unsafe { OwnedFd::from_raw_fd(fd) }));
        }

        match io::Error::last_os_error() {
            // The host has set vm.memfd_noexec=2.
            error if error.raw_os_error() == Some(libc::EACCES) => return Ok(None),
            // Kernels that do not support MFD_EXEC create executable memfds by default.
            error if error.raw_os_error() == Some(libc::EINVAL) && flags != base => {}
            error => return Err(ShimError::system("create a memfd")(error)),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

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
    fn sealed_binary_is_executable_but_not_writable() {
        let binary = SealedBinary::from_path(Path::new("/bin/true")).unwrap();
        assert!(binary.shim(Path::new("/nowhere")).status().unwrap().success());
        if let SealedBinary::Memory(fd) = binary {
            assert!(File::from(fd).write_all(b"x").is_err());
        }
    }
}
