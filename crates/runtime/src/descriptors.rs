//! Closes the host's file descriptors in a process that has entered a container.
//!
//! Close-on-exec is not enough: until execve(2), `/proc/self/fd/N` gives access to the host file behind descriptor N
//! (CVE-2024-21626).

use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::PathBuf;

use crate::error::{Error, Result};

/// The first descriptor after the standard streams.
const FIRST: u32 = 3;

/// Returns a path to the open `file`, for system calls that take no descriptor. `/proc` must be the host's.
pub fn path_of(file: &impl AsFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_fd().as_raw_fd()).into()
}

/// Checks that the caller has inherited the first `count` descriptors. Otherwise, the runtime's own would have these
/// numbers and stay open.
pub fn check_preserved(count: u32) -> Result<()> {
    for fd in FIRST..FIRST.saturating_add(count) {
        // SAFETY: this call only reads a flag. It returns -1 for a closed descriptor, and 1 for close-on-exec.
        if unsafe { libc::fcntl(fd.cast_signed(), libc::F_GETFD) } != 0 {
            return Err(Error::io("preserve file descriptor", fd.to_string())(rustix::io::Errno::BADF));
        }
    }
    Ok(())
}

/// Closes every descriptor except the standard streams, the `preserved` ones that follow them, and `keep`.
///
/// # Errors
/// Fails if close_range(2) fails.
///
/// # Safety
/// The caller must be a forked child that ends in execve(2) or _exit(2) without using any other descriptor it owns.
pub unsafe fn close_all_except(preserved: u32, keep: &[RawFd]) -> io::Result<()> {
    let mut ends: Vec<u32> = keep.iter().filter_map(|fd| u32::try_from(*fd).ok()).chain([u32::MAX]).collect();
    ends.sort_unstable();
    let mut first = FIRST.saturating_add(preserved);
    for end in ends {
        // SAFETY: close_range(2) takes no pointers, and the caller no longer uses these descriptors.
        if first < end && unsafe { libc::syscall(libc::SYS_close_range, first, end - 1, 0u32) } < 0 {
            return Err(io::Error::last_os_error());
        }
        first = first.max(end.saturating_add(1));
    }
    Ok(())
}
