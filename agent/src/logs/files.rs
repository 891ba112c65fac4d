//! The files of one log. `NAME` is the current file, `NAME.1` is the most recently rotated file, and `NAME.2` is the
//! one before it. Rotated files may be compressed, as in `NAME.2.gz`.

use std::fs::File;
use std::io::{self, BufReader, ErrorKind, Read, Seek};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::bufread::MultiGzDecoder;

use crate::{Error, Result};

/// An upper bound on the number of rotated files, far above any real configuration.
const MAX_FILES: u32 = 10_000;
/// The number of attempts to open a consistent set of files while the log is being rotated.
const ATTEMPTS: u32 = 100;

/// The path of a log's current file, and where that file moves when its container is removed.
#[derive(Debug, Clone)]
pub struct LogPath {
    pub(super) live: PathBuf,
    retained: Option<PathBuf>,
}

impl LogPath {
    pub(super) fn new(live: PathBuf, retained: PathBuf) -> Self {
        Self { live, retained: Some(retained) }
    }

    /// Opens the files, newest first. A retained log is complete before the first of its live files is deleted.
    fn open_once(&self) -> Result<Vec<LogFile>> {
        let retained = self.retained.as_deref().map(open_once).transpose()?.unwrap_or_default();
        if retained.is_empty() { open_once(&self.live) } else { Ok(retained) }
    }
}

impl<P: Into<PathBuf>> From<P> for LogPath {
    fn from(live: P) -> Self {
        Self { live: live.into(), retained: None }
    }
}

/// The identity of a file, which does not change when it is renamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileId {
    device: u64,
    inode: u64,
}

impl FileId {
    /// Returns the ID of an open file.
    pub fn from_file(file: &File) -> io::Result<Self> {
        let metadata = file.metadata()?;
        Ok(Self { device: metadata.dev(), inode: metadata.ino() })
    }

    /// Returns the ID of the file that is currently at `path`, or `None` if there is none.
    pub fn from_path(path: &Path) -> io::Result<Option<Self>> {
        match std::fs::metadata(path) {
            Ok(metadata) => Ok(Some(Self { device: metadata.dev(), inode: metadata.ino() })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}

/// An open log file.
#[derive(Debug)]
pub struct LogFile {
    file: File,
    pub id: FileId,
    is_compressed: bool,
}

impl LogFile {
    fn open(path: &Path, is_compressed: bool) -> io::Result<Self> {
        let file = File::open(path)?;
        Ok(Self { id: FileId::from_file(&file)?, file, is_compressed })
    }

    /// Returns whether this file has the ID `held` or is a compressed copy of that file. Inode numbers can be reused,
    /// so callers should pick the newest file that matches.
    pub fn is_same_as(&mut self, held: FileId) -> bool {
        self.id == held
            || self.is_compressed && self.id.device == held.device && self.original_inode() == Some(held.inode)
    }

    /// Returns the inode of the uncompressed original, which the shim stores in the gzip header.
    fn original_inode(&mut self) -> Option<u64> {
        let comment = flate2::bufread::GzDecoder::new(BufReader::new(&self.file)).header()?.comment()?.to_vec();
        self.file.rewind().ok()?;
        std::str::from_utf8(&comment).ok()?.strip_prefix("inode ")?.parse().ok()
    }

    /// Returns the file's modification time.
    pub fn modified(&self) -> io::Result<SystemTime> {
        self.file.metadata()?.modified()
    }

    /// Returns the underlying file for random access, or `None` if it is compressed.
    pub fn plain(&self) -> Option<&File> {
        (!self.is_compressed).then_some(&self.file)
    }

    /// Returns a reader for the uncompressed contents, starting at `offset`.
    pub fn source(self, offset: u64) -> io::Result<Source> {
        if !self.is_compressed {
            return Ok(Source::Plain { file: self.file, offset });
        }

        let mut source = Source::Compressed(self.decompress()?);
        let mut buffer = vec![0; 64 * 1024];
        let mut left = offset;
        while left > 0 {
            let wanted = usize::try_from(left).unwrap_or(usize::MAX).min(buffer.len());
            match source.read(&mut buffer[..wanted])? {
                0 => break,
                count => left -= count as u64,
            }
        }
        Ok(source)
    }

    /// Returns a reader that decompresses the file from the beginning.
    pub fn decompress(&self) -> io::Result<GzipReader> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        Ok(Box::new(MultiGzDecoder::new(BufReader::with_capacity(64 * 1024, file))))
    }
}

/// A reader that decompresses a gzip log file.
pub type GzipReader = Box<MultiGzDecoder<BufReader<File>>>;

/// A reader for the uncompressed contents of a log file.
#[derive(Debug)]
pub enum Source {
    /// An uncompressed file, which may grow or be truncated.
    Plain {
        file: File,
        /// The position of the next read.
        offset: u64,
    },
    /// A compressed file, which no longer changes.
    Compressed(GzipReader),
}

impl Source {
    /// Reads the next bytes into `buffer`. Returns 0 at the end of the file.
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Plain { file, offset } => {
                let count = file.read_at(buffer, *offset)?;
                *offset += count as u64;
                Ok(count)
            }
            Self::Compressed(decoder) => read_compressed(decoder, buffer),
        }
    }
}

/// Reads from a compressed file, treating corrupt data as the end of the file.
pub fn read_compressed(decoder: &mut GzipReader, buffer: &mut [u8]) -> io::Result<usize> {
    match decoder.read(buffer) {
        Err(error)
            if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::InvalidData | ErrorKind::UnexpectedEof) =>
        {
            Ok(0)
        }
        done => done,
    }
}

/// Opens all files of the log at `path`, oldest first. No file is duplicated or missed, even during a rotation or a
/// move. The result may be empty.
///
/// # Errors
/// Fails if a file cannot be opened, or if the log rotates too fast to get a consistent set.
pub fn open_all(path: &LogPath) -> Result<Vec<LogFile>> {
    let mut last: Option<Vec<FileId>> = None;
    for _ in 0..ATTEMPTS {
        let mut files = path.open_once()?;
        let ids: Vec<FileId> = files.iter().map(|file| file.id).collect();
        // Two identical scans in a row mean that no rotation happened in between.
        if last.as_ref() == Some(&ids) {
            files.reverse();
            return Ok(files);
        }
        last = Some(ids);
    }

    let error = io::Error::new(ErrorKind::Interrupted, "the log is rotated too often to be read");
    Err(Error::io("open", &path.live)(error))
}

/// Opens the log's files, newest first. One missing file number is tolerated, because a rotation in progress leaves
/// such a gap.
fn open_once(path: &Path) -> Result<Vec<LogFile>> {
    let mut files = Vec::new();
    let mut missing = 0;
    for number in 0..MAX_FILES {
        match open_numbered(path, number)? {
            Some(file) => {
                files.push(file);
                missing = 0;
            }
            None if missing == 1 => break,
            None => missing = 1,
        }
    }
    Ok(files)
}

fn open_numbered(path: &Path, number: u32) -> Result<Option<LogFile>> {
    let plain = numbered(path, number, "");
    match LogFile::open(&plain, false) {
        Ok(file) => return Ok(Some(file)),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(error) => return Err(Error::io("open", &plain)(error)),
    }

    if number == 0 {
        return Ok(None);
    }

    // The compressed file is created before the uncompressed file is deleted, so checking in this order cannot miss
    // both.
    let compressed = numbered(path, number, ".gz");
    match LogFile::open(&compressed, true) {
        Ok(file) => Ok(Some(file)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(Error::io("open", &compressed)(error)),
    }
}

fn numbered(path: &Path, number: u32, ending: &str) -> PathBuf {
    if number == 0 {
        return path.into();
    }
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{number}{ending}"));
    name.into()
}
