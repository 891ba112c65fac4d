//! Closes the host's file descriptors in a process that has entered a container.
//!
//! Close-on-exec is not enough: until execve(2), `/proc/self/fd/N` gives access to the host file behind descriptor N
//! (CVE-2024-21626).

use std::io;
use std::os::fd::RawFd;

use crate::error::{Result, ShimError};

/// An upper bound on the number of file descriptors that libcontainer opens to create a container.
const LIBCONTAINER_DESCRIPTORS: RawFd = 64;

/// The descriptors that the shim has open before it calls libcontainer.
pub struct ShimDescriptors {
    sockets: Vec<RawFd>,
    highest: RawFd,
}

impl ShimDescriptors {
    /// Lists the descriptors of this process.
    ///
    /// # Errors
    /// Fails if `/proc/self/fd` cannot be read.
    pub fn list() -> Result<Self> {
        let entries = std::fs::read_dir("/proc/self/fd").map_err(ShimError::io("list", "/proc/self/fd"))?;
        let open: Vec<RawFd> = entries.flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
        let highest = open.iter().copied().max().unwrap_or(2);
        Ok(Self { sockets: open.into_iter().filter(|fd| is_socket(*fd)).collect(), highest })
    }

    /// Returns the sockets opened since [`list`](Self::list) was called. libcontainer uses them to wait for the
    /// container's start.
    pub fn new_sockets(&self) -> impl Iterator<Item = RawFd> {
        (3..self.highest + LIBCONTAINER_DESCRIPTORS).filter(|fd| !self.sockets.contains(fd) && is_socket(*fd))
    }
}

fn is_socket(fd: RawFd) -> bool {
    // SAFETY: an all-zero `stat` is valid, and fstat(2) only writes to it. A closed descriptor gives EBADF.
    unsafe {
        let mut status: libc::stat = std::mem::zeroed();
        libc::fstat(fd, &raw mut status) == 0 && status.st_mode & libc::S_IFMT == libc::S_IFSOCK
    }
}

/// Closes every descriptor except the standard streams and `keep`.
///
/// # Errors
/// Fails if close_range(2) fails.
///
/// # Safety
/// The caller must be a forked child that ends in execve(2) or _exit(2) without using any other descriptor it owns.
pub unsafe fn close_all_except(keep: &[RawFd]) -> io::Result<()> {
    let mut ends: Vec<u32> = keep.iter().filter_map(|fd| u32::try_from(*fd).ok()).chain([u32::MAX]).collect();
    ends.sort_unstable();
    let mut first = 3;
    for end in ends {
        // SAFETY: close_range(2) takes no pointers, and the caller no longer uses these descriptors.
        if first < end && unsafe { libc::syscall(libc::SYS_close_range, first, end - 1, 0u32) } < 0 {
            return Err(io::Error::last_os_error());
        }
        first = first.max(end.saturating_add(1));
    }
    Ok(())
}
