//! Rereads counter files cheaply.
//!
//! Hundreds of containers are read every second, so files stay open between samples as far as the descriptor limit
//! allows, and one buffer is reused for all of them.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

/// Limits the files that all readers together keep open to `RLIMIT_NOFILE` divided by this number.
const FD_LIMIT_DIVISOR: u64 = 8;
/// The number of those files. Any viewer can start hundreds of readers.
static OPEN_FILES: AtomicU64 = AtomicU64::new(0);
/// Initial buffer size in bytes, enough for most counter files.
const BUFFER_BYTES: usize = 8 << 10;

/// Reads resource counters repeatedly, keeping their files open between samples.
#[derive(Debug, Default)]
pub struct CounterFiles {
    buffer: Vec<u8>,
    open: HashMap<PathBuf, CachedFile>,
    /// The number of the current sampling round.
    round: u64,
}

/// A counter file that is kept open.
#[derive(Debug)]
struct CachedFile {
    file: File,
    /// The round in which the file was last read.
    round: u64,
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        OPEN_FILES.fetch_sub(1, Ordering::Relaxed);
    }
}

impl CounterFiles {
    /// Reads a file as text, or returns an empty string if it cannot be read.
    pub fn text(&mut self, path: &Path) -> &str {
        let length = self.read(path);
        std::str::from_utf8(&self.buffer[..length]).unwrap_or_default()
    }

    /// Reads a file into the buffer and returns its length. A file that is already open is reread from offset 0, which
    /// makes the kernel regenerate its contents. If that read fails because the cgroup or process was removed, the path
    /// is opened again.
    fn read(&mut self, path: &Path) -> usize {
        if let Some(open) = self.open.get_mut(path) {
            open.round = self.round;
            match fill(&open.file, &mut self.buffer) {
                Ok(length) => return length,
                Err(_) => drop(self.open.remove(path)),
            }
        }

        let Ok(file) = File::open(path) else { return 0 };
        let length = fill(&file, &mut self.buffer).unwrap_or(0);
        if OPEN_FILES.load(Ordering::Relaxed) < max_open_files() {
            OPEN_FILES.fetch_add(1, Ordering::Relaxed);
            self.open.insert(path.to_owned(), CachedFile { file, round: self.round });
        }
        length
    }

    /// Ends a sampling round and closes the files that it did not use.
    pub fn finish(&mut self) {
        let round = self.round;
        self.open.retain(|_, open| open.round == round);
        self.round += 1;
    }

    pub(super) fn number(&mut self, dir: &Path, file: &str) -> Option<u64> {
        self.text(&dir.join(file)).trim().parse().ok()
    }
}

/// Reads an entire file from offset 0 into `buffer` and returns its length.
fn fill(file: &File, buffer: &mut Vec<u8>) -> std::io::Result<usize> {
    buffer.resize(buffer.len().max(BUFFER_BYTES), 0);
    let mut length = 0;
    loop {
        match file.read_at(&mut buffer[length..], length as u64)? {
            0 => return Ok(length),
            count => length += count,
        }
        if length == buffer.len() {
            buffer.resize(length * 2, 0);
        }
    }
}

fn max_open_files() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX) / FD_LIMIT_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_files_are_reread_and_closed_when_unused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("cpuacct.usage");
        let mut reader = CounterFiles::default();
        let number = |reader: &mut CounterFiles| reader.number(dir.path(), "cpuacct.usage");
        std::fs::write(&path, "1\n").unwrap();
        assert_eq!(number(&mut reader), Some(1));

        std::fs::write(&path, "22\n").unwrap();
        assert_eq!(number(&mut reader), Some(22));
        let large = "x".repeat(3 * BUFFER_BYTES);
        std::fs::write(&path, &large).unwrap();
        assert_eq!(reader.text(&path), large);

        std::fs::write(&path, "3").unwrap();
        assert_eq!(number(&mut reader), Some(3), "no data from the longer content remains");
        reader.finish();
        assert_eq!(reader.open.len(), 1);

        reader.finish();
        assert_eq!(reader.open.len(), 0, "unused files are closed");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(number(&mut reader), None);
    }
}
