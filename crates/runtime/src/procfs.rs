//! Writes to a procfs in which a container may have placed mounts.

use std::io::{self, Write};

use pathrs::error::ErrorKind;
use pathrs::flags::OpenFlags;
use pathrs::procfs::{ProcfsBase, ProcfsHandle};

use crate::file_kind::{PROCFS, is_on_fs};
use crate::rootfs::Rootfs;

/// The verified root of a procfs (CVE-2019-16884).
pub struct Procfs(ProcfsHandle);

impl Procfs {
    /// Opens `/proc` in `root`.
    pub fn open(root: &Rootfs) -> io::Result<Self> {
        // pathrs checks this too, but it needs /proc to describe the error, and crashes without it.
        let directory = root.open_resolved("/proc").ok().filter(|directory| is_on_fs(directory, PROCFS));
        let handle = directory.and_then(|directory| ProcfsHandle::try_from_fd(directory).ok());
        handle.map(Self).ok_or_else(|| io::Error::other("/proc is not procfs"))
    }

    /// Writes to the relative `path`. No mount or magic link can redirect the write (CVE-2025-52881).
    pub fn write(&self, path: &str, value: &str) -> io::Result<()> {
        let opened = self.0.open(ProcfsBase::ProcRoot, path, OpenFlags::O_WRONLY);
        let mut file = opened.map_err(|error| match error.kind() {
            ErrorKind::OsError(Some(code)) => io::Error::from_raw_os_error(code),
            _ => io::Error::other(error.to_string()),
        })?;
        file.write_all(value.as_bytes())
    }
}
