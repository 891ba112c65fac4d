//! Operations on the disk blocks of a file.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::AsRawFd;

/// Makes `range` of `to` share its blocks with the same range of `from` (ioctl_ficlonerange(2)). Writers of both files
/// wait meanwhile. The range must not be empty, and must be aligned to blocks except at the end of both files.
///
/// # Errors
/// Fails if the files are not on one file system with reflinks.
pub fn clone_range(from: &File, to: &File, range: Range<u64>) -> io::Result<()> {
    let request = libc::file_clone_range {
        src_fd: from.as_raw_fd().into(),
        src_offset: range.start,
        src_length: range.end.saturating_sub(range.start),
        dest_offset: range.start,
    };

    // SAFETY: the kernel only reads the request, which has the type that this ioctl expects.
    check(unsafe { libc::ioctl(to.as_raw_fd(), libc::FICLONERANGE, &raw const request) })
}

/// `struct fiemap` of linux/fiemap.h, without extents.
#[repr(C)]
#[derive(Default)]
struct Fiemap {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
}

/// Writes back a file's dirty pages, and waits until they are clean.
///
/// Unlike fsync(2), this does not flush the disk's cache. Nor does it mark a write error as reported, which would hide
/// the error from a database that opens the file later.
///
/// # Errors
/// Fails if a write fails, or if the file system has no `FS_IOC_FIEMAP`.
pub fn write_back(file: &File) -> io::Result<()> {
    const FS_IOC_FIEMAP: libc::Ioctl = libc::_IOWR::<Fiemap>(b'f' as u32, 11);
    const FIEMAP_FLAG_SYNC: u32 = 1;
    let mut request = Fiemap { length: 1, flags: FIEMAP_FLAG_SYNC, ..Fiemap::default() };

    // SAFETY: the request has the kernel's layout. Its `extent_count` is 0, so the kernel writes nothing after it.
    check(unsafe { libc::ioctl(file.as_raw_fd(), FS_IOC_FIEMAP, &raw mut request) })
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
