//! Temporary storage for downloads and build files. Writes fail before the disk is completely full.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

use super::DiskBudget;

/// A file writer that fails when free disk space drops below the amount reserved for running containers.
pub struct Spool<'f> {
    file: &'f File,
    /// The file's directory, for error messages.
    dir: PathBuf,
    budget: DiskBudget,
}

impl Spool<'_> {
    /// Creates a writer that continues at the file's current position.
    pub fn new(file: &File) -> Spool<'_> {
        let path = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())).unwrap_or_default();
        Spool { file, dir: path.parent().unwrap_or(Path::new("a file")).to_owned(), budget: DiskBudget::default() }
    }
}

impl Write for Spool<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.budget.consume(self.file, &self.dir, bytes.len() as u64)?;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
