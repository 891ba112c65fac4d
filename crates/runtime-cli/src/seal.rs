//! Protects the executable before a process that runs it enters a container (CVE-2019-5736).

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::io::Errno;

use crate::args::PROGRAM;
use crate::error::{Error, Result};
use crate::log::Log;
use crate::store::Store;

/// Replaces this process with one that runs `args` from a write-protected executable.
pub fn execute_again(store: &Store, args: &[OsString], log: &Log) -> Result<Infallible> {
    let execute = |sealed: OwnedFd| {
        // An argument marks the new process, because hooks would inherit a variable.
        Command::new(format!("/proc/self/fd/{}", sealed.as_raw_fd())).arg0(PROGRAM).arg("--sealed").args(args).exec()
    };

    let own = Path::new("/proc/self/exe");
    let root = store.create_root()?;
    let cause = match sys::sealed::overlay(own, root) {
        Ok(overlay) => execute(overlay),
        Err(error) => error,
    };
    log.debug(format_args!("copying the executable, because an overlay failed: {cause}"));

    let copy = private_copy(own).map_err(Error::io("copy", own))?.ok_or(Error::Unsealed(cause))?;
    Err(Error::io("execute a copy of", own)(execute(copy)))
}

/// Copies `executable` into a sealed memfd, which needs no privileges. Only one container can reach the copy, and it
/// ends with the command. Returns `None` if the host forbids executable memfds (`vm.memfd_noexec=2`).
fn private_copy(executable: &Path) -> io::Result<Option<OwnedFd>> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut copy = File::from(match memfd_create(PROGRAM, flags | MemfdFlags::EXEC) {
        Err(Errno::ACCESS) => return Ok(None),
        // Before Linux 6.3, the flag is unknown and every memfd is executable.
        Err(Errno::INVAL) => memfd_create(PROGRAM, flags)?,
        created => created?,
    });

    io::copy(&mut File::open(executable)?, &mut copy)?;
    fcntl_add_seals(&copy, SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL)?;
    Ok(Some(copy.into()))
}
