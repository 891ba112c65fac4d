//! Protects the executable before a process that runs it enters a container (CVE-2019-5736).

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::{self, File};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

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
    let cause = match fs::read_link(own).and_then(|path| sys::sealed::overlay(&path, root)) {
        Ok(overlay) => execute(overlay),
        Err(error) => error,
    };
    log.debug(format_args!("copying the executable, because an overlay failed: {cause}"));

    let copy = File::open(own).and_then(|mut file| sys::sealed::copy(c"orca-runtime", &mut file));
    let copy = copy.map_err(Error::io("copy", own))?.ok_or(Error::Unsealed(cause))?;
    Err(Error::io("execute a copy of", own)(execute(copy)))
}
