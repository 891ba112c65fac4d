//! Reads a build context that is sent as an archive.

use std::io::{self, Read, Write};

use image_io::archive::{Decoder, Kind, Limits, TarReader};
use image_io::{Error, Result};
use oci::{Digest, Hasher};

use super::entry::{ContextEntry, ContextKind, ContextLimits};

/// An archive entry and the location of its content in the spool file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TarFile {
    pub entry: ContextEntry,
    /// Offset of the content in the spool file, in bytes.
    pub offset: u64,
}

/// Reads a tar archive (plain, gzip, zstd, xz or bzip2) and appends the content of each file to `spool`. Devices and
/// FIFOs are skipped, because COPY never copies them.
///
/// # Errors
/// Fails if the archive is invalid, or with [`Error::Io`].
pub fn read_archive(source: impl Read, spool: &mut impl Write, mut limits: ContextLimits) -> Result<Vec<TarFile>> {
    let decoder = Decoder::detect(source).map_err(|error| Error::io("read", "the archive", error))?;
    let mut tar = TarReader::new(decoder, Limits::default());
    let mut files = Vec::new();
    let mut offset = 0;
    while let Some(entry) = tar.next_entry()? {
        let kind = match entry.kind {
            Kind::Directory => ContextKind::Directory,
            Kind::File(size) => ContextKind::File(size),
            Kind::Symlink(target) => ContextKind::Symlink(target),
            Kind::HardLink(target) => ContextKind::HardLink(target),
            Kind::Fifo | Kind::CharDevice(..) | Kind::BlockDevice(..) => continue,
        };

        let size = if let ContextKind::File(size) = kind { size } else { 0 };
        io::copy(&mut tar, spool).map_err(|error| Error::io("store", "the archive's files", error))?;
        let path = entry.path;
        let mode = entry.mode;
        let uid = entry.uid;
        let gid = entry.gid;
        let mtime = entry.mtime.0;
        let entry = ContextEntry { path, kind, mode, uid, gid, mtime, xattrs: entry.xattrs };
        limits.consume(entry.heap_bytes())?;
        files.push(TarFile { entry, offset });
        offset += size;
    }
    Ok(files)
}

/// Reads `source` to the end and returns its digest.
pub fn hash(source: impl Read) -> io::Result<Digest> {
    hash_with(source, |_| {})
}

/// Like [`hash`], but also passes all bytes to `inspect`.
pub(crate) fn hash_with(mut source: impl Read, mut inspect: impl FnMut(&[u8])) -> io::Result<Digest> {
    let mut hasher = Hasher::new();
    // Most files are small, and clearing a larger buffer would cost more than hashing them.
    let mut buffer = [0; 32 << 10];
    loop {
        match source.read(&mut buffer) {
            Ok(0) => return Ok(hasher.finish()),
            Ok(count) => {
                hasher.update(&buffer[..count]);
                inspect(&buffer[..count]);
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}
