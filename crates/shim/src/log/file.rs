//! The rotating log file. Lines are written in batches and never left incomplete. If the disk is full, lines are
//! dropped and counted, and the container keeps running.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use model::shim::LogConfig;

use super::compress::Compressor;
use crate::error::{Result, ShimError};

/// The maximum size in bytes of one JSON-encoded log line. A line has at most 16 KiB, escaping expands each byte to at
/// most six, and attributes are added.
const MAX_ENCODED_LINE: u64 = 256 * 1024;

/// A container's log file, with rotation and compression.
pub struct LogFile {
    file: Option<File>,
    path: PathBuf,
    size: u64,
    max_size: u64,
    max_files: u32,
    compress: bool,
    compressor: Option<Compressor>,
    dropped_lines: u64,
}

impl LogFile {
    /// Opens the log file in `config` for appending.
    pub fn open(config: &LogConfig) -> Result<Self> {
        let (file, size) = open(&config.path).map_err(ShimError::io("open log", &config.path))?;
        let mut log = Self {
            file: Some(file),
            path: config.path.clone(),
            size,
            max_size: config.max_size,
            max_files: config.max_files,
            compress: config.compress && config.max_files > 1,
            compressor: None,
            dropped_lines: 0,
        };

        // Finish any compression that the previous shim did not complete.
        log.start_compression();
        Ok(log)
    }

    /// Continues in the file that the path names now, and creates it if necessary.
    pub fn reopen(&mut self) -> Result<()> {
        let (file, size) = open(&self.path).map_err(ShimError::io("open log", &self.path))?;
        self.file = Some(file);
        self.size = size;
        Ok(())
    }

    /// Returns the number of lines dropped so far.
    #[must_use]
    pub fn dropped_lines(&self) -> u64 {
        self.dropped_lines
    }

    /// Writes `batch`, a sequence of complete encoded lines, in as few writes as rotation allows.
    pub fn write(&mut self, mut batch: &[u8]) {
        while !batch.is_empty() {
            if self.max_size > 0 && self.size >= self.max_size {
                self.rotate();
            }
            let (now, later) = batch.split_at(self.fitting_len(batch));
            self.write_slice(now);
            batch = later;
        }
    }

    /// Returns how many bytes of `batch` to write to the current file: all lines that fit, but at least one.
    fn fitting_len(&self, batch: &[u8]) -> usize {
        let available = usize::try_from(self.max_size.saturating_sub(self.size)).unwrap_or(usize::MAX);
        if self.max_size == 0 || batch.len() <= available {
            return batch.len();
        }
        let fits = batch[..available].iter().rposition(|byte| *byte == b'\n');
        fits.or_else(|| batch.iter().position(|byte| *byte == b'\n')).map_or(batch.len(), |end| end + 1)
    }

    fn write_slice(&mut self, lines: &[u8]) {
        if self.file.is_none() {
            // The file is closed after a rotation, or could not be created on a full disk. Try to open it again.
            if let Ok((file, size)) = open(&self.path) {
                (self.file, self.size) = (Some(file), size);
            }
        }

        let Some(file) = &mut self.file else {
            self.dropped_lines += count_lines(lines);
            return;
        };
        let mut written = 0;
        while written < lines.len() {
            match file.write(&lines[written..]) {
                Ok(0) => break,
                Ok(count) => written += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => break,
            }
        }

        let complete = if written == lines.len() {
            written
        } else {
            let complete = lines[..written].iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
            // Truncate the incomplete line. If that fails too, it is removed the next time the file is opened.
            let _ = file.set_len(self.size + complete as u64);
            self.dropped_lines += count_lines(&lines[complete..]);
            complete
        };
        self.size += complete as u64;
    }

    fn rotate(&mut self) {
        // Only one file is compressed at a time, as in Docker.
        while self.is_compressing() {
            self.compress_step();
        }

        if self.max_files < 2 {
            // A log follower keeps reading the file that it has open, so replacing the file loses nothing.
            if fs::remove_file(&self.path).is_ok() {
                (self.file, self.size) = (None, 0);
            }
            return;
        }

        for suffix in ["", ".gz"] {
            // Remove the oldest file under both names, because a rename would overwrite only one of them.
            let _ = fs::remove_file(rotated_path(&self.path, self.max_files - 1, suffix));
        }

        // Stop at the first free number, because `max_files` can be in the billions.
        let exists = |number: &u32| ["", ".gz"].iter().any(|suffix| rotated_path(&self.path, *number, suffix).exists());
        let last = (1..self.max_files - 1).take_while(exists).last().unwrap_or(0);
        for number in (1..=last).rev() {
            for suffix in ["", ".gz"] {
                // Errors are expected: each file exists under only one of the two names.
                let _ = sys::fs::rename(
                    rotated_path(&self.path, number, suffix),
                    rotated_path(&self.path, number + 1, suffix),
                );
            }
        }

        if sys::fs::rename(&self.path, rotated_path(&self.path, 1, "")).is_ok() {
            (self.file, self.size) = (None, 0);
            self.start_compression();
        }
    }

    fn start_compression(&mut self) {
        if self.compress {
            self.compressor = Compressor::open(&rotated_path(&self.path, 1, ""), &rotated_path(&self.path, 1, ".gz"));
        }
    }

    /// Returns whether a rotated file is being compressed.
    pub fn is_compressing(&self) -> bool {
        self.compressor.is_some()
    }

    /// Compresses the next chunk of the rotated file.
    pub fn compress_step(&mut self) {
        if self.compressor.as_mut().is_some_and(|compressor| !compressor.advance()) {
            self.compressor = None;
        }
    }
}

/// Returns the path of a rotated file. The newest has number 1.
fn rotated_path(path: &Path, number: u32, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}{suffix}"));
    name.into()
}

fn count_lines(bytes: &[u8]) -> u64 {
    bytes.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// Opens a log file for appending and returns it with its size. Truncates an incomplete last line left by a killed
/// shim.
fn open(path: &Path) -> io::Result<(File, u64)> {
    use std::os::unix::fs::OpenOptionsExt;
    let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o640).open(path)?;
    let mut size = file.metadata()?.len();
    if size > 0 {
        let from = size.saturating_sub(MAX_ENCODED_LINE);
        file.seek(SeekFrom::Start(size - 1))?;
        let mut last = [0];
        file.read_exact(&mut last)?;
        if last != *b"\n" {
            file.seek(SeekFrom::Start(from))?;
            let mut tail = Vec::new();
            (&mut file).take(MAX_ENCODED_LINE).read_to_end(&mut tail)?;
            size = tail.iter().rposition(|byte| *byte == b'\n').map_or(from, |end| from + end as u64 + 1);
            file.set_len(size)?;
        }
    }
    Ok((file, size))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(dir: &Path, max_size: u64, max_files: u32) -> LogFile {
        let config = LogConfig { max_size, max_files, ..LogConfig::plain(dir.join("c.log")) };
        LogFile::open(&config).unwrap()
    }

    fn unpack(path: &Path) -> String {
        let mut text = String::new();
        flate2::read::GzDecoder::new(File::open(path).unwrap()).read_to_string(&mut text).unwrap();
        text
    }

    #[test]
    fn rotation_renames_only_the_files_that_exist() {
        let dir = tempfile::tempdir().unwrap();
        for _ in 0..3 {
            log(dir.path(), 10, u32::MAX).rotate();
        }
        assert!(dir.path().join("c.log.3").exists());
    }

    #[test]
    fn interrupted_compression_is_redone_on_reopen() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            LogConfig { max_size: 10, max_files: 3, compress: true, ..LogConfig::plain(dir.path().join("c.log")) };
        let mut log = LogFile::open(&config).unwrap();
        for number in 0..6 {
            log.write(format!("line{number}\n").as_bytes());
        }

        assert!(log.is_compressing());
        assert!(dir.path().join("c.log.1").exists());
        drop(log);
        let mut log = LogFile::open(&config).unwrap();
        while log.is_compressing() {
            log.compress_step();
        }

        let names = || {
            let entries =
                fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap());
            let mut names: Vec<_> = entries.collect();
            names.sort();
            names
        };
        assert_eq!(names(), ["c.log", "c.log.1.gz", "c.log.2.gz"]);
        assert_eq!(
            unpack(&dir.path().join("c.log.2.gz")) + &unpack(&dir.path().join("c.log.1.gz")),
            "line0\nline1\nline2\nline3\n"
        );

        log.write(b"line6\nline7\nline8\n");
        drop(log);
        assert_eq!(unpack(&dir.path().join("c.log.2.gz")), "line4\nline5\n");
    }

    #[test]
    fn single_file_log_is_recreated_on_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log(dir.path(), 10, 1);
        log.write(b"aaaa\nbbbb\n");
        let mut follower = File::open(dir.path().join("c.log")).unwrap();
        log.write(b"cccc\n");
        let mut text = String::new();
        follower.read_to_string(&mut text).unwrap();
        assert_eq!(text, "aaaa\nbbbb\n");
        assert_eq!(fs::read_to_string(dir.path().join("c.log")).unwrap(), "cccc\n");
    }

    #[test]
    fn rotation_keeps_complete_lines_and_newest_files() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log(dir.path(), 10, 3);
        for number in 0..9 {
            log.write(format!("line{number}\n").as_bytes());
        }
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap_or_default();
        assert_eq!(read("c.log.2") + &read("c.log.1") + &read("c.log"), "line4\nline5\nline6\nline7\nline8\n");
        assert!(!dir.path().join("c.log.3").exists());
        assert_eq!(log.dropped_lines(), 0);
    }

    #[test]
    fn rotation_splits_batch_at_line_boundary() {
        let dir = tempfile::tempdir().unwrap();
        let mut log = log(dir.path(), 10, 2);
        log.write(b"aaaa\nbbbb\ncccc\n");
        assert_eq!(fs::read_to_string(dir.path().join("c.log.1")).unwrap(), "aaaa\nbbbb\n");
        assert_eq!(fs::read_to_string(dir.path().join("c.log")).unwrap(), "cccc\n");
    }

    #[test]
    fn incomplete_last_line_is_truncated_on_open() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("c.log"), "whole\ntor").unwrap();
        let mut log = log(dir.path(), 0, 0);
        log.write(b"next\n");
        assert_eq!(fs::read_to_string(dir.path().join("c.log")).unwrap(), "whole\nnext\n");
    }
}
