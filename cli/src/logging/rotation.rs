//! Limits the size of the log file that is the process's standard error.
//!
//! A full log is copied to `NAME.1` and then truncated, like logrotate's `copytruncate`. Renaming would not work,
//! because other processes, such as a previous netd, may have the file open and cannot be made to reopen it. Lines that
//! another process writes during the copy can be lost.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use rustix::fs::{FileType, fstat, ftruncate, stat};

/// A size limit for a log file that was opened with `O_APPEND`.
#[derive(Debug)]
pub struct LogRotation {
    previous: PathBuf,
    max_bytes: u64,
}

impl LogRotation {
    /// Creates a size limit for `stream` if it is the regular file at `path`. Returns `None` for any other destination,
    /// which the parent process manages.
    pub fn new(stream: impl AsFd, path: &Path, max_bytes: u64) -> Option<Self> {
        let open = fstat(stream).ok()?;
        let named = stat(path).ok()?;
        let is_same = (open.st_dev, open.st_ino) == (named.st_dev, named.st_ino);
        let is_regular = FileType::from_raw_mode(open.st_mode) == FileType::RegularFile;
        (is_same && is_regular).then(|| Self { previous: path.with_added_extension("1"), max_bytes })
    }

    /// Rotates the log if it has reached its limit. Errors are ignored, because there is nowhere to report them.
    pub fn rotate_if_full(&self, stream: impl AsFd) {
        let stream = stream.as_fd();
        if fstat(stream).is_ok_and(|status| status.st_size.unsigned_abs() >= self.max_bytes) {
            // Truncate even if the copy fails: the usual cause is a full disk.
            let _ = self.save_copy(stream);
            let _ = ftruncate(stream, 0);
        }
    }

    fn save_copy(&self, stream: BorrowedFd<'_>) -> io::Result<u64> {
        // Reopen the file through `/proc`, because `stream` is write-only and the file may have been renamed since it
        // was opened.
        let mut log = File::open(format!("/proc/self/fd/{}", stream.as_raw_fd()))?;
        // Ignore the error: if the old copy still exists, creating the new one fails below.
        let _ = fs::remove_file(&self.previous);
        io::copy(&mut log, &mut File::options().write(true).create_new(true).mode(0o600).open(&self.previous)?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::PermissionsExt;

    use image::permissions::open_private_log;

    use super::*;

    #[test]
    fn rotation_limits_log_size_and_keeps_one_owner_only_copy() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("netd.log");
        let previous = dir.path().join("netd.log.1");
        let mut log = open_private_log(&path).unwrap();
        let mut other_writer = open_private_log(&path).unwrap();
        let rotation = LogRotation::new(&log, &path, 4).unwrap();

        for line in 1..=5 {
            rotation.rotate_if_full(&log);
            writeln!(log, "{line}").unwrap();
        }

        writeln!(other_writer, "other").unwrap();
        assert_eq!([&previous, &path].map(|path| fs::read_to_string(path).unwrap()), ["3\n4\n", "5\nother\n"]);
        assert_eq!(fs::metadata(&previous).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn other_destinations_are_not_rotated() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let other = tempfile::tempfile().unwrap();
        assert!(LogRotation::new(&other, log.path(), 4).is_none());
        assert!(LogRotation::new(File::open("/dev/null").unwrap(), Path::new("/dev/null"), 4).is_none());
    }
}
